"""Adds outage estimates to the gateway history: detection time, outage, and the upstream router's confirmation.

Agents report these values at different times after a gateway change. Only the active controller writes them, and
changes that agents no longer report are left as they are. This task never delays other work.
"""

import asyncio
import json
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace

from ovenbird.controller.election.leadership import Leadership
from ovenbird.controller.events import GATEWAY_CHANGE_UNTOLD, GATEWAY_OUTAGE, Events
from ovenbird.controller.gateways.health import GatewayHealth
from ovenbird.controller.gateways.view import GatewayView, latest_changes
from ovenbird.controller.store.fence import begin_in_store
from ovenbird.controller.store.records import GatewayChangeRecord, NodeRecord, gateway_change_uuid
from ovenbird.controller.store.store import Store
from ovenbird.model.reports.facts import DaemonReport
from ovenbird.ovsdb import OvsdbError, WaitFailed
from ovenbird.plan.chassis.switch import Datapath
from ovenbird.plan.status.impact.outage_estimate import RESUMED, FailoverEvidence, estimate, is_resumed, merge_estimates

POLL_S = 1.0
UPDATE_WINDOW_S = 90.0
"""How long after a change its estimate may still be updated. Agents report a claim for two minutes."""
WRITE_TIMEOUT_S = 5.0
SWITCH_NEAR_MS = 10_000
ChangeKey = tuple[int, str]
"""Time and router: the key of a change in the stored state."""


class GatewayEstimates:
    """Updates the estimates of recent changes while this controller is active."""

    def __init__(
        self,
        store: Store,
        leadership: Leadership,
        view: GatewayView,
        health: GatewayHealth,
        events: Events,
        *,
        wall_clock: Callable[[], float] = time.time,
    ) -> None:
        self._store = store
        self._leadership = leadership
        self._view = view
        self._health = health
        self._events = events
        self._wall_clock = wall_clock
        self._failed_checks: dict[ChangeKey, tuple[str, int]] = {}
        self._switches = VswitchdFailures()

    def note(self, change: GatewayChangeRecord) -> None:
        """Record the failed health check behind a change; it is known only at the moment the change is observed."""
        if (bad := self._health.failed_check(change.router, change.before)) is not None:
            self._failed_checks[change.at_ms, change.router] = bad

    def resumed_routers(self, recorded: Iterable[GatewayChangeRecord]) -> Iterator[GatewayChangeRecord]:
        """Yield a record for each router that was interrupted without changing its gateway, which SB may never show."""
        claims = {name: node.facts.outside.claims for name, node in self._store.state.nodes.items()}
        if all(claim.gap_ms is None for found in claims.values() for claim in found.values()):
            return
        macs, active_gateways = self._view.macs(), self._view.active_gateways()
        for router, last in latest_changes({(each.at_ms, each.router): each for each in recorded}).items():
            claim = claims.get(last.after, {}).get(macs.get(router, ""))
            if claim and claim.taken_ms and active_gateways.get(router) == last.after and is_resumed(claim, last.at_ms):
                yield GatewayChangeRecord(
                    at_ms=claim.taken_ms, router=router, before=last.after, after=last.after, cause=RESUMED
                )

    async def run(self) -> None:
        """Update estimates until cancelled."""
        while True:
            await asyncio.sleep(POLL_S)
            if self._leadership.is_leader and self._store.synced:
                self._switches.update(self._store.state.nodes, int(1000 * self._wall_clock()))
                found = list(self._updated_changes())
                if found:
                    await self._write(found)

    def _updated_changes(self) -> Iterator[GatewayChangeRecord]:
        since_ms = int(1000 * (self._wall_clock() - UPDATE_WINDOW_S))
        macs: dict[str, str] | None = None
        for key in [key for key in self._failed_checks if key[0] < since_ms]:
            del self._failed_checks[key]
        claimed, detect_ms = set[tuple[str, str]](), self._view.detect_ms
        changes = self._store.state.gateway_changes
        for key in sorted((key for key in changes if key[0] >= since_ms), reverse=True):
            change = changes[key]
            if (change.router, change.after) in claimed:
                continue  # the gateway has claimed the router again since, and reports only the newer claim
            claimed.add((change.router, change.after))
            macs = self._view.macs() if macs is None else macs
            evidence = self._observations(key, change, macs.get(change.router, ""), detect_ms)
            found = merge_estimates(change.estimate, estimate(evidence))
            if found != change.estimate:
                yield replace(change, estimate=found)

    def _observations(self, key: ChangeKey, change: GatewayChangeRecord, mac: str, detect_ms: int) -> FailoverEvidence:
        nodes = self._store.state.nodes
        new, old = nodes.get(change.after), nodes.get(change.before)
        return FailoverEvidence(
            at_ms=change.at_ms,
            before=change.before,
            cause=change.cause,
            claim=new.facts.outside.claims.get(mac) if new is not None else None,
            released_ms=old.facts.outside.released.get(mac) if old is not None else None,
            detect_ms=detect_ms,
            bad=self._failed_checks.get(key),
            kernel_kept_forwarding=self._switches.failed_near(change.before, change.at_ms),
        )

    async def _write(self, changes: list[GatewayChangeRecord]) -> None:
        txn = begin_in_store(self._leadership.epoch, "estimates of outages")
        for change in changes:
            row = {"estimate": json.dumps(change.estimate.to_json(), sort_keys=True)}
            txn.update("GatewayChange", row, uuid=gateway_change_uuid(change))
        try:
            await self._store.client.transact(txn, timeout_s=WRITE_TIMEOUT_S)
        except WaitFailed:
            return  # another controller is active
        except OvsdbError as error:
            self._events.emit(GATEWAY_CHANGE_UNTOLD, error=str(error))
        else:
            pinned = self._view.pinned
            for change in changes:
                self._events.emit(GATEWAY_OUTAGE, **change.to_json(pinned=change.router in pinned))


class VswitchdFailures:
    """Tracks hosts with the kernel datapath on which only ovs-vswitchd failed, so the kernel kept forwarding."""

    def __init__(self) -> None:
        self._seen: dict[str, tuple[str, int]] = {}
        """Host -> boot ID and pid of ovs-vswitchd (0 while it is not running)."""
        self._lost_ms: dict[str, int] = {}

    def update(self, nodes: Mapping[str, NodeRecord], now_ms: int) -> None:
        """Process the latest host reports."""
        for name, node in nodes.items():
            vswitchd = node.facts.daemons.get("ovs-vswitchd", DaemonReport())
            pid = vswitchd.pid
            if pid is None or node.facts.datapath != Datapath.SYSTEM.value:
                continue
            boot_id, before = self._seen.get(name, (node.boot_id, pid))
            if boot_id == node.boot_id and before != pid:
                self._lost_ms[name] = now_ms
            self._seen[name] = (node.boot_id, pid)

    def failed_near(self, host: str, at_ms: int) -> bool:
        """Return whether ovs-vswitchd failed close enough to `at_ms` for the two events to be related."""
        return host in self._lost_ms and abs(self._lost_ms[host] - at_ms) <= SWITCH_NEAR_MS
