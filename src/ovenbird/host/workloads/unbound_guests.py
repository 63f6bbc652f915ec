"""Counts the workloads in this host's switch, and detects those whose port is unbound or flapping.

This module reports only what the switch shows. The central hosts determine the cause, and whether a guest has its
port's MAC address.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable, Mapping

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.workloads.guests import plugged_in
from ovenbird.model.reports.workload_facts import WorkloadsReport
from ovenbird.ovsdb import Row
from ovenbird.plan.chassis.guests import port_of
from ovenbird.plan.chassis.unbound_guests import MAX_REPORTED, Guest, update_guests

POLL_S = 1.0
INSTALLED, INSTALLED_AT = "ovn-installed", "ovn-installed-ts"
"""ovn-controller sets both when it binds an interface, and removes only the first when it releases it."""


class UnboundGuests:
    """Polls the switch. `ports`, `macs` and `report` are for the host report."""

    def __init__(self, chassis: Chassis) -> None:
        self._chassis = chassis
        self._guests: Mapping[str, Guest] = {}
        self.ports: tuple[str, ...] = ()
        self.macs: Mapping[str, str] = {}
        self.report: WorkloadsReport | None = None

    async def run(self) -> None:
        """Poll until cancelled."""
        await self._chassis.settled.wait()
        while True:
            replica, before = self._chassis.replica, (self.ports, self.macs, self.report)
            if replica is not None and replica.synced:
                self._update(plugged_in(replica), time.monotonic())
            else:
                self.report = None
            if before != (self.ports, self.macs, self.report):
                self._chassis.news.set()
            await asyncio.sleep(POLL_S)

    def _update(self, interfaces: Iterable[Row], now_s: float) -> None:
        ids, stale = _by_port(interfaces)
        installed_at = {port: one.get(INSTALLED_AT, "") if INSTALLED in one else "" for port, one in ids.items()}
        self._guests = guests = update_guests(self._guests, installed_at, now_s)
        self.macs = {port: one["attached-mac"] for port, one in ids.items() if "attached-mac" in one}
        unstable = [port for port, guest in guests.items() if guest.is_unstable(now_s)]
        # Neutron's metadata ports are never bound, and must not crowd out real guests.
        unstable.sort(key=lambda port: (INSTALLED_AT not in ids[port], port not in self.macs, port))
        self.ports = tuple(sorted(unstable[:MAX_REPORTED]))
        self.report = WorkloadsReport(
            plugged=len(ids),
            flapping=tuple(port for port in self.ports if guests[port].is_flapping(now_s)),
            once_bound=tuple(port for port in self.ports if INSTALLED_AT in ids[port]),
            stopped=tuple(sorted(stale - ids.keys()))[:MAX_REPORTED],
        )


def _by_port(interfaces: Iterable[Row]) -> tuple[dict[str, Mapping[str, str]], set[str]]:
    """Return the `external_ids` of live interfaces by the port that they name, and the ports that stale ones hold."""
    live, stale = {}, set()
    # If two interfaces name the same port, the bound one counts.
    for row in sorted(interfaces, key=lambda row: (INSTALLED in row["external_ids"], row.uuid)):
        ids = row["external_ids"]
        if port := port_of(row["name"], row["type"], ids):
            # When a device is deleted, the userspace datapath keeps its ofport, and OVN its binding.
            if row["ofport"] != -1 and row["mac_in_use"]:
                live[port] = ids
            elif INSTALLED in ids:
                stale.add(port)
    return live, stale
