"""The latest join of each host, in `Cluster.marks`: it distinguishes a host from earlier ones of the same name.

The certificate issued at a join has the join's id, and each renewal copies it. So only the holder of the key that
joined, or of a key that descends from it, can renew. Nothing is written at a renewal, which can thus fail at any point.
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
"""Followed by the host's name; the value is a `Join` as JSON."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Join:
    """The first use of a host's token."""

    id: str
    begins_s: int
    """Unix seconds from which a certificate issued at that moment is valid."""

    @property
    def in_certificate(self) -> str:
        """How a certificate names this join."""
        return f"{self.id}-{self.begins_s}"


def id_of(secret_hash: str) -> str:
    """Return the id of the join that uses a token."""
    return secret_hash[:32]


def latest(state: DeclaredState, host: str) -> Join | None:
    """Return a host's latest join; None if it ran `init`, or joined before joins were recorded."""
    return from_json(Join, read_object(state.marks.get(MARK + host, "")))


def record(txn: Transaction, state: DeclaredState, invitation: JoinTokenRecord, now_s: float) -> None:
    """Have a transaction record a join in place of the host's previous one."""
    if _has_marks(state):
        join = Join(id=id_of(invitation.secret), begins_s=int(now_s - BACKDATE.total_seconds()))
        forget(txn, state, invitation.host)
        txn.mutate("Cluster", "marks", "insert", {MARK + invitation.host: json.dumps(asdict(join))}, uuid=CLUSTER_UUID)


def forget(txn: Transaction, state: DeclaredState, host: str) -> None:
    """Have a transaction delete the record of a host's join."""
    if _has_marks(state):
        txn.mutate("Cluster", "marks", "delete", (MARK + host,), uuid=CLUSTER_UUID)


def id_in_certificate(state: DeclaredState, host: str, secret_hash: str) -> str:
    """Return the join id for the certificate that a token obtains, with the join's time; "" if it is not recorded."""
    join = latest(state, host)
    return join.in_certificate if join is not None and join.id == id_of(secret_hash) else ""


def id_in_renewal(state: DeclaredState, certificate: str) -> str:
    """Return the join id for the successor of a certificate. One without an id gets that of the recorded join."""
    join = latest(state, read_certificate(certificate).host)
    return join_id_of(certificate) or (join.in_certificate if join is not None else "")


def is_superseded(state: DeclaredState, certificate: str) -> bool:
    """Whether the name in a certificate has joined again since, so that it is now another host's.

    A certificate of a later join than the recorded one is not: this copy of the database may be behind, or restored.
    """
    found, (join_id, _, joined_s) = read_certificate(certificate), join_id_of(certificate).partition("-")
    join = latest(state, found.host)
    if join is None or join_id == join.id:
        return False
    # Older versions issue certificates without an id, also during a rolling upgrade: then the time of issue decides.
    return (int(joined_s) if joined_s.isdecimal() else found.begins_s or 0) <= join.begins_s


def is_reported(state: DeclaredState, invitation: JoinTokenRecord) -> bool:
    """Whether a host has joined with this invitation, and has reported a certificate issued since."""
    join, node = latest(state, invitation.host), state.nodes.get(invitation.host)
    if join is None or join.id != id_of(invitation.secret) or node is None or node.facts.certificate is None:
        return False
    return (node.facts.certificate.begins_s or 0) >= join.begins_s


def _has_marks(state: DeclaredState) -> bool:
    return state.cluster is not None and state.cluster.marks is not None
