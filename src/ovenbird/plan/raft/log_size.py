"""Warns about members whose Raft logs are not compacted, which increases memory use and startup time. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from ovenbird.model.cluster import Database
from ovenbird.model.layout import Layout
from ovenbird.model.reports.facts import MemberReport

LONG_LOG = 500_000
"""Log entries, of at least 200 bytes each.

A server compacts a file above 10 MB once it has doubled (ovsdb-server(1)).
"""


def log_warnings(reports: Mapping[str, Mapping[str, MemberReport]]) -> Iterator[str]:
    """Yield a warning for each log that is too long. `reports` is keyed by host and database."""
    for host, members in sorted(reports.items()):
        for database in Database:
            if members.get(database.short, MemberReport()).has_long_log:
                command = f"ovs-appctl -t {Layout().database_run(database)}.ctl ovsdb-server/compact"
                yield (
                    f"the {database.short} log on {host} has more than {LONG_LOG:,} entries: run `{command}` on that "
                    "host to compact it, or to see why compaction fails"
                )
