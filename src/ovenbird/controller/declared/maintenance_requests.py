"""What an operator wants of one central host's databases, as a mark in the row `Cluster`, and how far its agent is.

There is one order at a time for the whole cluster: two hosts that restart at once could cost a quorum. An order that
nobody has gone on with until its time is void, so that a host that was off does not carry it out a day later.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from typing import Any

from ovenbird.controller.declared.records import CLUSTER_UUID
from ovenbird.controller.declared.state import DeclaredState
from ovenbird.controller.declared.writer import Proposal
from ovenbird.model.errors import Refused
from ovenbird.ovsdb import Transaction

MARK = ":order"
"""No host has such a name: the other marks are by host."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MaintenanceRequest:
    """Work on the databases of one host."""

    id: str
    host: str
    restarts: bool
    """Whether the daemons are started anew; else only the leadership goes to others."""
    databases: tuple[str, ...]
    until_s: int
    """Unix seconds at which it is void."""
    done: tuple[Mapping[str, Any], ...] = ()
    """What was done, in its order."""
    error: Mapping[str, Any] | None = None
    is_over: bool = False


def latest_request(state: DeclaredState) -> MaintenanceRequest | None:
    """Return the latest order; None where there is none that this version understands."""
    marks = state.cluster.marks if state.cluster is not None else None
    try:
        told = json.loads((marks or {}).get(MARK, "null"))
        return MaintenanceRequest(**{**told, "databases": tuple(told["databases"]), "done": tuple(told["done"])})
    except (ValueError, TypeError, KeyError):
        return None


def propose_request(state: DeclaredState, order: MaintenanceRequest, now_s: float) -> Proposal[None]:
    """Propose an order. Raises Refused while another one is carried out."""
    there = latest_request(state)
    if state.cluster is None or state.cluster.marks is None:
        raise Refused(
            "this cluster's Ovenbird database is of an older version, and has no place for orders",
            code="older_database",
            subject=order.host,
            hint=f"`systemctl reboot` on {order.host} has others lead first, too",
        )
    if there is not None and there.id != order.id and not there.is_over and there.until_s > now_s:
        raise Refused(
            f"the databases of {there.host} are being worked on",
            code="busy",
            subject=there.host,
            hint="one host at a time: try again in a moment",
        )
    verb = "restarted" if order.restarts else "had others lead"
    return _put(state, order, f"{verb} {', '.join(order.databases)} of {order.host}")


def propose_progress(state: DeclaredState, order: MaintenanceRequest) -> Proposal[None]:
    """Propose to note how far an order is, unless another one has taken its place."""
    there = latest_request(state)
    return _put(state, order, "") if there is not None and there.id == order.id else Proposal(None, None)


def _put(state: DeclaredState, order: MaintenanceRequest, comment: str) -> Proposal[None]:
    comment = comment or f"databases of {order.host}: order {order.id}"
    return put_mark(state, MARK, json.dumps(asdict(order)), comment)


def put_mark(state: DeclaredState, mark: str, text: str, comment: str) -> Proposal[None]:
    """Propose a mark in the place of the one that is known; if that has changed, it is proposed anew."""

    def there() -> str | None:
        return (state.cluster.marks or {}).get(mark) if state.cluster is not None else None

    before = there()
    if before == text:
        return Proposal(None, None)
    txn = Transaction(comment)
    if before is not None:
        txn.wait_exists("Cluster", uuid=CLUSTER_UUID, where=[("marks", "includes", {mark: before})])
        txn.mutate("Cluster", "marks", "delete", (mark,), uuid=CLUSTER_UUID)
    txn.mutate("Cluster", "marks", "insert", {mark: text}, uuid=CLUSTER_UUID)
    # Inserting leaves a key alone that somebody else has put there meanwhile.
    txn.wait_exists("Cluster", uuid=CLUSTER_UUID, where=[("marks", "includes", {mark: text})])
    return Proposal(None, txn, lambda: there() == text)


def drop_mark(state: DeclaredState, mark: str, comment: str) -> Proposal[None]:
    """Propose that a mark goes, whatever it says by now."""

    def is_gone() -> bool:
        return state.cluster is None or mark not in (state.cluster.marks or {})

    if is_gone():
        return Proposal(None, None)
    txn = Transaction(comment)
    txn.mutate("Cluster", "marks", "delete", (mark,), uuid=CLUSTER_UUID)
    return Proposal(None, txn, is_gone)
