"""The rows in NB that keep BFD running between partitioned gateways (`ovenbird.plan.gateways.health.partition`)."""

from collections.abc import Mapping
from itertools import combinations
from typing import Any

from ovenbird.model.cluster import ChassisNames
from ovenbird.model.objects.kinds import ExternalNetwork, Key
from ovenbird.plan.gateways.health.partition import Pair
from ovenbird.plan.northbound.bfd_watch import BFD_WATCH
from ovenbird.plan.northbound.view import NbIndex
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.rows import PARTITIONED_KEY, Placement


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
    """Return the partitions recorded in NB, in the text format of `ovenbird.plan.gateways.health.partition`."""
    recorded = (group["external_ids"].get(PARTITIONED_KEY, "") for group in _watch_groups(inventory, index))
    return frozenset(text for texts in recorded for text in texts.split("; ") if text)


def watched_pairs_in_nb(inventory: InventoryView, index: NbIndex, names: ChassisNames) -> frozenset[Pair]:
    """Return the pairs of gateways between which the BFD watch rows in NB keep a session."""
    pairs: set[Pair] = set()
    for group in _watch_groups(inventory, index):
        rows = (index.row("HA_Chassis", uuid) for uuid in group.get("ha_chassis", ()))
        hosts = (names.host(row.columns["chassis_name"]) for row in rows if row)
        pairs.update(frozenset(pair) for pair in combinations(hosts, 2))
    return frozenset(pairs)


def _watch_groups(inventory: InventoryView, index: NbIndex) -> list[Mapping[str, Any]]:
    owners = (BFD_WATCH, *(Key("ExternalNetwork", name) for name in inventory.of_kind("ExternalNetwork")))
    return [row.columns for owner in owners for row in index.rows_of(owner) if row.table == "HA_Chassis_Group"]
