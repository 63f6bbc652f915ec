"""`ovenbird host witness`."""

import asyncio
from typing import Any

import click

from ovenbird.cli.hosts.join import ignore_firewall_option
from ovenbird.cli.shell.options import WORD
from ovenbird.cli.shell.output import emit, output_option
lazy from ovenbird.cli.hosts.preflight import Preflight
lazy from ovenbird.pacemaker.witness import await_clients, connected_clients, sign, start_witness
lazy from ovenbird.pki.join_client import JoinClient
lazy from ovenbird.pki.tokens import Purpose, read_token
lazy from ovenbird.process.system.addresses import source_address_to


@click.command(epilog="Example: ovenbird host witness TOKEN")
@click.argument("token")
@click.option(
    "--address",
    type=WORD,
    default="",
    help="Address at which the central hosts reach this machine.  [default: detected]",
)
@ignore_firewall_option
@output_option
def witness(token: str, address: str, ignore_firewall: bool, output: str) -> None:
    """Make this machine the witness for two central hosts.

    The witness is a quorum device (corosync-qnetd) that prevents split brain with active-backup databases. In a network
    partition, the host that can reach the witness continues, and the other one stops accepting writes.

    Get TOKEN by running `ovenbird host add NAME --witness` on a central host. Any small third machine works if both
    central hosts can reach it on TCP port 5403, and it can serve several clusters. It is safe to run the command again.
    """
    client = JoinClient(read_token(token))
    client.token.scope.check(client.token.host, Purpose.WITNESS)
    client.verify_cluster()
    source = source_address_to(client.token.doors[0])
    Preflight(ignore_firewall=ignore_firewall).witness([address, source], client.token.doors)
    answer = asyncio.run(_register(client, address or source))
    emit(answer, output, lambda: f"{answer['witness']} is the witness of cluster {answer['cluster']}")


async def _register(client: JoinClient, address: str) -> dict[str, Any]:
    authority = await start_witness()
    clients = await connected_clients(client.token.cluster)
    response = await asyncio.to_thread(client.witness, address, authority, clients)
    name = response.get("name", client.token.cluster)
    certificate = await sign(name, response["request"])
    answer: dict[str, Any] = await asyncio.to_thread(client.witness, address, authority, clients, certificate)
    if answer.get("hosts") == 2:  # only two central hosts use a witness
        await await_clients(name, 2)
    return answer
