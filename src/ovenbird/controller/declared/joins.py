"""Records the latest join of each host in `Cluster.marks`, to distinguish it from earlier hosts with the same name.

The certificate issued at a join contains the join ID, and each renewal copies it. So only the holder of the key that
joined, or of one of its successors, can renew. A renewal writes nothing, so it can safely fail at any point.
"""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass

from ovenbird.controller.declared.records import CLUSTER_UUID, JoinTokenRecord
from ovenbird.controller.declared.state import DeclaredState
from ovenbird.model.lenient_json import from_json
from ovenbird.model.untrusted_json import read_object
from ovenbird.ovsdb import Transaction
from ovenbird.pki.ca import BACKDATE, join_id_of, read_certificate

MARK = ":join:"
"""Key prefix, followed by the host name. The value is a `Join` as JSON."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Join:
    """The first use of a host's join token."""

    id: str
    begins_s: int
    """Start of validity, in Unix seconds, of a certificate issued at the time of the join."""

    @property
    def in_certificate(self) -> str:
        """The form in which this join appears in a certificate."""
        return f"{self.id}-{self.begins_s}"


def id_of(secret_hash: str) -> str:
    """Return the ID of the join that uses a token."""
    return secret_hash[:32]


def latest(state: DeclaredState, host: str) -> Join | None:
    """Return a host's latest join, or None if it ran `init` or joined before joins were recorded."""
    return from_json(Join, read_object(state.marks.get(MARK + host, "")))


def record(txn: Transaction, state: DeclaredState, token: JoinTokenRecord, now_s: float) -> None:
    """Add operations that replace the host's previous join record."""
    if _has_marks(state):
        join = Join(id=id_of(token.secret), begins_s=int(now_s - BACKDATE.total_seconds()))
        forget(txn, state, token.host)
        txn.mutate("Cluster", "marks", "insert", {MARK + token.host: json.dumps(asdict(join))}, uuid=CLUSTER_UUID)


def forget(txn: Transaction, state: DeclaredState, host: str) -> None:
    """Add an operation that deletes a host's join record."""
    if _has_marks(state):
        txn.mutate("Cluster", "marks", "delete", (MARK + host,), uuid=CLUSTER_UUID)


def id_in_certificate(state: DeclaredState, host: str, secret_hash: str) -> str:
    """Return the join ID and time for a certificate obtained with a token, or "" if the join is not recorded."""
    join = latest(state, host)
    return join.in_certificate if join is not None and join.id == id_of(secret_hash) else ""


def id_in_renewal(state: DeclaredState, certificate: str) -> str:
    """Return the join ID for the renewal of a certificate. A certificate without one gets the recorded join's ID."""
    join = latest(state, read_certificate(certificate).host)
    return join_id_of(certificate) or (join.in_certificate if join is not None else "")


def is_superseded(state: DeclaredState, certificate: str) -> bool:
    """Whether a host with the certificate's name has joined since it was issued, which invalidates it.

    A certificate from a later join than the recorded one is valid: this copy of the database may be behind or restored.
    """
    found, (join_id, _, joined_s) = read_certificate(certificate), join_id_of(certificate).partition("-")
    join = latest(state, found.host)
    if join is None or join_id == join.id:
        return False
    # Older versions issue certificates without an ID, also during a rolling upgrade. Then the time of issue decides.
    return (int(joined_s) if joined_s.isdecimal() else found.begins_s or 0) <= join.begins_s


def is_reported(state: DeclaredState, token: JoinTokenRecord) -> bool:
    """Whether a host has joined with this token and has reported a certificate issued since then."""
    join, node = latest(state, token.host), state.nodes.get(token.host)
    if join is None or join.id != id_of(token.secret) or node is None or node.facts.certificate is None:
        return False
    return (node.facts.certificate.begins_s or 0) >= join.begins_s


def _has_marks(state: DeclaredState) -> bool:
    return state.cluster is not None and state.cluster.marks is not None
