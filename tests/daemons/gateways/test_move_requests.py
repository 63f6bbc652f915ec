"""The last step of a planned move needs no further commit, because the databases may be slow."""

import asyncio
from types import SimpleNamespace

import pytest
from tests.waiting import eventually

from ovenbird.controller.store.records import handover_uuid
from ovenbird.host.chassis.forwarding import Forwarding
from ovenbird.host.gateways.forwarding.planned_move import MoveRequests
from ovenbird.model.cluster import Database, Host, Role
from ovenbird.ovsdb import Client, Replica, Transaction
from ovenbird.plan.gateway_host.announcing.schedule import Announcement
from ovenbird.plan.gateway_host.forwarding import planned_move

pytestmark = [pytest.mark.daemons, pytest.mark.databases(size=1, only=(Database.OVENBIRD,))]
ROW = handover_uuid("old", 7)


class Gateway:
    """A gateway with a workload. It writes nothing until its rules are applied."""

    def __init__(self, name, client):
        self.forwarding, self.is_applied, self.announcements = Forwarding(), asyncio.Event(), []
        chassis = SimpleNamespace(forwarding=self.forwarding, ports=SimpleNamespace(workloads=lambda: {"vm": "tap0"}))
        rules = SimpleNamespace(apply=self.is_applied.wait)
        announcer = SimpleNamespace(rules=rules, repeat=self.announcements.append)
        host = Host(name=name, address="10.0.0.1", roles=frozenset({Role.GATEWAY}))
        self.requests = MoveRequests(host, chassis, client, announcer)

    async def run(self):
        await asyncio.gather(self.requests.run(), self.forwarding.run())


async def test_new_gateway_announces_when_the_old_one_resumes_by_itself_and_that_still_confirms(dbs):
    async def write(change):
        txn = Transaction("test")
        change(txn)
        await client.transact(txn, timeout_s=5)

    async with (
        Client(Database.OVENBIRD.value, dbs.remotes[Database.OVENBIRD]) as client,
        Replica(client, {"Handover": ("silent",)}) as replica,
    ):
        await client.wait_connected(timeout_s=5)
        other = {"gateway": "another", "request": 6}
        await write(lambda txn: txn.insert("Handover", other, uuid=handover_uuid("another", 6)))
        old, new = Gateway("old", client), Gateway("new", client)
        agents = asyncio.gather(old.run(), new.run())
        try:
            await eventually(lambda: all(one.forwarding.seen.requests.senders == 6 for one in (old, new)), within_s=5)
            await write(lambda txn: txn.insert("Handover", {"gateway": "old", "request": 7}, uuid=ROW))
            await eventually(lambda: old.forwarding.decision.pause, within_s=5)
            old.forwarding.observe(paused_for=old.forwarding.decision.pause, is_paused=True)
            await eventually(lambda: new.forwarding.seen.requests.senders == 7, within_s=5)
            assert not new.forwarding.decision.may_announce
            new.forwarding.observe(served=frozenset({Announcement("ln", "ext", 0, "0a:00:00:00:00:01", "")}))

            await write(lambda txn: txn.update("Handover", {"silence": {"0a:00:00:00:00:01"}}, uuid=ROW))
            await eventually(lambda: not old.forwarding.decision.pause, within_s=0.6)
            assert new.forwarding.decision.may_announce
            assert new.announcements == [{"0a:00:00:00:00:01"}]

            old.is_applied.set()
            await eventually(lambda: replica.table("Handover")[ROW]["silent"], within_s=5)
            await eventually(lambda: len(new.announcements) == 2, within_s=5)
        finally:
            agents.cancel()
            await asyncio.gather(agents, return_exceptions=True)


async def test_gateway_reports_a_pause_that_was_not_renewed(dbs, monkeypatch):
    monkeypatch.setattr(planned_move, "MAX_PAUSE_S", 1.0)
    async with (
        Client(Database.OVENBIRD.value, dbs.remotes[Database.OVENBIRD]) as client,
        Replica(client, {"Handover": ("held", "silent")}) as replica,
    ):

        async def request(name, number):
            txn = Transaction("test")
            txn.insert("Handover", {"gateway": name, "request": number}, uuid=handover_uuid(name, number))
            await client.transact(txn, timeout_s=5)

        await client.wait_connected(timeout_s=5)
        await request("another", 6)
        old, new = Gateway("old", client), Gateway("new", client)
        old.is_applied.set()
        agents = asyncio.gather(old.run(), new.run())
        try:
            await eventually(lambda: all(one.forwarding.seen.requests.senders == 6 for one in (old, new)), within_s=5)
            await request("old", 7)
            await eventually(lambda: old.forwarding.decision.pause, within_s=5)
            old.forwarding.observe(paused_for=old.forwarding.decision.pause, is_paused=True)
            await eventually(lambda: replica.table("Handover").get(ROW, {}).get("silent"), within_s=5)
            assert not old.forwarding.decision.pause
            assert not new.announcements, "only the controller knows whether that host has lost a router"
        finally:
            agents.cancel()
            await asyncio.gather(agents, return_exceptions=True)
