"""Parses the output of ovsdb-server's `cluster/status` command.

The output is meant for humans (ovsdb-server(8), "Cluster Commands"); this parser knows the lines of OVS 2.9 to 3.x. A
missing line is not an error and leaves its field empty, because a joining member reports little.
"""

import re
from dataclasses import dataclass

_ID = re.compile(r"\(([0-9a-f-]{36})\)")
_SERVER = re.compile(r"^\s+([0-9a-f]{4}) \(([0-9a-f]{4}) at ([^)]+)\)( \(self\))?(.*)$")
_LAST_MESSAGE = re.compile(r"last msg (\d+) ms ago")
_MATCH_INDEX = re.compile(r"match_index=(\d+)")
_TIMER = re.compile(r"^(\d+)")
_LOG = re.compile(r"\[(\d+), (\d+)\]")
_CONNECTED = re.compile(r"(?<!\()(?:<-|->)(\S+)")
"""Matches a live inbound or outbound connection in `Connections:`. A lost one is in parentheses: "(->9518)"."""
_CHANGE = re.compile(r"^(Adding|Removing) server ")


@dataclass(frozen=True, slots=True, kw_only=True)
class Member:
    """One line of `Servers:`."""

    nickname: str
    """The name that other lines use. With a TCP address, it is the first four digits of the server ID."""
    sid: str = ""
    """The first four digits of the server ID, which `cluster/kick` accepts if they are unique."""
    address: str
    is_self: bool = False
    last_message_ms: int | None = None
    """Time since the last message from the member. The server reports it only for members that it tracks."""
    match_index: int = 0
    """The last entry that the member has confirmed. Only the leader reports it."""
    is_connected: bool = True
    """Whether there is a connection to the member. The kernel closes the connections of a server that has died."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RaftStatus:
    """`cluster/status` of one member."""

    cid: str = ""
    sid: str = ""
    address: str = ""
    status: str = ""
    """"cluster member", "joining cluster", "left cluster", "disconnected from the cluster (...)", ..."""
    role: str = ""
    """leader, follower or candidate."""
    term: int = 0
    leader: str = ""
    """"self", a member's nickname or "unknown"."""
    election_timer_ms: int = 0
    log_begin: int = 0
    log_end: int = 0
    members: tuple[Member, ...] = ()
    """The members according to the database's own list, including permanently lost ones."""
    is_changing: bool = False
    """Whether a member is being added or removed. Only the leader reports this."""

    @property
    def log_entries(self) -> int:
        """The number of log entries since the last compaction."""
        return self.log_end - self.log_begin

    @property
    def is_leader(self) -> bool:
        """Whether this member is the leader."""
        return self.role == "leader"

    @property
    def is_serving(self) -> bool:
        """Whether this member participates in a cluster that has a leader."""
        return self.status == "cluster member" and self.leader not in ("", "unknown")

    @property
    def leader_address(self) -> str:
        """The Raft address of the leader, or "" if no leader is known."""
        if self.leader == "self":
            return self.address
        return next((member.address for member in self.members if member.nickname == self.leader), "")


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaderOpinion:
    """What the host of one member has just found out about that member's leader."""

    cid: str = ""
    address: str = ""
    """The member's Raft address."""
    term: int = 0
    log_end: int = 0
    leader: str = ""
    """The leader's Raft address, or "" if the member knows none."""
    is_refused: bool = False
    """Whether nothing listens at that address."""
    is_silent: bool = False
    """Whether the kernel of the leader's host does not respond."""
    is_inconsistent: bool = False
    """Whether the member has skipped a change."""
    is_outdated: bool = False
    """Whether an election has begun during the probes."""

    @property
    def is_leader_dead(self) -> bool:
        """Whether the leader is gone, as opposed to busy."""
        return self.is_refused or self.is_silent


def parse_raft_status(text: str) -> RaftStatus:
    """Parse the output of `cluster/status`."""
    head: dict[str, str] = {}
    members: list[Member] = []
    connected: list[str] | None = None
    in_servers = is_changing = False
    for line in text.splitlines():
        is_changing = is_changing or _CHANGE.match(line) is not None
        if in_servers and (match := _SERVER.match(line)):
            last_message = _LAST_MESSAGE.search(match[5])
            members.append(
                Member(
                    nickname=match[1],
                    sid=match[2],
                    address=match[3],
                    is_self=bool(match[4]),
                    last_message_ms=int(last_message[1]) if last_message else None,
                    match_index=int(index[1]) if (index := _MATCH_INDEX.search(match[5])) else 0,
                    is_connected=connected is None or match[1] in connected,
                )
            )
            continue
        key, _, value = line.partition(":")
        in_servers = key == "Servers"
        connected = _CONNECTED.findall(value) if key == "Connections" else connected
        head[key] = value.strip()
    return RaftStatus(
        cid=_id(head.get("Cluster ID", "")),
        sid=_id(head.get("Server ID", "")),
        address=head.get("Address", ""),
        status=head.get("Status", ""),
        role=head.get("Role", ""),
        term=int(head.get("Term", "0") or 0),
        leader=head.get("Leader", ""),
        election_timer_ms=_first(_TIMER, head.get("Election timer", "")),
        log_begin=_first(_LOG, head.get("Log", "")),
        log_end=_first(_LOG, head.get("Log", ""), group=2),
        members=tuple(members),
        is_changing=is_changing,
    )


def _id(value: str) -> str:
    match = _ID.search(value)
    return match[1] if match else ""


def _first(pattern: re.Pattern[str], value: str, *, group: int = 1) -> int:
    match = pattern.search(value)
    return int(match[group]) if match else 0
