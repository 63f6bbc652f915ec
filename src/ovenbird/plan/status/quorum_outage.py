"""Decides whether the time in which a central host lacked the Ovenbird database was an outage for all. Pure."""

from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

from ovenbird.model.records.losses import CHANGES_LOST
from ovenbird.plan.status.events import StateChange, duration

QUORUM_LOST, QUORUM_BACK = "database.quorum_lost", "database.quorum_back"
_BACKDATED = "host.repaired", CHANGES_LOST
"""These events have the time at which a host noticed them, not that of their storing."""
MIN_MS = 25_000
"""If only this host had been cut off for this long, the others would have logged that."""
MARGIN_MS = 5000
"""Allows for the hosts' clocks, and for noticing the beginning and the end."""


class Outage(NamedTuple):
    """What one central host has seen, in Unix milliseconds."""

    began_ms: int
    ended_ms: int
    returned: Mapping[str, tuple[int, int]]
    """The central hosts that were silent and are back, each with the first and the last time of its silence."""


def outage_events(
    outage: Outage, observer: str, logged: Iterable[tuple[int, str]], troubles: Collection[tuple[str, str]]
) -> list[tuple[int, StateChange]]:
    """Return the events to log with their times, given the time and kind of those that exist, and the open faults."""
    began_ms, ended_ms, returned = outage
    if ended_ms - began_ms < MIN_MS or ("host.lost", observer) in troubles:
        return []
    if any(
        began_ms + MARGIN_MS < at_ms < ended_ms - MARGIN_MS or (kind == QUORUM_BACK and at_ms > began_ms)
        for at_ms, kind in logged
        if kind not in _BACKDATED
    ):
        return []
    lasted = duration((ended_ms - began_ms) / 1000)
    found = [
        (began_ms, QUORUM_LOST, "ovenbird", "the Ovenbird database is unavailable, so changes are blocked"),
        (ended_ms, QUORUM_BACK, "ovenbird", f"the Ovenbird database is available again, after {lasted}"),
    ]
    for host, (first_ms, last_ms) in sorted(returned.items()):
        if ("host.lost", host) not in troubles and last_ms - first_ms > MARGIN_MS:
            back = f"{host} is reachable again, after {duration((last_ms - first_ms) / 1000)}"
            found += [(first_ms, "host.lost", host, f"{host} is unreachable"), (last_ms, "host.back", host, back)]
    return [(at_ms, StateChange(kind=kind, subject=subject, text=text)) for at_ms, kind, subject, text in found]
