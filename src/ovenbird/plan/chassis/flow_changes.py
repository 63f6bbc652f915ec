"""Decides what another program's OpenFlow requests have done to br-int. Pure.

ovs-vswitchd logs the requests of a client, but not their effect, and ovn-controller cannot list its flows. The evidence
is therefore the number of flows in each table, and the size of the flows that ovn-controller believes installed, both
before and after the requests.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from enum import Enum

FLOWS_PER_KB = 16
"""ovn-controller cannot delete more flows than this without a change of their size, which it gives in kilobytes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FlowCounts:
    """The flows of br-int at one moment."""

    by_table: Mapping[int, int]
    installed_kb: int | None
    """The size of the flows that ovn-controller has installed. None while it was changing some."""


class Effect(Enum):
    """What is known about the requests."""

    NONE = "none"
    POSSIBLE = "possible"
    """Flows may have been added, modified or deleted. This is only reported."""
    LOSS = "loss"
    """Flows of ovn-controller are certainly gone."""


def effect_of(before: FlowCounts | None, now: FlowCounts, *, only_deletes: bool, own_tables: Collection[int]) -> Effect:
    """Return the effect of the requests between two counts. Only ovn-controller has flows in its `own_tables`."""
    # An added flow may be an operator's emergency filter, which a restart of ovn-controller would remove.
    if before is None or not only_deletes:
        return Effect.POSSIBLE
    if now.by_table == before.by_table:
        return Effect.NONE
    # ovn-controller deletes flows itself whenever the network changes.
    if before.installed_kb is None or now.installed_kb != before.installed_kb:
        return Effect.POSSIBLE
    missing = sum(before.by_table.get(table, 0) - now.by_table.get(table, 0) for table in own_tables)
    return Effect.LOSS if missing > FLOWS_PER_KB else Effect.POSSIBLE
