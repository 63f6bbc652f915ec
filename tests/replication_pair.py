"""Both ends of connection replication in one process, on two zones of this kernel's conntrack table."""

import asyncio
import contextlib
import os
import time
from dataclasses import replace
from pathlib import Path

from tests.waiting import eventually

from ovenbird.host.conntrack.kernel import KernelConntrack, enable_events
from ovenbird.host.replication.follower import Follower
from ovenbird.host.replication.installer import History, Installer
from ovenbird.host.replication.peer import Peer, Snapshot
from ovenbird.host.wire.replication_protocol import Round, Update, decode, encode
from ovenbird.plan.conntrack.entries import TCP, Ends, Entry
from ovenbird.plan.gateway_host.announcing.schedule import Ingress
from ovenbird.plan.replication.entries import RouterPort, Selection

ACTIVE, STANDBY = 2, 12
PORT = RouterPort(name="gw", router_names=("r",), ingress=Ingress(1, 1, ""))
TABLE = KernelConntrack()


@contextlib.contextmanager
def own_namespace():
    """Move this thread into a new network namespace."""
    with Path("/proc/self/ns/net").open() as outside:
        os.unshare(os.CLONE_NEWNET)
        try:
            enable_events()
            yield
        finally:
            os.setns(outside, os.CLONE_NEWNET)


class Gateway:
    """What a gateway knows about the one port."""

    def __init__(self, zone, *, is_active):
        self.zone, self.has_port = zone, is_active

    def is_active(self, _name):
        return self.has_port

    def require_flows(self):
        pass

    def select(self, names):
        return Selection([PORT] * ("gw" in names), {"r_dnat": self.zone - 1, "r_snat": self.zone}, {})


class Pair:
    """An active gateway and its standby. It is also the channel between them."""

    def __init__(self):
        self.active, self.standby = Gateway(ACTIVE, is_active=True), Gateway(STANDBY, is_active=False)
        self.follower = Follower(TABLE, self.active.is_active)
        self.installer = Installer(TABLE, self.standby, History(), own="g2", peer="g1")
        self.sent = 0
        self._answered, self._result = asyncio.Event(), None
        self.peer = Peer("g2", self._connect, self.active.is_active, lambda _keys: self._answered.set())

    async def _connect(self):
        return self

    async def send(self, message):
        message = decode(encode(message))
        await asyncio.sleep(0)
        if isinstance(message, Update):
            self.sent += len(message.add) + len(message.remove)
            self.installer.update(message)
        elif isinstance(message, Round):
            self._result = await self.installer.apply(message, "kernel")

    async def receive(self):
        return self._result

    def close(self):
        pass

    async def round(self, names=("gw",), *, is_urgent=False):
        await self.follower.refresh(self.active.select(names), is_urgent=is_urgent)
        self._answered.clear()
        self.peer.offer(Snapshot(taken_s=time.monotonic(), ports=dict(self.follower.ports), keys=frozenset("now")))
        await asyncio.wait_for(self._answered.wait(), 900)
        return self.peer.state("gw") if names else None

    async def await_state(self, connections, replicated):
        async def is_reached():
            state = await self.round()
            assert (state.connections, state.replicated) == (connections, replicated), state
            return state

        return await eventually(is_reached, within_s=5)


async def entries(*zones):
    return [entry async for part in TABLE.entries(zones) for entry in part]


def synthetic(count, zone=ACTIVE, protocol=TCP, first=0):
    ends = [Ends("10.0.0.1", f"10.1.{at >> 16}.1", at & 0xFFFF, 443) for at in range(first + 1, first + count + 1)]
    replies = [replace(each.reversed(), destination="192.0.2.1") for each in ends]
    return [Entry(zone=zone, protocol=protocol, original=a, reply=b) for a, b in zip(ends, replies, strict=True)]


async def fill(made):
    assert await TABLE.create(made, udp_timeout_s=600, evicts=False) == {}
    return made
