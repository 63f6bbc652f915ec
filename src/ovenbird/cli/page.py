"""`ovenbird page`."""

from __future__ import annotations

import errno
from contextlib import suppress
from pathlib import Path

import click

from ovenbird.cli.output import say
from ovenbird.cli.servers import Servers
from ovenbird.model.errors import UserError

PORT = 8660


@click.command(epilog="Example: ovenbird page")
@click.option(
    "--port", type=click.IntRange(1, 65535), help=f"Port of this machine; {PORT} unless given, or one that is free."
)
@click.option(
    "--reports",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="Folder with reports of drills to show.  [default: reports]",
)
@click.pass_obj
def page(servers: Servers, port: int | None, reports: Path | None) -> None:
    """Show the cluster in your browser.

    Open the address that is printed. It works until you end the command with Ctrl-C. Only browsers on this machine
    reach it, and only by the whole address, which is a new one each time. Nothing can be changed there.

    For the page of a central host without a browser, on your own machine:
    ssh -t -L 8660:127.0.0.1:8660 HOST sudo ovenbird page
    """
    from ovenbird.client.ui_proxy import UiProxy
    from ovenbird_lab.drill.report.latest import LatestRuns

    runs = LatestRuns(reports or Path("reports"))
    client = servers.client()
    client.get("/v1/page")  # so that what is wrong is told here, and who answers is asked first
    try:
        doorway = UiProxy(client.servers, port or PORT, runs)
    except OSError as error:
        if port is not None or error.errno != errno.EADDRINUSE:
            raise UserError(
                f"port {port or PORT} of this machine cannot be used: {error.strerror}", hint="choose another: --port"
            ) from None
        doorway = UiProxy(client.servers, 0, runs)
    click.echo(doorway.url)
    say("open this address in a browser on this machine; Ctrl-C ends it")
    with doorway, suppress(KeyboardInterrupt):
        doorway.serve_forever()
