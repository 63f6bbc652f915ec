"""Announces the addresses of this host's workloads when they come up, and tells them those of new load balancers."""

import asyncio
from collections.abc import Collection, Iterator
from contextlib import suppress

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.conntrack.table import UNAVAILABLE, Conntrack
from ovenbird.host.openflow.connection import CONTROLLER, PACKET_OUT, THROUGH_TABLES, Message, packet_out
from ovenbird.host.wire.arp_probe import Target, request
from ovenbird.ovsdb import Client, Replica
from ovenbird.ovsdb.transaction import Condition
from ovenbird.plan.objects.rows import HAS_BALANCERS
from ovenbird.plan.workloads.new_owners import Ownership, ownerships

DELAYS_S = (0.2, 2.0)
"""The second announcement is for an ovn-controller that has installed its flows late."""
RETRY_S = 1.0
_TABLES = {"Port_Binding": ("logical_port", "datapath", "mac", "up", "external_ids")}


class NewOwners:
    """Sends what `plan.workloads.new_owners` decides. An agent that starts announces nothing that was up before."""

    def __init__(self, chassis: Chassis, conntrack: Conntrack, southbound: Client) -> None:
        self._chassis = chassis
        self._conntrack = conntrack
        self._southbound = southbound

    async def run(self) -> None:
        """Follow the bindings until cancelled."""
        await self._chassis.settled.wait()
        # A condition other than "==" would make ovsdb-server scan all bindings whenever this host's ports change.
        with_balancers: dict[str, list[Condition]] = {
            "Port_Binding": [("external_ids", "includes", {HAS_BALANCERS: "true"})]
        }
        async with (
            Replica(self._southbound, _TABLES, where=self._where()) as own,
            Replica(self._southbound, _TABLES, where=with_balancers) as balancers,
            asyncio.TaskGroup() as group,
        ):
            known: set[Ownership] | None = None

            async def follow(replica: Replica) -> None:
                nonlocal known
                async for _ in replica.changes():
                    if own.synced and balancers.synced:
                        rows = {**own.table("Port_Binding"), **balancers.table("Port_Binding")}
                        before, known = known, ownerships(rows.values())
                        if before is not None and known - before:
                            group.create_task(self._announce(known - before))

            for work in (self._follow_switch(own), follow(own), follow(balancers)):
                group.create_task(work)

    def _where(self) -> dict[str, list[Condition]]:
        return {
            "Port_Binding": [("logical_port", "==", name) for name in ("", *sorted(self._chassis.ports.workloads()))]
        }

    async def _follow_switch(self, bindings: Replica) -> None:
        while True:
            if (switch := self._chassis.replica) is not None:
                async for _ in switch.changes():
                    bindings.set_where(self._where())
            await asyncio.sleep(RETRY_S)

    async def _announce(self, new: Collection[Ownership]) -> None:
        for delay_s in DELAYS_S:
            await asyncio.sleep(delay_s)
            with suppress(*UNAVAILABLE):  # the entries expire anyway
                await self._conntrack.send(list(self._messages(new)))

    def _messages(self, new: Collection[Ownership]) -> Iterator[Message]:
        interfaces = self._chassis.ports.workloads()
        numbers = {port: self._chassis.ports.number(interfaces.get(port, "")) for port in {one.port for one in new}}
        for one in new:
            if number := numbers[one.port]:
                frame = request(Target(one.address), bytes.fromhex(one.mac.replace(":", "")), sender=one.address)
                in_port, out_port = (number, THROUGH_TABLES) if one.is_own else (CONTROLLER, number)
                yield PACKET_OUT, packet_out(in_port, frame, out_port)
