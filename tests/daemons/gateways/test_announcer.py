"""A gateway's announcer reads its addresses from a real SB server."""

import asyncio
from pathlib import Path
from types import SimpleNamespace

from tests.ovsdb.servers import OvsdbServer
from tests.waiting import eventually

from ovenbird.host.chassis.forwarding import Forwarding
from ovenbird.host.chassis.southbound.rows import SouthboundRows
from ovenbird.host.gateways.announcing.admission_flows import AdmissionFlows
from ovenbird.host.gateways.announcing.announcer import Announcer
from ovenbird.model.cluster import Cluster, Host, Role
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import Client
from ovenbird.plan.gateway_host.announcing.schedule import Announcement

HOST = Host(name="g1", address="10.0.0.1", roles=frozenset({Role.GATEWAY}), uplinks={"p": "eth1"})


def chassis():
    return SimpleNamespace(
        forwarding=Forwarding(), cluster=Cluster(name="test", hosts=(HOST,)), assumptions=SimpleNamespace(off={})
    )


async def test_sb_counts_as_read_if_it_was_lost_before_the_switch_was_ready(tmp_path, monkeypatch):
    """If no row has changed meanwhile, the return of SB wakes no reader."""
    monkeypatch.setattr(AdmissionFlows, "is_connected", True)
    async with (
        OvsdbServer(schema=Path("/usr/share/ovn/ovn-sb.ovsschema")) as server,
        Client(server.database, [server.unix]) as client,
    ):
        rows = SouthboundRows(Cluster(name="test", hosts=(HOST,)), client)
        announcer = Announcer(HOST, chassis(), Layout(tmp_path), rows, None, None)
        tasks = [asyncio.create_task(rows.run())]
        try:
            replica = await anext(rows.changes())
            await server.stop()
            await eventually(lambda: not replica.synced, within_s=5)
            assert announcer.unknown_reason == "the agent has not read SB yet"
            tasks.append(asyncio.create_task(announcer._watch_addresses()))
            await server.start()
            await eventually(lambda: replica.synced and announcer.unknown_reason == "", within_s=3)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)


async def test_router_that_arrives_while_the_announcer_waits_for_the_switch_is_noticed(tmp_path):
    left, arrived = (
        Announcement(localnet="ln", physnet="p", vlan=0, mac=f"0a:00:00:00:00:0{n}", address="") for n in (1, 2)
    )
    host, noticed = chassis(), set()
    host.forwarding.observe(served=frozenset({left}))

    async def apply():
        host.forwarding.observe(served=frozenset({arrived}))
        announcer._schedule.set_addresses(frozenset(), 0)  # nothing else is due that would wake it

    confirmation = SimpleNamespace(set_served=noticed.update)
    announcer = Announcer(HOST, host, Layout(tmp_path), None, confirmation, SimpleNamespace(apply=apply))
    task = asyncio.create_task(announcer._announce())
    try:
        await eventually(lambda: arrived in noticed, within_s=3)
    finally:
        task.cancel()
        await asyncio.wait([task])
