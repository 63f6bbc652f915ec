"""Queries the status of this host's Pacemaker."""

import json
import time
from dataclasses import replace

from ovenbird.model.errors import Down, Timeout
from ovenbird.plan.pacemaker.report import PacemakerReport, read_missing_votes, read_report, read_witness_votes
from ovenbird.process.command import run

QUERY_TIMEOUT_S = 3.0
"""crm_mon(8) normally responds within 0.1 s, but blocks if Pacemaker hangs."""


CACHE_S = 10.0
DEGRADED_CACHE_S = 1.0
"""Shorter while a host is offline, so that its return is noticed quickly."""


class StatusCache:
    """Caches the status for frequent callers."""

    def __init__(self) -> None:
        self._last: tuple[float, PacemakerReport | None] | None = None

    async def report(self) -> PacemakerReport | None:
        """Return Pacemaker's status, which is at most `CACHE_S` old."""
        misses = self._last is not None and self._last[1] is not None and self._last[1].offline
        if self._last is None or time.monotonic() - self._last[0] > (DEGRADED_CACHE_S if misses else CACHE_S):
            self._last = time.monotonic(), await query_pacemaker()
        return self._last[1]


async def query_pacemaker() -> PacemakerReport | None:
    """Return Pacemaker's status, or None if it does not respond. None says nothing about the databases."""
    try:
        report = read_report(await run("crm_mon", "--one-shot", "--output-as=xml", timeout_s=QUERY_TIMEOUT_S))
        votes = await run(
            "sh", "-c", "corosync-quorumtool -s || :", timeout_s=QUERY_TIMEOUT_S
        )  # it fails without quorum
        return replace(report, missing_votes=read_missing_votes(votes), with_witness_vote=read_witness_votes(votes))
    except Down, Timeout, ValueError:
        return None


async def own_addresses() -> list[str]:
    """Return this host's IPv4 addresses with their prefixes, for `ovenbird.plan.pacemaker.site.prefix_length`."""
    shown = json.loads(await run("ip", "-json", "-4", "address", "show", "scope", "global"))
    return [f"{each['local']}/{each['prefixlen']}" for link in shown for each in link["addr_info"]]
