"""The keys of all marks: the cluster's flags and small records, each a string under a key (ADR 0044).

Every agent monitors the map `Cluster.marks`, so it holds only what every host needs. All other marks are rows of the
table `Record`, which hosts monitor by the column `reader`. While the schema or a central host is older than
`TABLES_SCHEMA`, they are in the map too. A key starts with a colon, except that a write ID has a host name.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import Enum
from typing import Any

from ovenbird.model.versions import as_numbers

TABLE = "Record"
TABLES_SCHEMA = "1.9.0"
"""The first schema with the tables `Record` and `Request`."""
CENTRAL_AGENTS = ":central"
"""`Record.reader` of the rows that the agents of all central hosts monitor."""

ACCESS = ":access"
CA_ROTATION = ":authority"
CLUSTER_UUID = ":uuid"
ENCRYPTION = ":encryption"
HEARTBEAT_LOCKS = ":heartbeat-locks"
PAUSE = ":pause"
SHARED_HOSTS = ":shared-hosts"

CLIENT = ":client:"
JOIN = ":join:"
LEFT = ":left:"
LOGGED_STATE = ":told"
LOSS = ":lost:"
MAINTENANCE = ":order"
OPERATIONS = ":operations"
REMOVED = ":removed"
RENEWAL = ":renew:"
REPLACED = ":replaced:"
RESTORED_FROM = ":restored-from"
SCRATCH = ":scratch"
UPGRADE = ":upgrade"

ADDRESSES = ":addresses"
CONNECTION_COPY = ":connection-copy"
ECHOES = ":echoes"
FLOW_COUNTS = ":flow-counts"
LOGS = ":logs"
OLD_CONVERSION = ":databases"
OLD_RENEWALS = ":renew"


class Readers(Enum):
    """Who monitors a mark, which decides where it is stored."""

    ALL = "every agent"
    OLDER = "older versions"
    CONTROLLERS = "API, controller"
    CENTRALS = "API, controller, agents of central hosts"
    HOST = "API, controller, that host's agent"

    @property
    def needs_map(self) -> bool:
        """Whether the mark is always in `Cluster.marks`."""
        return self in (Readers.ALL, Readers.OLDER)


@dataclass(frozen=True, slots=True)
class MarkKind:
    """A key, or the common prefix of several."""

    key: str
    readers: Readers
    content: str
    suffix: str = ""
    """What follows a prefix, as the reference shows it."""


KINDS = (
    MarkKind(ACCESS, Readers.ALL, "The RBAC stage"),
    MarkKind(CA_ROTATION, Readers.ALL, "The trusted CAs, during and after a CA rotation"),
    MarkKind(ENCRYPTION, Readers.ALL, "Where hosts get their keys while TLS is being enabled"),
    MarkKind(HEARTBEAT_LOCKS, Readers.ALL, "Present while compute hosts may hold locks in place of heartbeats"),
    MarkKind(PAUSE, Readers.ALL, "Who paused the cluster, and until when"),
    MarkKind(SHARED_HOSTS, Readers.ALL, "The hosts whose declarations every compute host monitors"),
    MarkKind(CLUSTER_UUID, Readers.ALL, "The cluster's UUID"),
    MarkKind(CLIENT, Readers.CENTRALS, "A client of NB and SB", "NAME"),
    MarkKind(JOIN, Readers.CONTROLLERS, "The UUID of a host's installation", "NAME"),
    MarkKind(LEFT, Readers.CONTROLLERS, "An installation that was removed or replaced, signed by the CA", "NAME:ID"),
    MarkKind(LOSS, Readers.CONTROLLERS, "A loss of changes that has not been acknowledged", "ID"),
    MarkKind(OPERATIONS, Readers.CONTROLLERS, "The open and the recent operations"),
    MarkKind(MAINTENANCE, Readers.CONTROLLERS, "The latest restart or leadership transfer of a host's databases"),
    MarkKind(REMOVED, Readers.CENTRALS, "The blocked addresses of removed hosts"),
    MarkKind(RENEWAL, Readers.HOST, "The serial number of a certificate that should be renewed", "NAME"),
    MarkKind(REPLACED, Readers.CONTROLLERS, "The settings of a host that is being replaced, for its successor", "NAME"),
    MarkKind(RESTORED_FROM, Readers.CONTROLLERS, "The UUID of the cluster whose backup was restored"),
    MarkKind(SCRATCH, Readers.CONTROLLERS, "Nothing; written to test a database member, or to advance its log"),
    MarkKind(LOGGED_STATE, Readers.CONTROLLERS, "The state that the event log recorded last"),
    MarkKind(UPGRADE, Readers.CONTROLLERS, "The host that is out of service for an upgrade"),
    MarkKind(ADDRESSES, Readers.OLDER, "Addresses that a gateway should probe for conflicts"),
    MarkKind(CONNECTION_COPY, Readers.OLDER, "The gateway ports whose connections should be copied before a move"),
    MarkKind(OLD_CONVERSION, Readers.OLDER, "The target model of a database conversion that an early build has begun"),
    MarkKind(ECHOES, Readers.OLDER, "Pings that hosts should send"),
    MarkKind(FLOW_COUNTS, Readers.OLDER, "Flows whose counters hosts should report"),
    MarkKind(LOGS, Readers.OLDER, "Hosts that should send their logs"),
    MarkKind(OLD_RENEWALS, Readers.OLDER, "Certificates that should be renewed"),
)
WRITE_ID = MarkKind("", Readers.CONTROLLERS, "The ID of the latest write through this central host", "NAME")
_BY_KEY = {kind.key: kind for kind in KINDS}
_PREFIX = re.compile(r":[^:]+:?")


def reader_of(key: str) -> str | None:
    """Return `Record.reader` for a key, or None if it belongs in the map, as the keys of newer versions may."""
    prefix = _PREFIX.match(key)
    kind = WRITE_ID if prefix is None else _BY_KEY.get(prefix[0])
    if kind is None or kind.readers.needs_map:
        return None
    if kind.readers is Readers.HOST:
        return key.removeprefix(kind.key)
    return CENTRAL_AGENTS if kind.readers is Readers.CENTRALS else ""


def reads_tables(reported_schema: str | None) -> bool:
    """Whether an agent that reports this `reads_schema` monitors the tables `Record` and `Request`."""
    return as_numbers(reported_schema or "") >= as_numbers(TABLES_SCHEMA)


def agent_conditions(host: str, *, is_central: bool) -> list[tuple[str, str, str]]:
    """Return the monitor conditions for the rows of `Record` that a host's agent needs."""
    return [("reader", "==", reader) for reader in (host, *((CENTRAL_AGENTS,) if is_central else ()))]


def all_marks(clusters: Iterable[Mapping[str, Any]], records: Iterable[Mapping[str, Any]]) -> dict[str, str]:
    """Return the marks in rows of `Cluster` and `Record`. The map wins: only an older writer leaves a key in both."""
    in_map = next((row.get("marks", {}) for row in clusters), {})
    return {**{row["key"]: row["value"] for row in records}, **in_map}
