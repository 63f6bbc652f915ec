"""Stored join tokens: one row per host, with the hash of the token's secret.

A token is bound to the first key that uses it. Until it expires, that key may repeat an interrupted join.
"""

import time
from collections.abc import Iterable
from dataclasses import asdict, replace
from hmac import compare_digest
from typing import Any

from ovenbird.controller.hosts import joins
from ovenbird.controller.store.marks import require_same_operations
from ovenbird.controller.store.records import JoinTokenRecord
from ovenbird.controller.store.state import DeclaredState
from ovenbird.controller.store.writer import Proposal
from ovenbird.model.errors import Refused
from ovenbird.model.problems import first_few
from ovenbird.ovsdb import Transaction
from ovenbird.plan.objects.rows import row_uuid

TABLE = "Invitation"
NOTHING = Proposal(None, None)


def store_token(state: DeclaredState, token: JoinTokenRecord) -> Proposal[None]:
    """Propose to store a join token for a host. This revokes the host's previous token."""
    txn = Transaction(f"created a join token for {token.host}")
    _put(txn, state, token)
    return Proposal(None, txn, lambda: state.join_tokens.get(token.host) == token, rows=1)


def valid(state: DeclaredState, host: str, secret_hash: str, key: str) -> JoinTokenRecord:
    """Return a host's join token. Raises Refused if this key may not use it."""
    found, join = state.join_tokens.get(host), joins.latest(state, host)
    hint = f"run `ovenbird host add {host}` on a central host to get a new token"
    if found is None or not compare_digest(found.secret, secret_hash):
        if join is not None and join.id == joins.id_of(secret_hash):
            raise Refused(f"{host} has already joined with this token", code="token_used", subject=host, hint=hint)
        raise Refused(
            f"the join token of {host} is unknown to this cluster", code="token_unknown", subject=host, hint=hint
        )
    if found.key not in ("", key):
        raise Refused(
            f"another host has already joined as {host} with this token", code="token_used", subject=host, hint=hint
        )
    if found.expires_s < time.time():
        raise Refused(f"the join token of {host} has expired", code="token_expired", subject=host, hint=hint)
    return found


def use(state: DeclaredState, token: JoinTokenRecord, key: str) -> Proposal[None]:
    """Propose to bind a token returned by `valid` to the key of a witness."""
    if token.key == key:
        return NOTHING
    used, txn = replace(token, key=key), Transaction(f"{token.host} used its join token")
    _put(txn, state, used)
    return Proposal(None, txn, lambda: state.join_tokens.get(used.host) == used, rows=1)


def use_to_join(
    state: DeclaredState, token: JoinTokenRecord, key: str, change: Proposal[Any] = NOTHING
) -> Proposal[Any]:
    """Propose to bind a token returned by `valid` to the key of a host, and to record the join.

    `change`, the host's declaration, is part of the same transaction, so a host that is refused keeps its token.
    """
    if not change.is_final or (token.key == key and change.txn is None):
        return change
    used = replace(token, key=key)
    if (txn := change.txn) is None:
        txn = Transaction(f"{used.host} used its join token")
        require_same_operations(txn, state)
    _put(txn, state, used)
    joins.record(txn, state, used, time.time())
    return replace(change, txn=txn, is_applied=lambda: change.is_applied() and state.join_tokens.get(used.host) == used)


def delete(state: DeclaredState, tokens: Iterable[JoinTokenRecord]) -> Proposal[None]:
    """Propose to delete join tokens, except those that have been replaced meanwhile."""
    done = list(tokens)
    if not done:
        return NOTHING
    txn = Transaction(f"deleted the join tokens of {first_few([each.host for each in done])}")
    for each in done:
        txn.delete(TABLE, where=[("host", "==", each.host), ("secret", "==", each.secret)])
    return Proposal(None, txn, lambda: all(state.join_tokens.get(each.host) != each for each in done), rows=len(done))


def finished(state: DeclaredState) -> list[JoinTokenRecord]:
    """Return the tokens whose hosts have reported the certificate that they obtained with them."""
    return [each for each in state.join_tokens.values() if joins.is_reported(state, each)]


def _put(txn: Transaction, state: DeclaredState, token: JoinTokenRecord) -> None:
    """Add operations that replace a host's row, and that fail if the row has changed meanwhile."""
    uuid, before = row_uuid(TABLE, token.host), state.join_tokens.get(token.host)
    if before is None:
        txn.wait(TABLE, where=[("_uuid", "==", uuid)])
        txn.insert(TABLE, asdict(token), uuid=uuid)
    else:
        txn.wait_exists(TABLE, uuid=uuid, where=[("secret", "==", before.secret), ("key", "==", before.key)])
        txn.update(TABLE, asdict(token), uuid=uuid)
