"""Decides how a central host bootstraps its member of a Raft database: create, join, serve, wait or refuse. Pure.

Creating a second cluster (split brain) cannot be undone. A database is therefore created only by the one host that has
permission, and only after *every* other central host has confirmed more than once that it serves no such database. A
host that does not respond counts as unknown, not as empty.
"""

from dataclasses import dataclass
from enum import Enum

from ovenbird.model.cluster import Database

CONFIRMATIONS = 2
"""Consecutive identical observations that are required before a database is created or a file is archived."""


class PeerResponse(Enum):
    """The result of querying another central host for its member of the database."""

    CLUSTER = "cluster"
    """The host serves a member and returned the cluster ID."""
    NO_SERVER = "no server"
    """The host refused the connection: no server is listening."""
    UNKNOWN = "unknown"
    """No response, or one without information about a cluster."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Peer:
    """Another central host, as seen from here."""

    name: str
    raft_remote: str
    """Its member's Raft address, e.g. `tcp:10.0.0.2:6643`."""
    answer: PeerResponse
    cid: str = ""
    """Cluster ID, with `PeerResponse.CLUSTER`."""
    detail: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class DatabaseFile:
    """A database file on this host. A value that could not be read is ""."""

    path: str
    name: str
    """Name of the schema."""
    clustered: bool
    raft_remote: str = ""
    """The member's address as stored in the file; it cannot be changed (ovsdb(7), "How to Maintain")."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Observation:
    """Everything the decision depends on."""

    database: Database
    raft_remote: str
    """This host's Raft address according to the cluster configuration."""
    file: DatabaseFile | None
    permitted: bool
    """Whether this host may create the databases."""
    peers: tuple[Peer, ...]
    """Empty if there is a file, because no peer needs to be queried then."""
    confirmations: int = 1
    """How many consecutive times the peers gave these responses."""
    former_is_listed: bool = False
    """Whether the cluster still lists this host's former member, whose file was lost."""
    may_move: bool = False
    """Whether central hosts are declared objects, so the cluster removes a member whose address is undeclared."""
    others: frozenset[str] = frozenset()
    """The Raft addresses of the other central hosts."""
    is_removed: bool = False
    """Whether the leader of the file's cluster no longer lists its member; checked only if the address differs."""


@dataclass(frozen=True, slots=True)
class Serve:
    """Start the server with the existing file."""


@dataclass(frozen=True, slots=True)
class Create:
    """Create the database: this host is the first member."""


@dataclass(frozen=True, slots=True)
class Join:
    """Join the cluster with this ID through these members."""

    cid: str
    remotes: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Wait:
    """Check again soon."""

    reason: str


@dataclass(frozen=True, slots=True)
class Move:
    """Serve the file until the cluster has removed its member, then rejoin with this host's new address."""


@dataclass(frozen=True, slots=True)
class Archive:
    """Archive the file and rejoin: the cluster has removed the member with the old address."""


@dataclass(frozen=True, slots=True)
class Refuse:
    """An operator must intervene."""

    code: str
    reason: str
    hint: str


Decision = Serve | Create | Join | Wait | Move | Archive | Refuse


def decide(seen: Observation) -> Decision:
    """Return the next step for one database on one central host."""
    if seen.file is not None:
        return _with_file(seen, seen.file)
    cids = sorted({peer.cid for peer in seen.peers if peer.answer is PeerResponse.CLUSTER})
    if len(cids) > 1:
        clusters = ", ".join(f"{peer.name}: {peer.cid}" for peer in seen.peers if peer.answer is PeerResponse.CLUSTER)
        return Refuse(
            "two_clusters",
            f"{seen.database.value}: the other central hosts belong to different clusters ({clusters})",
            "stop the database servers of the wrong cluster, and move their database files and "
            "/var/lib/ovenbird/replaced-*.cids away",
        )
    if cids and seen.former_is_listed:
        # Remove the former member first: while it is listed, one more failure would cost the quorum.
        return Wait("the cluster still lists this host's former member; waiting for the leader's host to remove it")
    if cids:
        return Join(cids[0], _join_remotes(seen.peers))
    return _without_cluster(seen)


def _with_file(seen: Observation, file: DatabaseFile) -> Decision:
    if not file.clustered:
        return Refuse(
            "standalone_file",
            f"{file.path} is not a clustered database file",
            "move the file away; to keep its content, create the cluster from it with ovsdb-tool create-cluster",
        )
    if file.name and file.name != seen.database.value:
        return Refuse(
            "foreign_file",
            f"{file.path} contains the database {file.name}, not {seen.database.value}",
            "replace it with the correct file",
        )
    if file.raft_remote and file.raft_remote != seen.raft_remote:
        return _with_other_address(seen, file)
    return Serve()


def _with_other_address(seen: Observation, file: DatabaseFile) -> Decision:
    reason = f"{file.path} belongs to the member {file.raft_remote}, but this host's member is {seen.raft_remote}"
    if file.raft_remote in seen.others:
        return Refuse(
            "address_changed",
            reason,
            "the file was copied from another host: move it away, and this host joins automatically",
        )
    if seen.may_move:
        return Move()
    if seen.is_removed:
        return (
            Archive()
            if seen.confirmations >= CONFIRMATIONS
            else Wait("this host's old member was removed; checking once more")
        )
    hint = (
        "correct cluster.yaml; if the new address is right, this host rejoins once a majority of the others use it too"
    )
    return Refuse("address_changed", reason, hint)


def _without_cluster(seen: Observation) -> Decision:
    unknown = [f"{peer.name} ({peer.detail})" for peer in seen.peers if peer.answer is PeerResponse.UNKNOWN]
    if not seen.permitted:
        asked = f"; no response from {', '.join(unknown)}" if unknown else ""
        return Wait(f"no central host has a cluster yet, and this host is not permitted to create one{asked}")
    if unknown:
        return Wait(
            "this host may create the cluster, but cannot rule out that one exists: no response from "
            f"{', '.join(unknown)}"
        )
    if seen.peers and seen.confirmations < CONFIRMATIONS:
        return Wait("this host may create the cluster; checking the other central hosts once more")
    return Create()


def _join_remotes(peers: tuple[Peer, ...]) -> tuple[str, ...]:
    """Return the peers' addresses, confirmed members first. The others may become members meanwhile."""
    ordered = sorted(peers, key=lambda peer: peer.answer is not PeerResponse.CLUSTER)
    return tuple(peer.raft_remote for peer in ordered)
