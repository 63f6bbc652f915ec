"""Tells in the journal what has changed by itself: who leads and acts, which hosts are lost, what was put right.

The acting controller sees all of that in copies that it has anyway. It looks from time to time, and writes when
something differs from what was told (`plan.health.state_changes`), which is stored in the same transaction. Routers'
changes of gateways are told by `controller.gateways.history`. It must never hold up anything.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from ovenbird.controller.declared import event_log
from ovenbird.controller.declared.maintenance_requests import put_mark
from ovenbird.controller.declared.records import EventRecord
from ovenbird.controller.declared.state import DeclaredState
from ovenbird.controller.declared.store import Store
from ovenbird.controller.declared.writer import Proposal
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
    Event,
    Events,
)
from ovenbird.controller.gateways.view import GatewayView
from ovenbird.controller.reconcile.reconcile import Reconciler
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.problems import first_few
from ovenbird.plan.health.assessment import HEARTBEAT_STALE_S
from ovenbird.plan.health.state_changes import (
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

MARK = ":told"
"""Mark in the row `Cluster`: the state of which changes were told. No host has such a name."""
CHECK_INTERVAL_S = 2.0
HOST_REPAIRED = "host.repaired"
CHANGES_LOST = "changes.lost"
REPAIRS_EVERY_S = 60.0
"""Who fights over rows with us is told of once a minute."""
_EVENT_TEXTS: Mapping[str, Callable[[Mapping[str, Any]], tuple[str, str]]] = {
    HOST_FORGOTTEN: lambda told: (told["host"], f"{told['host']} has left, and what it left in the databases is gone"),
    HOST_UPGRADED: lambda told: (told["host"], f"{told['host']} has booted for its upgrade, and is back in service"),
    DATABASE_CONVERTED: lambda told: ("", f"{told['database']} has schema {told['now']}, no longer {told['was']}"),
    ACCESS_CHANGED: lambda told: ("", f"what hosts may write is now decided {told['now']}, no longer {told['was']}"),
}
"""Event -> what it is about, and its text."""


class StateEvents:
    """Tells while this process leads; `run` until cancelled."""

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
        """`silent_s`: how long ago a host's agent was heard; None when that is not known."""
        self._store = store
        self._leadership = leadership
        self._gateways = gateways
        self._reconciler = reconciler
        self._silent_s = silent_s
        self._since_s: Mapping[object, float] = {}
        self._news: list[EventRecord] = []
        """What happened at one time, and is not written yet."""
        self._repairs: list[Mapping[str, Any]] = []
        self._repaired_s = -math.inf
        self._node = events.node
        events.subscribe(self._on_event)

    def _on_event(self, event: Event) -> None:
        if event.name == DRIFT_REPAIRED:
            self._repairs.append(event.fields)
        elif event.name in _EVENT_TEXTS:
            subject, text = _EVENT_TEXTS[event.name](event.fields)
            self._news.append(event_log.system_event(event.name, subject, text, self._node, int(1000 * event.at_s)))

    async def run(self) -> None:
        """Look for ever."""
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            if self._reconciler.knows and self._store.synced and self._store.keeps_access:
                try:
                    await self._check()
                except OvenbirdError:
                    continue  # the next look finds it again
            elif not self._leadership.is_leader:
                self._since_s = {}
                self._news.clear()
                self._repairs.clear()

    async def _check(self) -> None:
        state, now_s = self._store.state, time.monotonic()
        before = _logged_state(state)
        if before is None:
            return
        hosts = self._hosts()
        now = ReportedState(
            holders=self._holders(hosts), troubles=limit_per_kind(self._problems()), members=self._members()
        )
        known = read_reported_state(before)
        found, told, self._since_s = changes(known, now, hosts, self._since_s, now_s)
        at_ms = int(1000 * time.time())
        news, repairs = tuple(self._news), len(self._repairs)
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
            await self._write(before, told.to_text(), events)
            del self._news[: len(news)], self._repairs[:repairs]
            self._repaired_s = now_s if repairs else self._repaired_s

    async def _write(self, before: str, text: str, events: Sequence[EventRecord]) -> None:
        def propose() -> Proposal[None]:
            state = self._store.state
            if _logged_state(state) != before or not self._leadership.is_leader:
                return Proposal(None, None)  # another controller has told it
            proposal = put_mark(state, MARK, text, "changes of state")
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

    def _problems(self) -> Iterator[tuple[tuple[str, str], str]]:
        """Yield what is wrong, as far as it concerns hosts, gateways and what is declared."""
        away = self._gateways.unreachable()
        for host in self._store.cluster.hosts:
            age_s = self._silent_s(host.name)
            if host.name in away:
                yield ("host.lost", host.name), away[host.name]
            elif age_s is not None and age_s > HEARTBEAT_STALE_S:
                yield ("host.lost", host.name), f"its agent is silent for {age_s:.0f} s"
            elif (node := self._store.state.nodes.get(host.name)) is not None and node.facts.disks:
                yield ("disk.bad", host.name), "; ".join(f"{where}: {why}" for where, why in node.facts.disks.items())
        for (gateway, physnet), verdict in self._reconciler.fitness.statuses.items():
            if not verdict.is_healthy:
                yield (GATEWAY_UNFIT, f"{gateway} ({physnet})"), verdict.why
        for pair, partition in self._reconciler.partition_watch.partitions.items():
            why = f"{partition.lost} is dead" if partition.lost else "both work, and do not see each other"
            yield (GATEWAYS_APART, " and ".join(sorted(pair))), why
        for key, troubles in self._reconciler.problems.items():
            yield (PROBLEM_RAISED, str(key)), "; ".join(each.detail for each in troubles)


def _logged_state(state: DeclaredState) -> str | None:
    """Return the state of which changes were told, as it is stored; None where there is no room for it."""
    marks = state.cluster.marks if state.cluster is not None else None
    return None if marks is None else marks.get(MARK, "")


def _describe_repairs(repairs: Sequence[Mapping[str, Any]]) -> str:
    """Return what was put right in NB."""
    objects = sorted({name for each in repairs for name in each["objects"]})
    rows = sum(each["count"] for each in repairs)
    return f"put right in NB what was not as declared: {rows} rows of {first_few(objects)}"
