"""`ovenbird ui`."""

import errno
from contextlib import suppress
from pathlib import Path

import click

from ovenbird.cli.shell import labs
from ovenbird.cli.shell.output import say
from ovenbird.cli.shell.servers import Servers
from ovenbird.model.errors import UserError
lazy from ovenbird.client.ui_proxy import UiProxy

PORT = 8660


@click.command(epilog="Example: ovenbird ui")
@click.option(
    "--port", type=click.IntRange(1, 65535), help=f"Local port to listen on.  [default: {PORT}, or any free port]"
)
@click.option(
    "--reports",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="Directory of drill reports to show.  [default: reports]",
)
@click.pass_obj
def ui(servers: Servers, port: int | None, reports: Path | None) -> None:
    """Serve the read-only web UI on this machine.

    Prints a URL to open in a browser, and runs until you press Ctrl-C. The UI listens only on the loopback address, and
    the URL contains a secret that changes on every start.

    To view the UI of a central host that has no browser, forward the port from your own machine: `ssh -t -L
    8660:127.0.0.1:8660 HOST sudo ovenbird ui`
    """
    runs = labs.latest_runs(reports or Path("reports"))
    servers.client().get("/v1/page")  # report errors in the terminal
    try:
        proxy = UiProxy(servers.targets, port or PORT, runs)
    except OSError as error:
        if port is not None or error.errno != errno.EADDRINUSE:
            raise UserError(
                f"cannot listen on port {port or PORT}: {error.strerror}", hint="choose another port with --port"
            ) from None
        proxy = UiProxy(servers.targets, 0, runs)
    click.echo(proxy.url)
    say("open this URL in a browser on this machine; press Ctrl-C to stop")
    with proxy, suppress(KeyboardInterrupt):
        proxy.serve_forever()
