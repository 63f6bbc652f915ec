"""`ovenbird witness`."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import click

from ovenbird.cli.init import ignore_firewall_option
from ovenbird.cli.output import emit, output_option
from ovenbird.cli.words import WORD

if TYPE_CHECKING:
    from ovenbird.pki.join_client import JoinClient


@click.command(epilog="Example: ovenbird witness TOKEN")
@click.argument("token")
@click.option(
    "--address", type=WORD, default="", help="Of this machine for the central hosts.  [default: the one on the way]"
)
@ignore_firewall_option
@output_option
def witness(token: str, address: str, ignore_firewall: bool, output: str) -> None:
    """Give two central hosts a third vote from this machine.

    When they lose sight of each other, the one that reaches the witness goes on, and the other one takes no more
    changes.

    TOKEN is what `ovenbird host add NAME --witness` has printed on a central host. Any small machine will do that is
    neither of the two, and that both reach at TCP port 5403; one may be the witness of many clusters. The command may
    be repeated.
    """
    from ovenbird.agent.identity import source_address_to
    from ovenbird.cli.preflight import Preflight
    from ovenbird.pki.join_client import JoinClient
    from ovenbird.pki.token import Purpose, read_token

    door = JoinClient(read_token(token))
    door.token.scope.check(door.token.host, Purpose.WITNESS)
    door.verify_cluster()
    source = source_address_to(door.token.doors[0])
    Preflight(ignore_firewall=ignore_firewall).witness([address, source], door.token.doors)
    answer = asyncio.run(_register(door, address or source))
    emit(answer, output, lambda: f"{answer['witness']} is the witness of cluster {answer['cluster']}")


async def _register(door: JoinClient, address: str) -> dict[str, str]:
    from ovenbird.pacemaker.witness import sign, start_witness

    authority = await start_witness()
    told = await asyncio.to_thread(door.witness, address, authority)
    certificate = await sign(door.token.cluster, told["request"])
    return await asyncio.to_thread(door.witness, address, authority, certificate)
