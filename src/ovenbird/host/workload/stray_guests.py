"""Counts the workloads in this host's switch, and notices those that have no steady network.

Only central hosts know why, and whether a guest has its port's MAC address: this reports what the switch shows.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping
from contextlib import suppress

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.workload.guests import plugged_in
from ovenbird.model.layout import Layout
from ovenbird.model.workload_facts import WorkloadsReport
from ovenbird.ovsdb import Replica, Row
from ovenbird.plan.host.guests import port_of
from ovenbird.plan.host.stray_guests import MOST, Guest, looked

LOOK_S = 1.0
NO_DEVICE = -1
"""The `ofport` of an interface that a stopped guest left behind."""


class StrayGuests:
    """Looks from time to time. `ports`, `macs` and `report` are for the host's facts."""

    def __init__(self, chassis: Chassis, layout: Layout) -> None:
        self._chassis = chassis
        self._guests: Mapping[str, Guest] = {}
        self._path = layout.root / "run/ovenbird/bound-interfaces"
        self._once_bound = frozenset[str]()
        """UUIDs of interfaces. Kept in a file, or a restart would make a deleted port look like a misspelt one."""
        self.ports: tuple[str, ...] = ()
        self.macs: Mapping[str, str] = {}
        self.report: WorkloadsReport | None = None

    async def run(self) -> None:
        """Look until cancelled."""
        await self._chassis.settled.wait()
        with suppress(OSError, ValueError):
            self._once_bound = frozenset(self._path.read_text(encoding="ascii").split())
        while True:
            replica, before = self._chassis.replica, (self.ports, self.macs, self.report)
            if replica is not None and replica.synced:
                self._look(_plugged(replica), time.monotonic())
            else:
                self.report = None
            if before != (self.ports, self.macs, self.report):
                self._chassis.news.set()
            await asyncio.sleep(LOOK_S)

    def _look(self, plugged: Mapping[str, Row], now_s: float) -> None:
        ids = {port: row["external_ids"] for port, row in plugged.items()}
        in_force = {port: one.get("ovn-installed-ts", "") for port, one in ids.items()}
        self._guests = guests = looked(self._guests, in_force, now_s)
        self._remember(
            frozenset(row.uuid for port, row in plugged.items() if in_force[port] or row.uuid in self._once_bound)
        )
        self.macs = {port: one["attached-mac"] for port, one in ids.items() if "attached-mac" in one}
        strays = [port for port, guest in guests.items() if guest.is_stray(now_s)]
        # Neutron's metadata ports are never bound, and must not crowd out real guests.
        strays.sort(key=lambda port: (plugged[port].uuid not in self._once_bound, port not in self.macs, port))
        self.ports = tuple(sorted(strays[:MOST]))
        self.report = WorkloadsReport(
            plugged=len(plugged),
            flapping=tuple(port for port in self.ports if guests[port].is_flapping(now_s)),
            once_bound=tuple(port for port in self.ports if plugged[port].uuid in self._once_bound),
        )

    def _remember(self, once_bound: frozenset[str]) -> None:
        if once_bound != self._once_bound:
            self._once_bound = once_bound
            with suppress(OSError):
                self._path.write_text("\n".join(sorted(once_bound)), encoding="ascii")


def _plugged(replica: Replica) -> dict[str, Row]:
    """Return the live interfaces of br-int by the port that they name."""
    live = [row for row in plugged_in(replica) if row["ofport"] != NO_DEVICE]
    # Of two interfaces that name one port, the one that has it counts.
    live.sort(key=lambda row: ("ovn-installed-ts" in row["external_ids"], row.uuid))
    return {port: row for row in live if (port := port_of(row["name"], row["type"], row["external_ids"]))}
