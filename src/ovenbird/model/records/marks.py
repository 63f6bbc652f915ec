"""The keys of all marks: the cluster's flags and small records, each a string under a key (ADR 0044).

Every agent monitors the map `Cluster.marks`, so it holds only what every host needs. All other marks are rows of the
table `Record`, which hosts monitor by the column `reader`. A key starts with a colon, except that a write ID has a host
name.
"""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import Enum, auto
from typing import Any

TABLE = "Record"
CENTRAL_AGENTS = ":central"
"""`Record.reader` of the rows that the agents of all central hosts monitor."""

ACCESS_MARK = ":access"
ACTIVE_BACKUP_ACCESS_MARK = ":access-active-backup"
CA_ROTATION_MARK = ":authority"
UUID_MARK = ":uuid"
ENCRYPTION_MARK = ":encryption"
HEARTBEAT_LOCKS_MARK = ":heartbeat-locks"
PAUSE_MARK = ":pause"
SHARED_HOSTS_MARK = ":shared-hosts"

CLIENT_MARK = ":client:"
FORCED_MOVES_MARK = ":forced-moves"
JOIN_MARK = ":join:"
LEFT_MARK = ":left:"
LOGGED_STATE_MARK = ":told"
LOSS_MARK = ":lost:"
MAINTENANCE_MARK = ":order"
OPERATIONS_MARK = ":operations"
REMOVED_MARK = ":removed"
RENEWAL_MARK = ":renew:"
REPLACED_MARK = ":replaced:"
RESTORED_FROM_MARK = ":restored-from"
SCRATCH_MARK = ":scratch"
UPGRADE_MARK = ":upgrade"

ADDRESSES_MARK = ":addresses"
CONNECTION_COPY_MARK = ":connection-copy"
ECHOES_MARK = ":echoes"
ENDPOINTS_MARK = ":endpoints"
FLOW_COUNTS_MARK = ":flow-counts"
IPSEC_CHECK_MARK = ":ipsec-check"
LOGS_MARK = ":logs"
INSPECTION_MARK = ":inspection"


class Readers(Enum):
    """Who monitors a mark, which decides where it is stored."""

    ALL = auto()
    """Every agent, in `Cluster.marks`."""
    ADDRESSED = auto()
    """The agents that a request addresses: in the table `Request`."""
    CONTROLLERS = auto()
    """Only the API and the controller, which monitor all of `Record`."""
    CENTRALS = auto()
    """Also the agents of central hosts."""
    HOST = auto()
    """Also the agent of the host whose name ends the key."""


@dataclass(frozen=True, slots=True)
class MarkKind:
    """A key, or the common prefix of several."""

    key: str
    readers: Readers
    content: str
    suffix: str = ""
    """What follows a prefix, as the reference shows it."""


KINDS = (
    MarkKind(ACCESS_MARK, Readers.ALL, "The RBAC stage with Raft"),
    MarkKind(ACTIVE_BACKUP_ACCESS_MARK, Readers.ALL, "The RBAC stage with active-backup"),
    MarkKind(CA_ROTATION_MARK, Readers.ALL, "The trusted CAs, during and after a CA rotation"),
    MarkKind(ENCRYPTION_MARK, Readers.ALL, "Where hosts get their keys while TLS is being enabled"),
    MarkKind(HEARTBEAT_LOCKS_MARK, Readers.ALL, "Present while compute hosts may hold locks in place of heartbeats"),
    MarkKind(PAUSE_MARK, Readers.ALL, "Who paused the cluster, and until when"),
    MarkKind(SHARED_HOSTS_MARK, Readers.ALL, "The hosts whose declarations every compute host monitors"),
    MarkKind(UUID_MARK, Readers.ALL, "The cluster's UUID"),
    MarkKind(CLIENT_MARK, Readers.CENTRALS, "A client of NB and SB", "NAME"),
    MarkKind(FORCED_MOVES_MARK, Readers.CONTROLLERS, "The routers whose moves do not wait for hosts without SB"),
    MarkKind(JOIN_MARK, Readers.CONTROLLERS, "The UUID of a host's installation", "NAME"),
    MarkKind(LEFT_MARK, Readers.CONTROLLERS, "A removed or replaced installation, signed by the CA", "NAME:ID"),
    MarkKind(LOSS_MARK, Readers.CONTROLLERS, "A loss of changes that has not been acknowledged", "ID"),
    MarkKind(OPERATIONS_MARK, Readers.CONTROLLERS, "The open and the recent operations"),
    MarkKind(MAINTENANCE_MARK, Readers.CONTROLLERS, "The latest restart or leadership transfer of a host's databases"),
    MarkKind(REMOVED_MARK, Readers.CENTRALS, "The addresses of removed hosts"),
    MarkKind(RENEWAL_MARK, Readers.HOST, "The serial number of a certificate that should be renewed", "NAME"),
    MarkKind(REPLACED_MARK, Readers.CONTROLLERS, "The settings of a replaced host, for its successor", "NAME"),
    MarkKind(RESTORED_FROM_MARK, Readers.CONTROLLERS, "The UUID of the cluster whose backup was restored"),
    MarkKind(
        SCRATCH_MARK,
        Readers.CONTROLLERS,
        "Written to test a database member, to advance its log, or to mark a handover",
    ),
    MarkKind(LOGGED_STATE_MARK, Readers.CONTROLLERS, "The state that the event log recorded last"),
    MarkKind(UPGRADE_MARK, Readers.CONTROLLERS, "The host that is out of service for an upgrade"),
    MarkKind(ADDRESSES_MARK, Readers.ADDRESSED, "Addresses that a gateway should probe for conflicts"),
    MarkKind(CONNECTION_COPY_MARK, Readers.ADDRESSED, "Gateway ports whose connections are copied before a move"),
    MarkKind(ECHOES_MARK, Readers.ADDRESSED, "Pings that hosts should send"),
    MarkKind(ENDPOINTS_MARK, Readers.ADDRESSED, "Tunnel addresses that hosts should check"),
    MarkKind(FLOW_COUNTS_MARK, Readers.ADDRESSED, "Flows whose counters hosts should report"),
    MarkKind(IPSEC_CHECK_MARK, Readers.ADDRESSED, "Hosts that should check whether they can use IPsec"),
    MarkKind(LOGS_MARK, Readers.ADDRESSED, "Hosts that should send their logs"),
    MarkKind(INSPECTION_MARK, Readers.ADDRESSED, "Hosts that should send the counters, drops or packets of workloads"),
)
WRITE_ID = MarkKind("", Readers.CONTROLLERS, "The ID of the latest write through a central host", "NAME")
_BY_KEY = {kind.key: kind for kind in KINDS}
_PREFIX = re.compile(r":[^:]+:?")


def reader_of(key: str) -> str | None:
    """Return `Record.reader` for a key, or None if it is never stored there, or is of a newer version."""
    prefix = _PREFIX.match(key)
    kind = WRITE_ID if prefix is None else _BY_KEY.get(prefix[0])
    if kind is None or kind.readers in (Readers.ALL, Readers.ADDRESSED):
        return None
    if kind.readers is Readers.HOST:
        return key.removeprefix(kind.key)
    return CENTRAL_AGENTS if kind.readers is Readers.CENTRALS else ""


def agent_conditions(host: str, *, is_central: bool) -> list[tuple[str, str, str]]:
    """Return the monitor conditions for the rows of `Record` that a host's agent needs."""
    return [("reader", "==", reader) for reader in (host, *((CENTRAL_AGENTS,) if is_central else ()))]


def all_marks(clusters: Iterable[Mapping[str, Any]], records: Iterable[Mapping[str, Any]]) -> dict[str, str]:
    """Return the marks in rows of `Cluster` and `Record`."""
    in_map: Mapping[str, str] = next((row.get("marks", {}) for row in clusters), {})
    return {**{row["key"]: row["value"] for row in records}, **in_map}
