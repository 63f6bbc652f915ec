"""Join tokens as the cluster stores them: a row for each host, with the hash of the token's secret.

An invitation belongs to the first key that uses it. Until it expires, that key may repeat an interrupted join.
"""

from __future__ import annotations

import time
from collections.abc import Iterable
from dataclasses import asdict, replace
from hmac import compare_digest
from typing import Any

from ovenbird.controller.declared import joins
from ovenbird.controller.declared.records import JoinTokenRecord
from ovenbird.controller.declared.state import DeclaredState
from ovenbird.controller.declared.writer import Proposal
from ovenbird.model.errors import Refused
from ovenbird.model.problems import first_few
from ovenbird.ovsdb import Transaction
from ovenbird.plan.declared.rows import row_uuid

TABLE = "Invitation"
NOTHING = Proposal(None, None)


def store_token(state: DeclaredState, invitation: JoinTokenRecord) -> Proposal[None]:
    """Propose to invite a host; this revokes its earlier invitation."""
    txn = Transaction(f"invited {invitation.host}")
    _put(txn, state, invitation)
    return Proposal(None, txn, lambda: state.join_tokens.get(invitation.host) == invitation, rows=1)


def valid(state: DeclaredState, host: str, secret_hash: str, key: str) -> JoinTokenRecord:
    """Return the invitation of a host. Raises Refused if this key may not use it."""
    found, join = state.join_tokens.get(host), joins.latest(state, host)
    hint = f"`ovenbird host add {host}` on a central host prints a new one"
    if found is None or not compare_digest(found.secret, secret_hash):
        if join is not None and join.id == joins.id_of(secret_hash):
            raise Refused(f"{host} has already joined with this token", code="token_used", subject=host, hint=hint)
        raise Refused(f"this cluster does not know the token of {host}", code="token_unknown", subject=host, hint=hint)
    if found.key not in ("", key):
        raise Refused(f"another host has joined as {host} with this token", code="token_used", subject=host, hint=hint)
    if found.expires_s < time.time():
        raise Refused(f"the token of {host} has expired", code="token_expired", subject=host, hint=hint)
    return found


def use(state: DeclaredState, invitation: JoinTokenRecord, key: str) -> Proposal[None]:
    """Propose to reserve a `valid` invitation for the key of a witness."""
    if invitation.key == key:
        return NOTHING
    used, txn = replace(invitation, key=key), Transaction(f"{invitation.host} used its token")
    _put(txn, state, used)
    return Proposal(None, txn, lambda: state.join_tokens.get(used.host) == used, rows=1)


def use_to_join(
    state: DeclaredState, invitation: JoinTokenRecord, key: str, change: Proposal[Any] = NOTHING
) -> Proposal[Any]:
    """Propose to reserve a `valid` invitation for the key of a host, and to record the join.

    `change` of the host's declaration goes into the same transaction, so a host that is refused keeps its token.
    """
    if not change.is_final or (invitation.key == key and change.txn is None):
        return change
    used = replace(invitation, key=key)
    txn = change.txn if change.txn is not None else Transaction(f"{used.host} used its token")
    _put(txn, state, used)
    joins.record(txn, state, used, time.time())
    return replace(change, txn=txn, is_applied=lambda: change.is_applied() and state.join_tokens.get(used.host) == used)


def delete(state: DeclaredState, invitations: Iterable[JoinTokenRecord]) -> Proposal[None]:
    """Propose to delete invitations, except those that have been replaced meanwhile."""
    done = list(invitations)
    if not done:
        return NOTHING
    txn = Transaction(f"deleted the join tokens of {first_few([each.host for each in done])}")
    for each in done:
        txn.delete(TABLE, where=[("host", "==", each.host), ("secret", "==", each.secret)])
    return Proposal(None, txn, lambda: all(state.join_tokens.get(each.host) != each for each in done), rows=len(done))


def finished(state: DeclaredState) -> list[JoinTokenRecord]:
    """Return the invitations whose hosts have reported the certificate that they got for them."""
    return [each for each in state.join_tokens.values() if joins.is_reported(state, each)]


def _put(txn: Transaction, state: DeclaredState, invitation: JoinTokenRecord) -> None:
    """Have a transaction replace a host's row, and fail if that has changed meanwhile."""
    uuid, before = row_uuid(TABLE, invitation.host), state.join_tokens.get(invitation.host)
    if before is None:
        txn.wait(TABLE, where=[("_uuid", "==", uuid)])
        txn.insert(TABLE, asdict(invitation), uuid=uuid)
    else:
        txn.wait_exists(TABLE, uuid=uuid, where=[("secret", "==", before.secret), ("key", "==", before.key)])
        txn.update(TABLE, asdict(invitation), uuid=uuid)
