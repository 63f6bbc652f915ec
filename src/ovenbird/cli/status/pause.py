"""`ovenbird pause` and `ovenbird resume`."""

import time
from collections.abc import Mapping
from typing import Any

import click

from ovenbird.cli.shell.output import emit, output_option, say
from ovenbird.cli.shell.servers import Servers
from ovenbird.cli.status.events import Duration
from ovenbird.client.client import path_to


@click.command(epilog='Example: ovenbird pause --for 30m --reason "new switch in rack 2"')
@click.option("--reason", required=True, metavar="TEXT", help="Reason for the pause, shown in `ovenbird status`.")
@click.option(
    "--for",
    "for_s",
    type=Duration(),
    default="30m",
    show_default=True,
    metavar="TIME",
    help="Duration, such as 90s, 30m or 2h; at most 1d.",
)
@output_option
@click.pass_obj
def pause(servers: Servers, reason: str, for_s: int, output: str) -> None:
    """Suspend reconciliation for a time (maintenance mode).

    Use this while you work on hosts or on OVN by hand. During the pause, the controller and the agents do not restart
    stopped daemons or revert manual changes to OVN and Open vSwitch. Changes that you apply are stored and take effect
    after the pause.

    Traffic continues, and gateways still fail over by BFD. The pause ends automatically after the time given with
    --for, or when you run `ovenbird resume`.
    """
    answer = servers.client().post(path_to("pause"), {"reason": reason, "for_s": for_s})
    emit(answer, output, lambda: as_text(answer))
    if answer["without_failover"]:
        routers = ", ".join(answer["without_failover"])
        say(f"warning: no failover during the pause for routers that only the controller can move: {routers}")


@click.command(epilog="Example: ovenbird resume")
@output_option
@click.pass_obj
def resume(servers: Servers, output: str) -> None:
    """End a pause and resume reconciliation.

    Pending changes take effect, and manual changes to the rows that Ovenbird owns are reverted.
    """
    answer = servers.client().delete(path_to("pause"))
    emit(answer, output, lambda: "resumed" if answer["ended"] else "the cluster was not paused")


def as_text(record: Mapping[str, Any]) -> str:
    """Return a pause as one line."""
    by = f" by {record['by']}" if record["by"] else ""
    end = time.strftime("%F %H:%M:%S", time.localtime(record["until_s"]))
    return f"PAUSED{by} until {end}: {record['reason']}"
