"""`ovenbird metrics`."""

import socket
from pathlib import Path

import click

from ovenbird.cli.shell.output import emit
from ovenbird.cli.shell.servers import Servers
from ovenbird.client.client import Client
from ovenbird.model.errors import Unavailable
from ovenbird.model.layout import Layout

REQUEST_TIMEOUT_S = 10.0


@click.command(epilog="Example: ovenbird metrics | grep standbys")
@click.pass_obj
def metrics(servers: Servers) -> None:
    """Print the Prometheus metrics.

    Prints the response to `GET /metrics` from the first central host that responds. On a host that is not central and
    is not logged in to a cluster, prints that host's own metrics.
    """
    try:
        client = Client(servers.targets())
    except Unavailable as error:
        if error.code != "no_server" or servers != Servers() or not Layout().metrics_socket.exists():
            raise
        text = _local_metrics(Layout().metrics_socket)
    else:
        text = client.get("/metrics", timeout_s=REQUEST_TIMEOUT_S)["text"]
    emit(text, "table", lambda: text)


def _local_metrics(path: Path) -> str:
    """Return the metrics of this host's agent. Raises `Unavailable`."""
    why = "empty response"
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(REQUEST_TIMEOUT_S)
        try:
            connection.connect(str(path))
            with connection.makefile(encoding="utf-8") as file:
                if text := file.read():
                    return text
        except OSError as error:
            why = error.strerror or str(error)
    hint = "run the command as root, and check the agent with `systemctl status ovenbird`"
    raise Unavailable("this host's agent does not respond", code="no_server", evidence=f"{path}: {why}", hint=hint)
