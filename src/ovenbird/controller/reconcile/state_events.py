"""Writes system events to the event log: leader changes, unreachable hosts, repairs and other state changes.

The active controller sees all of this in the replicas that it already has. It periodically compares the current state
with the last logged state (`plan.status.events`), and writes the events and the new state in one transaction.
`controller.gateways.history` logs changes of active gateways. This task must never block anything else.
"""

import asyncio
import math
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from ovenbird.controller.election.leadership import Leadership
from ovenbird.controller.events import (
    ACCESS_CHANGED,
    DATABASE_CONVERTED,
    DRIFT_REPAIRED,
    GATEWAY_UNFIT,
    GATEWAYS_APART,
    HOST_FORGOTTEN,
    HOST_UPGRADED,
    PROBLEM_RAISED,
    TARGETS_LOST,
    TARGETS_RESTORED,
    Event,
    Events,
)
from ovenbird.controller.gateways.view import GatewayView
from ovenbird.controller.reconcile.reconcile import Reconciler
from ovenbird.controller.store import event_log
from ovenbird.controller.store.marks import put_mark
from ovenbird.controller.store.records import EventRecord
from ovenbird.controller.store.state import DeclaredState
from ovenbird.controller.store.store import Store
from ovenbird.controller.store.writer import Proposal
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.problems import first_few
from ovenbird.model.records.losses import CHANGES_LOST
from ovenbird.model.records.marks import LOGGED_STATE_MARK
from ovenbird.model.reports.heartbeat import is_silent
from ovenbird.plan.status.events import (
    CONTROLLER,
    Holder,
    HostView,
    ReportedState,
    changes,
    holders_of,
    limit_per_kind,
    read_reported_state,
    unreported_repairs,
)

CHECK_INTERVAL_S = 2.0
HOST_REPAIRED = "host.repaired"
REPAIRS_EVERY_S = 60.0
"""Drift repairs are logged at most once a minute, in case another writer keeps changing our rows."""
_EVENT_TEXTS: Mapping[str, Callable[[Mapping[str, Any]], tuple[str, str]]] = {
    TARGETS_LOST: lambda fields: (
        fields["host"],
        f"the load balancer targets {first_few(fields['ports'])} on {fields['host']} were excluded: {fields['why']}",
    ),
    TARGETS_RESTORED: lambda fields: (
        fields["host"],
        f"the load balancer targets {first_few(fields['ports'])} on {fields['host']} depend only on their health check "
        "again",
    ),
    HOST_FORGOTTEN: lambda fields: (
        fields["host"],
        f"{fields['host']} has left the cluster, and its database rows were deleted",
    ),
    HOST_UPGRADED: lambda fields: (
        fields["host"],
        f"{fields['host']} has rebooted for its upgrade and is back in service",
    ),
    DATABASE_CONVERTED: lambda fields: (
        "",
        f"the schema of {fields['database']} was upgraded from {fields['was']} to {fields['now']}",
    ),
    ACCESS_CHANGED: lambda fields: (
        "",
        f"database access control for hosts changed from {fields['was']} to {fields['now']}",
    ),
}
"""Event name -> function that returns the subject and the text."""


class StateEvents:
    """Runs until cancelled, and logs events only while this process is the active controller."""

    def __init__(
        self,
        store: Store,
        leadership: Leadership,
        gateways: GatewayView,
        reconciler: Reconciler,
        events: Events,
        *,
        silent_s: Callable[[str], float | None],
    ) -> None:
        """`silent_s` returns the age of a host's last heartbeat, or None if it is unknown."""
        self._store = store
        self._leadership = leadership
        self._gateways = gateways
        self._reconciler = reconciler
        self._silent_s = silent_s
        self._since_s: Mapping[object, float] = {}
        self._pending: list[EventRecord] = []
        """One-time events that have not been written yet."""
        self._repairs: list[Mapping[str, Any]] = []
        self._repaired_s = -math.inf
        self._node = events.node
        events.subscribe(self._on_event)

    def _on_event(self, event: Event) -> None:
        if event.name == DRIFT_REPAIRED:
            self._repairs.append(event.fields)
        elif event.name in _EVENT_TEXTS:
            subject, text = _EVENT_TEXTS[event.name](event.fields)
            self._pending.append(event_log.system_event(event.name, subject, text, self._node, int(1000 * event.at_s)))

    async def run(self) -> None:
        """Check periodically until cancelled."""
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            if self._reconciler.has_taken_over and self._store.synced:
                try:
                    await self._check()
                except OvenbirdError:
                    continue  # the next check retries
            elif not self._leadership.is_leader:
                self._since_s = {}
                self._pending.clear()
                self._repairs.clear()

    async def _check(self) -> None:
        state, now_s = self._store.state, time.monotonic()
        before = _logged_state(state)
        hosts, known = self._hosts(), read_reported_state(before)
        now = ReportedState(
            holders=self._holders(hosts), troubles=limit_per_kind(self._problems(known)), members=self._members()
        )
        at_ms = int(1000 * time.time())
        found, logged, self._since_s = changes(known, now, hosts, self._since_s, now_s, now_ms=at_ms)
        news, repairs = tuple(self._pending), len(self._repairs)
        events = [event_log.system_event(each.kind, each.subject, each.text, self._node, at_ms) for each in found]
        events += news
        events += [
            event_log.system_event(
                CHANGES_LOST if each.is_loss else HOST_REPAIRED,
                host,
                f"{host}: {each.text}",
                host,
                min(each.at_ms, at_ms),
            )
            for host, repairs_there in unreported_repairs(known.repairs, hosts).items()
            for each in repairs_there
        ]
        if repairs and now_s - self._repaired_s >= REPAIRS_EVERY_S:
            events.append(
                event_log.system_event(DRIFT_REPAIRED, "", _describe_repairs(self._repairs), self._node, at_ms)
            )
        else:
            repairs = 0
        if events:
            await self._write(before, logged.to_text(), events)
            del self._pending[: len(news)], self._repairs[:repairs]
            self._repaired_s = now_s if repairs else self._repaired_s

    async def _write(self, before: str, text: str, events: Sequence[EventRecord]) -> None:
        def propose() -> Proposal[None]:
            state = self._store.state
            if _logged_state(state) != before or not self._leadership.is_leader:
                return Proposal(None, None)  # another controller has logged it
            proposal = put_mark(state, LOGGED_STATE_MARK, text, "state changes")
            if proposal.txn is not None:
                event_log.append(proposal.txn, events, state.events)
            return proposal

        await self._store.write(propose)

    def _hosts(self) -> dict[str, HostView]:
        nodes = self._store.state.nodes
        return {name: HostView(node.facts, self._silent_s(name)) for name, node in nodes.items()}

    def _members(self) -> frozenset[str]:
        cluster = self._store.cluster
        declared = self._store.inventory.of_kind("Host") if cluster.declared else {}
        return frozenset(declared or (host.name for host in cluster.hosts))

    def _holders(self, hosts: Mapping[str, HostView]) -> dict[str, Holder]:
        found, epoch = holders_of(hosts), self._leadership.epoch
        return found if epoch is None else {**found, CONTROLLER: Holder(self._node, epoch)}

    def _problems(self, known: ReportedState) -> Iterator[tuple[tuple[str, str], str]]:
        """Yield the current problems of hosts, gateways and declared objects."""
        away = self._gateways.unreachable()
        for host in self._store.cluster.hosts:
            age_s = self._silent_s(host.name)
            if host.name in away:
                yield ("host.lost", host.name), away[host.name]
            elif is_silent(age_s):
                yield ("host.lost", host.name), f"no heartbeat from its agent for {age_s:.0f} s"
            elif age_s is None and ("host.lost", host.name) in known.troubles:
                yield ("host.lost", host.name), "no heartbeat from its agent"  # it is not known to be back
            elif (node := self._store.state.nodes.get(host.name)) is not None and node.facts.disks:
                yield ("disk.bad", host.name), "; ".join(f"{where}: {why}" for where, why in node.facts.disks.items())
        for (gateway, physnet), why in self._gateways.state.assessment.reasons.items():
            yield (GATEWAY_UNFIT, f"{gateway} ({physnet})"), why
        for pair, partition in self._gateways.state.pairs.partitions.items():
            why = f"{partition.lost} is down" if partition.lost else "both are up but cannot reach each other"
            yield (GATEWAYS_APART, " and ".join(sorted(pair))), why
        for key, problems in self._reconciler.problems.items():
            yield (PROBLEM_RAISED, str(key)), "; ".join(each.detail for each in problems)


def _logged_state(state: DeclaredState) -> str:
    """Return the last logged state in its stored form."""
    return state.marks.get(LOGGED_STATE_MARK, "")


def _describe_repairs(repairs: Sequence[Mapping[str, Any]]) -> str:
    """Return the event text for drift repairs in NB."""
    objects = sorted({name for each in repairs for name in each["objects"]})
    rows = sum(each["count"] for each in repairs)
    return f"repaired drift in NB: {rows} rows of {first_few(objects)}"
