"""Asks this host's Pacemaker how it is."""

from __future__ import annotations

import json
import time
from dataclasses import replace

from ovenbird.model.errors import Down, Timeout
from ovenbird.plan.pacemaker.report import PacemakerReport, read_missing_votes, read_report
from ovenbird.process.command import run

QUERY_TIMEOUT_S = 3.0
"""crm_mon(8) answers within 0.1 s; it waits for a Pacemaker that hangs."""


CACHE_S = 10.0
DEGRADED_CACHE_S = 1.0
"""While a host is missed: its return is to be seen soon."""


class StatusCache:
    """Looks now and then, for those who ask often."""

    def __init__(self) -> None:
        self._last: tuple[float, PacemakerReport | None] | None = None

    async def report(self) -> PacemakerReport | None:
        """Return how Pacemaker was within the last `GLANCE_S`."""
        misses = self._last is not None and self._last[1] is not None and self._last[1].offline
        if self._last is None or time.monotonic() - self._last[0] > (DEGRADED_CACHE_S if misses else CACHE_S):
            self._last = time.monotonic(), await query_pacemaker()
        return self._last[1]


async def query_pacemaker() -> PacemakerReport | None:
    """Return how Pacemaker is; None if it does not tell: that says nothing about the databases."""
    try:
        report = read_report(await run("crm_mon", "--one-shot", "--output-as=xml", timeout_s=QUERY_TIMEOUT_S))
        votes = await run(
            "sh", "-c", "corosync-quorumtool -s || :", timeout_s=QUERY_TIMEOUT_S
        )  # it fails without a majority
        return replace(report, missing_votes=read_missing_votes(votes))
    except (Down, Timeout, ValueError):
        return None


async def own_addresses() -> list[str]:
    """Return this host's IPv4 addresses with their prefixes, for `ovenbird.plan.pacemaker.site.prefix_length`."""
    shown = json.loads(await run("ip", "-json", "-4", "address", "show", "scope", "global"))
    return [f"{each['local']}/{each['prefixlen']}" for link in shown for each in link["addr_info"]]
