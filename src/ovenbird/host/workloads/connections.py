"""Measures how full a chassis' conntrack table is, and sets the connection limits of its ports and routers.

From OVN 24.09, ovn-controller sets them (`plan.northbound.zone_limits`). The agent then sets only a limit that stays
missing, as it does during an upgrade, until NB has the newer schema and the controller has added the option.
"""

import asyncio
import math
import re
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.conntrack.table import UNAVAILABLE, Conntrack
from ovenbird.host.workloads.declared_port import ObjectReader, ObjectWatch
from ovenbird.model.layout import Layout
from ovenbird.model.objects.kinds import Key
from ovenbird.model.reports.sections import HostFinding, UsageReport
from ovenbird.model.untrusted_json import read_object
from ovenbird.ovsdb import Client, OvsdbError, Transaction, UnixctlError
from ovenbird.plan.chassis.switch import Datapath
from ovenbird.plan.conntrack import usage
from ovenbird.plan.conntrack.nat import datapaths_with_zones
from ovenbird.plan.objects.gateway_ports import router_of
from ovenbird.plan.objects.names import logical_router
from ovenbird.process.atomic_file import read_or_empty, write_atomically
from ovenbird.process.command import run
from ovenbird.process.waiting import wait_event

POLL_S, QUERY_S = 10.0, 5.0
OVN_FIRST_S = 5.0
"""How long an ovn-controller that can set limits gets to set one."""
SAMPLE_EVERY_S = {Datapath.SYSTEM: 20.0, Datapath.NETDEV: 600.0}
"""While the number of entries is steady. The userspace datapath forwards nothing during a dump."""


class ConntrackUsage:
    """The table of one chassis."""

    def __init__(self, chassis: Chassis, layout: Layout, objects: ObjectWatch, southbound: Client) -> None:
        self._chassis = chassis
        self._switch_database = layout.ovs_socket
        self._record = layout.limited_zones
        self._conntrack = Conntrack(chassis, layout)
        self._southbound = southbound
        self._changed = asyncio.Event()
        self._objects = ObjectReader(objects, self._changed.set)
        self._routers: dict[str, str] = {}
        """Datapath, as zones name it -> its router; "" for a switch."""
        self._limited = {int(zone) for zone in re.findall(r"\d+", read_or_empty(self._record))}
        """The zones whose limits this agent has set."""
        self._differs_since_s: dict[int, float] = {}
        """Zone -> since when it has not had its limit."""
        self._users, self._sampled = UsageReport(), (0, -math.inf)
        self.report: UsageReport | None = None
        self.findings: list[HostFinding] = []
        """The changes of limits that Open vSwitch has refused."""

    async def run(self) -> None:
        """Poll until cancelled."""
        await self._chassis.settled.wait()
        while True:
            self._changed.clear()
            report = None
            with suppress(*UNAVAILABLE):
                owners, is_complete = await self._owners()
                report = await self._measure(owners)
                report = replace(report, limit_percent=await self._limit(owners, is_complete=is_complete))
            self.report = report
            await wait_event(self._changed, OVN_FIRST_S if self._differs_since_s else POLL_S)

    async def _owners(self) -> tuple[dict[int, Key], bool]:
        """Return the port or router of each zone, and whether all are known."""
        zones, ports = self._conntrack.zones(), self._chassis.ports.workloads()
        datapaths = datapaths_with_zones(zones)
        if datapaths - self._routers.keys() and self._southbound.connected:
            with suppress(OvsdbError):
                found = await self._read_routers()
                self._routers = {name: found.get(name, "") for name in datapaths}
        routers = ((zone, self._routers.get(name[:-5])) for name, zone in zones.items() if name.endswith("nat"))
        owners = {zone: Key("Router", name) for zone, name in routers if name}
        owners |= {zone: Key("Port", name) for name, zone in zones.items() if name in ports}
        return owners, datapaths <= self._routers.keys()

    async def _read_routers(self) -> dict[str, str]:
        txn = Transaction()
        txn.select("Datapath_Binding", columns=["external_ids"])
        rows = (await self._southbound.transact(txn, timeout_s=QUERY_S)).rows(0)
        routers = {row.uuid: ids for row in rows if "logical-router" in (ids := row["external_ids"])}
        names = {uuid: _router_name(ids) for uuid, ids in routers.items()}
        return names | {ids.get("name", ""): names[uuid] for uuid, ids in routers.items()}

    async def _measure(self, owners: Mapping[int, Key]) -> UsageReport:
        table, (before, sampled_s), now_s = self._conntrack.table, self._sampled, time.monotonic()
        count, most = await table.count(), await table.maximum()
        if not usage.is_worth_sampling(count, most):
            self._users, self._sampled = UsageReport(), (0, now_s)
        elif not math.isclose(count, before, rel_tol=0.1) or now_s - sampled_s > SAMPLE_EVERY_S[self._chassis.datapath]:
            sample, self._sampled = await table.sample(usage.SAMPLE), (count, now_s)
            self._users = usage.users(sample, count, owners) if sample else UsageReport(top_user=self._users.top_user)
        return replace(self._users, conntrack_percent=usage.percent(count, most), conntrack_max=most)

    async def _limit(self, owners: Mapping[int, Key], *, is_complete: bool) -> dict[str, int]:
        """Reconcile the zone limits, and return how much of each is used. Limits that others have set stay."""
        with suppress(OvsdbError):
            await self._objects.read(set(owners.values()))
        specs = {key: row["spec"] for key, row in self._objects.rows().items() if "max_connections" in row["spec"]}
        wanted = {
            zone: limit
            for zone, key in owners.items()
            if key in specs and isinstance(limit := read_object(specs[key]).get("max_connections"), int)
        }
        is_known = is_complete and self._objects.loaded.issuperset(owners.values())
        stale = self._limited - wanted.keys() if is_known else set()
        listed = await self._conntrack.dpctl("ct-get-limits") if wanted or stale else ""
        entries = re.findall(r"zone=(\d+),limit=(\d+),count=(\d+)", listed)
        present = {int(zone): int(limit) for zone, limit, _ in entries}
        counts = {int(zone): int(count) for zone, _, count in entries}
        refusals = [await self._remove_limit(zone, is_present=zone in present) for zone in stale]
        due = self._due({zone for zone, limit in wanted.items() if present.get(zone) != limit})
        refusals += [await self._set_limit(zone, wanted[zone], owners[zone]) for zone in due]
        self.findings = [HostFinding(message=message) for message in dict.fromkeys(refusals) if message]
        shares: dict[str, int] = {}
        for zone, limit in wanted.items():
            owner = str(owners[zone])
            shares[owner] = max(shares.get(owner, 0), usage.percent(counts.get(zone, 0), limit))
        return shares

    def _due(self, differing: set[int]) -> list[int]:
        """Return those of the zones without their limits that the agent must set now."""
        now_s = time.monotonic()
        self._differs_since_s = {zone: self._differs_since_s.get(zone, now_s) for zone in differing}
        wait_s = OVN_FIRST_S if self._chassis.assumptions.internals.sets_zone_limits else 0.0
        return sorted(zone for zone, since_s in self._differs_since_s.items() if now_s - since_s >= wait_s)

    async def _set_limit(self, zone: int, limit: int, owner: Key) -> str:
        """Return the refusal, or ""."""
        self._remember(self._limited | {zone})  # first, so that a crash leaves no limit that nobody removes
        try:
            await self._conntrack.dpctl("ct-set-limits", f"zone={zone},limit={limit}")
        except UnixctlError as error:
            return f"max_connections of {owner} is not in effect: {_reason(error)}"
        return ""

    async def _remove_limit(self, zone: int, *, is_present: bool) -> str:
        """Return the refusal, or ""."""
        try:
            if is_present:
                await self._conntrack.dpctl("ct-del-limits", f"zone={zone}")
        except UnixctlError as error:
            if not await self._is_in_database(zone):
                return f"conntrack zone {zone} keeps a max_connections that was removed: {_reason(error)}"
        self._remember(self._limited - {zone})
        return ""

    async def _is_in_database(self, zone: int) -> bool:
        """Return whether the zone's limit now comes from conf.db, so that it is no longer this agent's."""
        vsctl = ("ovs-vsctl", "--timeout=5", f"--db={self._switch_database}")
        limits = await run(*vsctl, "list-zone-limits", self._chassis.datapath.value)
        return f"Zone: {zone}," in limits

    def _remember(self, zones: set[int]) -> None:
        if zones != self._limited:
            write_atomically(self._record, " ".join(map(str, zones)))
            self._limited = zones


def _reason(error: UnixctlError) -> str:
    """Return the daemon's answer on one line, without the path of its socket."""
    return " ".join(str(error).partition(": ")[2].split())


def _router_name(external_ids: Mapping[str, str]) -> str:
    """Return the router of a datapath. Only Ovenbird's own logical routers have a suffix."""
    name = external_ids.get("name", "")
    return router_of(name) if external_ids["logical-router"] == logical_router(name) else name
