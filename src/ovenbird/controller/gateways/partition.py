"""Gateway partitions in the active controller (`ovenbird.plan.gateways.partition`)."""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from itertools import combinations
from typing import Any

from ovenbird.controller.events import GATEWAYS_APART, GATEWAYS_TOGETHER, Events
from ovenbird.model.cluster import ChassisNames
from ovenbird.model.objects.kinds import ExternalNetwork, Key
from ovenbird.plan.gateways import partition
from ovenbird.plan.gateways.hysteresis import HoldDown
from ovenbird.plan.gateways.partition import (
    Host,
    Pair,
    PairFault,
    Partition,
    PartitionState,
    allowed_members,
    format_partitions,
)
from ovenbird.plan.gateways.placement import RouterNeed, is_eligible
from ovenbird.plan.northbound.bfd_watch import BFD_WATCH
from ovenbird.plan.northbound.view import NbIndex
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.rows import PARTITIONED_KEY, Gateway, Placement


def barred_gateways(
    needs: Iterable[RouterNeed],
    hosts: Sequence[Gateway],
    placement: Placement,
    partitions: Mapping[Pair, Partition],
    active_gateways: Mapping[str, str | None],
    unhealthy: Mapping[str, frozenset[str]] | None = None,
) -> dict[str, frozenset[str]]:
    """Return the gateways that must not be in each router's HA chassis group, omitting routers with none.

    Gateway routers are skipped, because their location does not depend on a group.
    """
    found: dict[str, frozenset[str]] = {}
    for need in (need for need in needs if partitions and not need.pinned):
        order = [name for name, _ in placement.routers.get(need.name, ())]
        eligible = {host.name for host in hosts if is_eligible(host, need)}
        candidates = [name for name in order if name in eligible]
        candidates += sorted(eligible - set(candidates))
        gone = frozenset(candidates) - frozenset(
            allowed_members(
                candidates, order, active_gateways.get(need.name), partitions, (unhealthy or {}).get(need.name, ())
            )
        )
        if gone:
            found[need.name] = gone
    return found


def with_partitions(
    placement: Placement,
    hosts: Sequence[Gateway],
    barred: Mapping[str, frozenset[str]],
    partitions: Mapping[Pair, Partition],
    recovered: Collection[Pair] = (),
) -> Placement:
    """Add to a placement the groups and placeholders that keep BFD running between partitioned or recovered pairs."""
    watched: dict[str, tuple[str, ...]] = {}
    for physnet in sorted({physnet for host in hosts for physnet in host.physnets}):
        names = sorted(host.name for host in hosts if physnet in host.physnets)
        if any(pair.issubset(names) for pair in (*partitions, *recovered)):
            watched[physnet] = tuple(names)
    vacant = frozenset(name for name in barred if len(placement.routers.get(name, ())) == 1)
    return replace(placement, vacant=vacant, watched=watched, partitioned=format_partitions(partitions))


def watched_networks(inventory: InventoryView, before: Placement, after: Placement) -> frozenset[Key]:
    """Return the owners whose BFD watch rows differ between two placements."""
    if (before.watched, before.partitioned) == (after.watched, after.partitioned):
        return frozenset()
    return frozenset(
        Key("ExternalNetwork", name)
        for name, declared in inventory.of_kind("ExternalNetwork").items()
        if isinstance(declared.spec, ExternalNetwork)
        and (declared.spec.physnet in before.watched or declared.spec.physnet in after.watched)
    ) | {BFD_WATCH}


def partitions_in_nb(inventory: InventoryView, index: NbIndex) -> frozenset[str]:
    """Return the partitions recorded in NB, in the text format of `ovenbird.plan.gateways.partition`."""
    recorded = (group["external_ids"].get(PARTITIONED_KEY, "") for group in _watch_groups(inventory, index))
    return frozenset(text for texts in recorded for text in texts.split("; ") if text)


def watched_pairs_in_nb(inventory: InventoryView, index: NbIndex, names: ChassisNames) -> frozenset[Pair]:
    """Return the pairs of gateways between which the BFD watch rows in NB keep a session."""
    found: set[Pair] = set()
    for group in _watch_groups(inventory, index):
        rows = (index.row("HA_Chassis", uuid) for uuid in group.get("ha_chassis", ()))
        found.update(map(frozenset, combinations((names.host(row.columns["chassis_name"]) for row in rows if row), 2)))
    return frozenset(found)


def _watch_groups(inventory: InventoryView, index: NbIndex) -> list[Mapping[str, Any]]:
    owners = (BFD_WATCH, *(Key("ExternalNetwork", name) for name in inventory.of_kind("ExternalNetwork")))
    return [row.columns for owner in owners for row in index.rows_of(owner) if row.table == "HA_Chassis_Group"]


RECHECK_S = 0.05
CONFIRM_EVERY_S = 1.0


class PartitionWatch:
    """Keeps the partitioned pairs between evaluations. `request_confirmation` asks all chassis to confirm nb_cfg.

    The state is written to NB together with the resulting HA chassis groups, so the next controller can resume from it.
    """

    def __init__(self, events: Events, request_confirmation: Callable[[], None], hold_down: HoldDown) -> None:
        self._events = events
        self._hold_down = hold_down
        self._request_confirmation = request_confirmation
        self._requested_s = -math.inf
        self._watch = PartitionState()

    @property
    def partitions(self) -> Mapping[Pair, Partition]:
        """The pairs that are currently partitioned."""
        return self._watch.partitions

    @property
    def next_check_s(self) -> float:
        """The maximum time until the next evaluation."""
        return RECHECK_S if self._watch.is_waiting else math.inf

    def restore(self, partitions: Mapping[Pair, Partition]) -> None:
        """Resume from the partitions that the previous controller recorded in NB."""
        self._watch = PartitionState(partitions=partitions)

    def update(
        self, hosts: Sequence[Host], now_s: float, majority_age_s: float, unstable: Collection[Pair] = ()
    ) -> None:
        """Evaluate the current state of the hosts. `now_s` is monotonic."""
        before = self._watch.partitions
        self._watch = partition.evaluate(
            hosts, self._watch, now_s, self._hold_down, majority_age_s=majority_age_s, unstable=unstable
        )
        if now_s - self._requested_s >= CONFIRM_EVERY_S and partition.needs_confirmation(hosts):
            self._requested_s = now_s
            self._request_confirmation()
        for pair in sorted(before.keys() | self._watch.partitions.keys(), key=sorted):
            was, now = before.get(pair), self._watch.partitions.get(pair)
            if now is not None and (was is None or (was.why, was.lost) != (now.why, now.lost)):
                self._events.emit(GATEWAYS_APART, gateways=sorted(pair), why=now.why.value, lost=now.lost)
            elif was is not None and now is None:
                self._events.emit(GATEWAYS_TOGETHER, gateways=sorted(pair), why=was.why.value)

    def between(self, one: str, other: str) -> PairFault | None:
        """Return the confirmed or suspected fault between two gateways."""
        pair = frozenset((one, other))
        known = self._watch.partitions.get(pair)
        if known is not None:
            return known.why
        return next((why for each, why in self._watch.suspect_since_s if each == pair), None)
