"""The benchmarks page's table of outages during a rolling upgrade of three hosts to a newer Debian release.

The measurements come from a test on whole machines (`scripts/test-hosts -k newer_debian`), not from a drill.
"""

from collections.abc import Mapping
from typing import Any

from ovenbird_lab.drill.benchmarks.tables import environments, section, table

FILE = "upgrade.json"
GAPS = {"between workloads": "East-west", "by SNAT": "SNAT", "to a floating IP": "Floating IP", "changes": "API writes"}
"""Column headings by their key in the file."""
INTRODUCTION = """\
Measured in one run of `scripts/test-hosts -k newer_debian`: three containers that boot systemd, each with
databases, a gateway and workloads. **Duration** is the time in minutes from the start of a host's upgrade until the
cluster is healthy again. The other columns are the longest outage in **seconds**: of pings sent every 0.1 s between
endpoints on the hosts that stay up, and of changes applied about once a second. No acknowledged change was lost."""


def markdown(figures: Mapping[str, Any]) -> str:
    """Return the section of the benchmarks page; "" if nothing was measured."""
    result = figures.get("upgrade")
    if not result:
        return ""
    rows = [
        [
            f"{host['host']} ({host['note']})" if host["note"] else host["host"],
            _minutes(host["at_s"]["healthy"] - host["at_s"]["began"]),
            *(f"{host['gaps_s'][gap]:.2f}" for gap in GAPS),
        ]
        for host in result["hosts"]
    ]
    heads = ["Host", "Duration", *GAPS.values()]
    return section("Rolling upgrade from Debian 12 to 13", INTRODUCTION, table(heads, rows), environments([result]))


def _minutes(duration_s: float) -> str:
    minutes, seconds = divmod(round(duration_s), 60)
    return f"{minutes}:{seconds:02}"
