"""Applies gateway partitions to a placement, and reads the recorded partitions from NB.

These functions have no side effects. `ovenbird.plan.gateways.partition` decides which pairs of gateways must not share
an HA chassis group.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from ovenbird.model.objects.kinds import ExternalNetwork, Key
from ovenbird.plan.gateways.partition import Pair, Partition, allowed_members, format_partitions
from ovenbird.plan.gateways.placement import RouterNeed, is_eligible
from ovenbird.plan.northbound.bfd_watch import BFD_WATCH
from ovenbird.plan.northbound.index import NbIndex
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.rows import PARTITIONED_KEY, Gateway, Placement


def barred_gateways(
    needs: Iterable[RouterNeed],
    hosts: Sequence[Gateway],
    placement: Placement,
    partitions: Mapping[Pair, Partition],
    active_gateways: Mapping[str, str | None],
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
            allowed_members(candidates, order, active_gateways.get(need.name), partitions)
        )
        if gone:
            found[need.name] = gone
    return found


def with_partitions(
    placement: Placement,
    hosts: Sequence[Gateway],
    barred: Mapping[str, frozenset[str]],
    partitions: Mapping[Pair, Partition],
) -> Placement:
    """Add to a placement the groups and placeholders that keep BFD running between partitioned gateways."""
    watched: dict[str, tuple[str, ...]] = {}
    for physnet in sorted({physnet for host in hosts for physnet in host.physnets}):
        names = sorted(host.name for host in hosts if physnet in host.physnets)
        if any(pair.issubset(names) for pair in partitions):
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
    found: set[str] = set()
    for owner in (BFD_WATCH, *(Key("ExternalNetwork", name) for name in inventory.of_kind("ExternalNetwork"))):
        for row in index.rows_of(owner):
            if row.table == "HA_Chassis_Group":
                found.update(text for text in row.columns["external_ids"].get(PARTITIONED_KEY, "").split("; ") if text)
    return frozenset(found)
