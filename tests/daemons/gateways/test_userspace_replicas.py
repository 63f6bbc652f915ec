"""The userspace datapath gets a replica whose source port was changed along with its destination."""

from dataclasses import replace

import pytest
from tests.daemons.chassis.adoption_support import output_of
from tests.daemons.chassis.adoption_support import switch as switch  # noqa: PLC0414 - a fixture

from ovenbird.host.conntrack.userspace import UserspaceConntrack
from ovenbird.host.wire.openflow import Connection
from ovenbird.plan.conntrack.entries import TCP, UDP, Ends, Entry

pytestmark = pytest.mark.daemons
ZONE = 7
ADDRESSES = [("172.16.0.254", "172.16.0.116", "172.16.0.117", "192.168.1.13"), ("fd::1", "fd::2", "fd::3", "fd::4")]


@pytest.mark.parametrize("protocol", [TCP, UDP])
@pytest.mark.parametrize("addresses", ADDRESSES, ids=["ipv4", "ipv6"])
@pytest.mark.parametrize("partner_at", [None, 0, 1], ids=["alone", "after its partner", "before its partner"])
async def test_replica_keeps_a_source_port_that_avoided_a_collision(switch, protocol, addresses, partner_at):
    switch.configure([("add-br", "br-int")])
    (control,) = switch.layout.ovs_run.glob("ovs-vswitchd.*.ctl")

    async def dpctl(command, *arguments):
        return output_of("ovs-appctl", "-t", str(control), f"dpctl/{command}", *arguments)

    async def send(messages):
        async with Connection(switch.layout.openflow_socket("br-int")) as bridge:
            await bridge.execute(messages)

    client, balancer, other, target = addresses
    original, reply = Ends(client, balancer, 52008, 80), Ends(target, client, 8080, 52011)
    wanted = [Entry(zone=ZONE, protocol=protocol, original=original, reply=reply)]
    if partner_at is not None:
        ends = {"original": replace(original, destination=other), "reply": replace(reply, destination_port=52008)}
        wanted.insert(partner_at, replace(wanted[0], **ends))

    table = UserspaceConntrack(dpctl, send)
    await dpctl("flush-conntrack")
    assert await table.create(wanted, udp_timeout_s=30, evicts=False) == {}
    found = [entry async for part in table.entries({ZONE}) for entry in part]
    assert set(found) == set(wanted)
    assert {entry.phase for entry in found} == {wanted[0].phase}
