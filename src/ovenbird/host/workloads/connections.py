"""Measures how full a chassis' conntrack table is, and sets the connection limits of its ports and routers."""

from __future__ import annotations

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
from ovenbird.model.reports.sections import UsageReport
from ovenbird.model.untrusted_json import read_object
from ovenbird.ovsdb import Client, OvsdbError, Transaction
from ovenbird.plan.chassis.switch import Datapath
from ovenbird.plan.conntrack import usage
from ovenbird.plan.conntrack.nat import datapaths_with_zones
from ovenbird.plan.objects.gateway_ports import router_of
from ovenbird.plan.objects.names import logical_router
from ovenbird.process.atomic_file import read_or_empty, write_atomically
from ovenbird.process.waiting import wait_event

POLL_S, QUERY_S = 10.0, 5.0
SAMPLE_EVERY_S = {Datapath.SYSTEM: 20.0, Datapath.NETDEV: 600.0}
"""While the number of entries is steady. The userspace datapath forwards nothing during a dump."""


class ConntrackUsage:
    """The table of one chassis."""

    def __init__(self, chassis: Chassis, layout: Layout, objects: ObjectWatch, southbound: Client) -> None:
        self._chassis = chassis
        self._record = layout.limited_zones
        self._conntrack = Conntrack(chassis, layout)
        self._southbound = southbound
        self._changed = asyncio.Event()
        self._objects = ObjectReader(objects, self._changed.set)
        self._routers: dict[str, str] = {}
        """Datapath, as zones name it -> its router; "" for a switch."""
        self._limited = {int(zone) for zone in re.findall(r"\d+", read_or_empty(self._record))}
        self._users, self._sampled = UsageReport(), (0, -math.inf)
        self.report: UsageReport | None = None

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
            await wait_event(self._changed, POLL_S)

    async def _owners(self) -> tuple[dict[int, Key], bool]:
        """Return the port or router of each zone, and whether all are known."""
        zones, ports = self._conntrack.zones(), self._chassis.workloads()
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
        for zone in stale:
            await self._conntrack.dpctl("ct-del-limits", f"zone={zone}")
        if (limited := (self._limited - stale) | wanted.keys()) != self._limited:
            self._limited = limited
            write_atomically(self._record, " ".join(map(str, limited)))
        listed = await self._conntrack.dpctl("ct-get-limits", f"zone={','.join(map(str, wanted))}") if wanted else ""
        found = {int(zone): each for zone, *each in re.findall(r"zone=(\d+),limit=(\d+),count=(\d+)", listed)}
        shares: dict[str, int] = {}
        for zone, limit in wanted.items():
            present, count = map(int, found.get(zone, (0, 0)))
            if present != limit:
                await self._conntrack.dpctl("ct-set-limits", f"zone={zone},limit={limit}")
            shares[str(owners[zone])] = max(shares.get(str(owners[zone]), 0), usage.percent(count, limit))
        return shares


def _router_name(external_ids: Mapping[str, str]) -> str:
    """Return the router of a datapath. Only Ovenbird's own logical routers have a suffix."""
    name = external_ids.get("name", "")
    return router_of(name) if external_ids["logical-router"] == logical_router(name) else name
