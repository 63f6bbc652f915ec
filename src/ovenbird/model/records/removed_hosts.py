"""The mark that lists removed hosts. Their certificates stay valid, so their addresses are blocked."""

from __future__ import annotations

import json
from collections.abc import Mapping

from ovenbird.model.records.marks import REMOVED_MARK
from ovenbird.model.untrusted_json import as_timestamp, read_object

REMOVAL_GRACE_S = 10.0
"""Time that a host has to learn of its removal and delete its rows from the databases."""
RETENTION_S = 366 * 86400
"""The longest lifetime of a certificate."""


def blocked_addresses(marks: Mapping[str, str], now_s: float) -> frozenset[str]:
    """Return the addresses to block. A removal time in the future, from a wrong clock, gets no grace period."""
    ages_s = {address: now_s - removed_s for address, removed_s in _removed(marks).items()}
    return frozenset(
        address for address, age_s in ages_s.items() if not 0 <= age_s < REMOVAL_GRACE_S and age_s < RETENTION_S
    )


def removal_time_s(marks: Mapping[str, str], address: str) -> float | None:
    """Return when a host with this address was last removed, or None."""
    return _removed(marks).get(address)


def with_removed(marks: Mapping[str, str], address: str, now_s: float) -> str:
    """Return the record with an address added and with expired entries removed."""
    there = {one: removed_s for one, removed_s in _removed(marks).items() if now_s - removed_s < RETENTION_S}
    return json.dumps({**there, address: int(now_s)})


def _removed(marks: Mapping[str, str]) -> dict[str, float]:
    times = {
        address: as_timestamp(removed_s) for address, removed_s in read_object(marks.get(REMOVED_MARK, "")).items()
    }
    return {address: removed_s for address, removed_s in times.items() if removed_s is not None}
