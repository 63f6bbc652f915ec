"""Triggers a full recompute in ovn-controller in three cases where it keeps stale state.

ovn-controller 23.03 reevaluates a router's active gateway when BFD changes, but misses these cases:

- This gateway was removed from a router's HA chassis group, but may keep answering for the router. A recompute releases
  the router.
- Another gateway briefly claimed one of this gateway's routers and released it, so SB shows no active gateway. Traffic
  flows, but the controller cannot move or track the router. A recompute claims it again.
- It learns of new priorities and of the new gateway's claim at once. With nothing left to release, it keeps the
  router's flows, so this gateway keeps answering and announcing beside the new one. A recompute removes them.

A recompute takes seconds in a large network. It is never triggered for a port that an unreachable gateway claims,
because two partitioned gateways would then recompute continuously.

With one chassis left in a group, senders follow the port binding instead of BFD. If a partitioned gateway claimed last,
ovn-controller postpones its own claim for up to 0.5 s, so the agent makes that claim.
"""

import asyncio
import logging
import time
from collections.abc import Mapping
from contextlib import suppress

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.chassis.southbound.rows import SouthboundRows
from ovenbird.host.gateways.announcing.announcer import Announcer
from ovenbird.ovsdb import OvsdbError, Row
from ovenbird.plan.gateway_host.forwarding.claims import Claims, served_without_claim
from ovenbird.plan.repairs import policy
from ovenbird.plan.repairs.activity import Activity
from ovenbird.process.daemons.hang_detector import liveness_of
from ovenbird.process.daemons.repairs import repairs

LEFT = "recompute.left_group"
UNCLAIMED = "recompute.unclaimed"
TABLES = ("HA_Chassis_Group", "HA_Chassis", "Chassis")
AFTER_S = (0.1, 0.5, 2.0)
"""Delays between recomputes after leaving a group. ovn-controller has its own SB connection and may learn of it later.
"""
POLL_S = 0.5
CLAIM_S = 3.0
"""How long a gateway that was removed may still claim or release a port."""

_log = logging.getLogger(__name__)


class Recompute:
    """Watches one gateway for these cases."""

    def __init__(self, name: str, chassis: Chassis, rows: SouthboundRows, announcer: Announcer) -> None:
        """`announcer` knows which addresses this host answers for, according to its flows."""
        self._name = name
        self._chassis = chassis
        self._rows = rows
        self._announcer = announcer
        self._has_left = asyncio.Event()
        self._claims: Claims | None = None
        self._served: tuple[object, frozenset[str]] = None, frozenset()
        """The served addresses, and their gateway ports."""

    async def run(self) -> None:
        """Watch until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._watch_groups())
            group.create_task(self._after_leaving_group())
            group.create_task(self._watch_claims())
            group.create_task(self._watch_unclaimed())
            group.create_task(self._claim_at_once())

    async def _claim_at_once(self) -> None:
        members, until_s = set[str](), 0.0
        async for replica in self._rows.changes("HA_Chassis", "Port_Binding", with_claims=True):
            before, members = members, {uuid for uuid, row in replica.table("HA_Chassis").items() if row["chassis"]}
            if before - members:
                until_s = time.monotonic() + CLAIM_S
            if time.monotonic() < until_s:
                ports = set(map(self._announcer.gateway_port, self._chassis.forwarding.decision.answering))
                with suppress(OvsdbError):
                    await self._rows.claim_as_sole_member(self._name, ports)

    async def _watch_groups(self) -> None:
        groups: frozenset[str] = frozenset()
        async for replica in self._rows.changes(*TABLES):
            now = groups_of(self._name, {table: replica.table(table) for table in TABLES})
            # A deleted router takes its group along, and ovn-controller does not miss that.
            if (groups - now) & {row["name"] for row in replica.table("HA_Chassis_Group").values()}:
                self._has_left.set()
            groups = now

    async def _after_leaving_group(self) -> None:
        while True:
            await self._has_left.wait()
            self._has_left.clear()
            for wait_s in AFTER_S:
                with suppress(OvsdbError, OSError):  # a new ovn-controller computes everything
                    await repairs.recompute(self._chassis.controller_spec, wait_s)
                    _log.info(LEFT)

    async def _watch_unclaimed(self) -> None:
        since_s: dict[str, float] = {}
        """Unclaimed port that is active on this host -> since when."""
        while True:
            now_s = time.monotonic()
            # A busy ovn-controller has not seen the release yet, and a recompute would only delay it further.
            is_busy = liveness_of(self._chassis.controller_spec).activity is Activity.COMPUTES
            since_s = {} if is_busy else {port: since_s.get(port, now_s) for port in self._served_without_claim()}
            lasted_s = now_s - min(since_s.values(), default=now_s)
            with suppress(OvsdbError, OSError):
                if since_s and await repairs.make(policy.UNCLAIMED, self._chassis.controller_spec, lasted_s):
                    _log.info(UNCLAIMED, extra={"ports": len(since_s), "first": min(since_s)})
            await asyncio.sleep(POLL_S)

    async def _watch_claims(self) -> None:
        async for _ in self._rows.changes("Port_Binding", *TABLES, with_claims=True):
            self._claims = None  # they are read at the next poll, because ovn-controller needs the CPU now

    def _served_without_claim(self) -> frozenset[str]:
        forwarding = self._chassis.forwarding
        if not (forwarding.seen.served and self._rows.is_current):
            self._claims = None
            return frozenset()
        if self._claims is None:
            taken = self._rows.claimed_by_others(self._name)
            orders = self._rows.managed_orders().items() if taken else ()
            first = {port: self._chassis.host_of(order[0]) for port, order in orders if order and port in taken}
            self._claims = Claims(unclaimed=self._rows.unclaimed(), taken=first)
        if self._served[0] is not forwarding.seen.served:
            self._served = forwarding.seen.served, frozenset(map(self._announcer.gateway_port, forwarding.seen.served))
        sessions, is_paused = forwarding.seen.sessions or {}, bool(forwarding.decision.pause)
        return served_without_claim(self._served[1], self._claims, sessions, is_paused=is_paused)


def groups_of(chassis: str, tables: Mapping[str, Mapping[str, Row]]) -> frozenset[str]:
    """Return the names of the HA chassis groups that contain a chassis. `tables` has the SB rows by table and UUID."""
    ours = {uuid for uuid, row in tables["Chassis"].items() if row["name"] == chassis}
    members = {uuid for uuid, row in tables["HA_Chassis"].items() if row["chassis"] in ours}
    return frozenset(row["name"] for row in tables["HA_Chassis_Group"].values() if members & set(row["ha_chassis"]))
