"""`ovenbird pause` and `ovenbird resume`."""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import Any

import click

from ovenbird.cli.events import Duration
from ovenbird.cli.output import emit, output_option, say
from ovenbird.cli.servers import Servers
from ovenbird.client.client import path_to


@click.command(epilog='Example: ovenbird pause --for 30m --reason "new switch in rack 2"')
@click.option("--reason", required=True, metavar="TEXT", help="Shown to everybody who asks how the cluster is.")
@click.option(
    "--for", "for_s", type=Duration(), default="30m", show_default=True, metavar="TIME", help="90s, 30m, 2h or 1d."
)
@output_option
@click.pass_obj
def pause(servers: Servers, reason: str, for_s: int, output: str) -> None:
    """Leave everything as it is for some time.

    Controller and agents put nothing right while somebody works on hosts or on OVN by hand.

    What is declared meanwhile is done afterwards; daemons that somebody stops stay stopped; what somebody changes in
    OVN or Open vSwitch by hand is not put right. Traffic flows, and gateways fail over by BFD. It ends by itself.
    """
    answer = servers.client().post(path_to("pause"), {"reason": reason, "for_s": for_s})
    emit(answer, output, lambda: as_text(answer))
    if answer["without_failover"]:
        routers = ", ".join(answer["without_failover"])
        say(f"warning: only the controller moves {routers}: if their gateways die, nobody takes over before the end")


@click.command(epilog="Example: ovenbird resume")
@output_option
@click.pass_obj
def resume(servers: Servers, output: str) -> None:
    """End a pause.

    What was left undone is done now, and what was changed by hand in Ovenbird's own rows is put right.
    """
    answer = servers.client().delete(path_to("pause"))
    emit(answer, output, lambda: "resumed" if answer["ended"] else "the cluster was not paused")


def as_text(told: Mapping[str, Any]) -> str:
    """Return a pause in a line."""
    by = f" by {told['by']}" if told["by"] else ""
    end = time.strftime("%F %H:%M:%S", time.localtime(told["until_s"]))
    return f"PAUSED{by} until {end}: {told['reason']}"
