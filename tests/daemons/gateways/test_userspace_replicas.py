"""Replicas in the userspace datapath, whose entries can be created only by passing packets through it."""

from dataclasses import replace

import pytest
from tests.daemons.chassis.adoption_support import output_of
from tests.daemons.chassis.adoption_support import switch as switch  # noqa: PLC0414 - a fixture
from tests.replication_pair import Gateway
from tests.waiting import eventually

from ovenbird.host.conntrack.userspace import UserspaceConntrack
from ovenbird.host.openflow.connection import Connection
from ovenbird.host.replication.installer import History, Installer
from ovenbird.host.wire.replication_protocol import Round, Update
from ovenbird.plan.conntrack.entries import TCP, UDP, Ends, Entry
from ovenbird.plan.replication.entries import DNAT, line_of

pytestmark = pytest.mark.daemons
ZONE = 7
FLOATING = Entry(
    zone=ZONE,
    protocol=TCP,
    original=Ends("172.16.0.254", "172.16.0.115", 52008, 80),
    reply=Ends("192.168.1.11", "172.16.0.254", 80, 52008),
)
ADDRESSES = [("172.16.0.254", "172.16.0.116", "172.16.0.117", "192.168.1.13"), ("fd::1", "fd::2", "fd::3", "fd::4")]


def appctl(switch, command, *arguments):
    (control,) = switch.layout.ovs_run.glob("ovs-vswitchd.*.ctl")
    return output_of("ovs-appctl", "-t", str(control), command, *arguments)


@pytest.fixture
def table(switch):
    switch.configure([("add-br", "br-int")])
    appctl(switch, "dpctl/flush-conntrack")

    async def dpctl(command, *arguments):
        return appctl(switch, f"dpctl/{command}", *arguments)

    async def send(messages):
        async with Connection(switch.layout.openflow_socket("br-int")) as bridge:
            await bridge.execute(messages)

    return UserspaceConntrack(dpctl, send)


async def entries(table):
    return [entry async for part in table.entries({ZONE}) for entry in part]


@pytest.mark.parametrize("protocol", [TCP, UDP])
@pytest.mark.parametrize("addresses", ADDRESSES, ids=["ipv4", "ipv6"])
@pytest.mark.parametrize("partner_at", [None, 0, 1], ids=["alone", "after its partner", "before its partner"])
async def test_replica_keeps_a_source_port_that_avoided_a_collision(table, protocol, addresses, partner_at):
    client, balancer, other, target = addresses
    original, reply = Ends(client, balancer, 52008, 80), Ends(target, client, 8080, 52011)
    wanted = [Entry(zone=ZONE, protocol=protocol, original=original, reply=reply)]
    if partner_at is not None:
        ends = {"original": replace(original, destination=other), "reply": replace(reply, destination_port=52008)}
        wanted.insert(partner_at, replace(wanted[0], **ends))

    assert await table.create(wanted, udp_timeout_s=30, evicts=False) == {}
    found = await entries(table)
    assert set(found) == set(wanted)
    assert {entry.phase for entry in found} == {wanted[0].phase}


async def test_move_leaves_no_wrong_replica_where_an_expired_entry_has_the_same_ports(switch, table):
    """Until it has swept such an entry, Open vSwitch 3.1.0 gives a new one another source port."""
    datapath = ("--id=@new", "create", "Datapath", "datapath_version=0")
    switch.vsctl(datapath, ("set", "Open_vSwitch", ".", "datapaths:system=@new"))
    switch.vsctl(("add-zone-tp", "system", f"zone={ZONE}", "tcp_established=1"))
    await table.create([FLOATING], udp_timeout_s=30, evicts=False)
    switch.vsctl(("del-zone-tp", "system", f"zone={ZONE}"))
    await eventually(lambda: not appctl(switch, "dpctl/dump-conntrack"), within_s=3)

    installer = Installer(table, Gateway(ZONE + 1, is_active=False), History(), own="g2", peer="g1")
    installer.update(Update(port="gw", add=(line_of(FLOATING, DNAT),), remove=()))
    result = await installer.apply(Round(ports=("gw",), moving=("gw",)), "datapath")
    assert await entries(table) == [FLOATING] * result.replicated["gw"]
