"""How the startup gate holds a gateway whose tunnels are in the kernel. Datagrams on loopback stand for the tunnels."""

import asyncio
import os
import socket

import pytest
from tests.daemons.chassis.adoption_support import ROOT, switch
from tests.waiting import eventually

from ovenbird.host.chassis.forwarding import Forwarding
from ovenbird.host.chassis.startup_gate import GENEVE_PORT, FilterBlock, StartupGate
from ovenbird.host.switch.database import DATABASE, TABLES, root_row
from ovenbird.model.cluster import Host, Role
from ovenbird.ovsdb import Client, Replica
from ovenbird.process.daemons import daemon

__all__ = ["switch"]
pytestmark = pytest.mark.daemons
PEER = Host(name="g2", address="127.0.0.2", roles=frozenset({Role.GATEWAY}))


def tunnel_packet_arrives():
    with socket.socket(type=socket.SOCK_DGRAM) as endpoint:
        endpoint.bind(("127.0.0.1", GENEVE_PORT))
        endpoint.settimeout(0.2)
        endpoint.sendto(b"x", endpoint.getsockname())
        try:
            return bool(endpoint.recv(1))
        except TimeoutError:
            return False


@pytest.mark.parametrize("is_managed_by_ovn", [False, True])
async def test_tunnels_are_blocked_if_ovn_controller_would_end_flow_restore_wait(switch, is_managed_by_ovn):
    claim = ["external_ids:ovn-managed-flow-restore-wait=true"] if is_managed_by_ovn else []
    switch.configure([("set", *ROOT, "other_config:flow-restore-wait=true", *claim)])
    has_links = asyncio.Event()

    async def set_up_links():
        has_links.set()

    async with Client(DATABASE, [switch.layout.ovs_socket]) as client, Replica(client, TABLES) as replica:
        await replica.ready(timeout_s=10)
        forwarding = Forwarding(frozenset({PEER.name}))
        gate = StartupGate(client, replica, switch.layout, forwarding, endpoint_ports=dict, other_hosts=lambda: [PEER])
        admitting = asyncio.create_task(gate.admit(daemon.process_of(os.getpid()), set_up_links))
        try:
            await eventually(has_links.is_set, within_s=10)
            is_waiting = "flow-restore-wait" in root_row(replica)["other_config"]
            assert (tunnel_packet_arrives(), is_waiting) == (not is_managed_by_ovn, not is_managed_by_ovn)
        finally:
            admitting.cancel()
            await asyncio.gather(admitting, return_exceptions=True)
            await FilterBlock().open()
