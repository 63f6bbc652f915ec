"""Removed hosts, whose certificates still count: central hosts shut out their addresses. A mark in `Cluster`."""

from __future__ import annotations

import json
from collections.abc import Mapping

from ovenbird.model.untrusted_json import as_timestamp, read_object

MARK = ":removed"
"""No host has such a name: the other marks are by host."""
REMOVAL_GRACE_S = 10.0
"""For so long a host may hear that it was removed, and take back what it has in the databases."""
RETENTION_S = 366 * 86400
"""No certificate lasts longer."""


def blocked_addresses(marks: Mapping[str, str], now_s: float) -> frozenset[str]:
    """Return the addresses that get no answer any more; without a farewell where a clock is wrong."""
    ages_s = {address: now_s - removed_s for address, removed_s in _removed(marks).items()}
    return frozenset(
        address for address, age_s in ages_s.items() if not 0 <= age_s < REMOVAL_GRACE_S and age_s < RETENTION_S
    )


def with_removed(marks: Mapping[str, str], address: str, now_s: float) -> str:
    """Return the mark with one more address, and without those that need not be known any more."""
    there = {one: removed_s for one, removed_s in _removed(marks).items() if now_s - removed_s < RETENTION_S}
    return json.dumps({**there, address: int(now_s)})


def _removed(marks: Mapping[str, str]) -> dict[str, float]:
    told = {address: as_timestamp(removed_s) for address, removed_s in read_object(marks.get(MARK, "")).items()}
    return {address: removed_s for address, removed_s in told.items() if removed_s is not None}
