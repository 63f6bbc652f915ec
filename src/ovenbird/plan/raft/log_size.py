"""Members whose logs grow because nothing compacts them: they need ever more memory, and time to start. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from ovenbird.model.cluster import Database
from ovenbird.model.facts import MemberReport
from ovenbird.model.layout import Layout

LONG_LOG = 500_000
"""Changes, of 200 bytes and more each. A server compacts a file of 10 MB that has doubled (ovsdb-server(1))."""


def log_warnings(told: Mapping[str, Mapping[str, MemberReport]]) -> Iterator[str]:
    """Yield, for people, whose log is too long; `told`: by host and database."""
    for host, members in sorted(told.items()):
        for database in Database:
            if members.get(database.short, MemberReport()).has_long_log:
                cure = f"ovs-appctl -t {Layout().database_run(database)}.ctl ovsdb-server/compact"
                yield (
                    f"the log of {database.short} on {host} has grown to more than {LONG_LOG:,} changes: "
                    f"`{cure}` there shortens it, or says why it cannot"
                )
