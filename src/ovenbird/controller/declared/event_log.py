"""What has happened, and who did it: rows of the table `Event`, of which the latest are kept.

A change that somebody asks for is noted by the transaction that makes it, so that neither is there without the other.
Whoever answers a request says on whose behalf (`asker`). What happens by itself is told by the acting controller
(`controller.reconcile.state_events`, `controller.gateways.history`). Neither takes the other's room.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextvars import ContextVar
from dataclasses import asdict, dataclass

from ovenbird.controller.declared.records import EventRecord
from ovenbird.model.problems import first_few
from ovenbird.ovsdb import Transaction
from ovenbird.plan.declared.change import Change

TABLE = "Event"
CHANGE = "change"
"""Kind of an event that somebody asked for."""
REFUSED = "refused"
"""Kind of an event that somebody asked for, and a safety rule refused."""
MAX_CHANGE_EVENTS = 3000
"""Rows of changes that somebody asked for; each central host has them in memory, with about 1 kB each."""
MAX_OTHER_EVENTS = 2000
"""Rows of what happened by itself."""
MAX_TEXT_LENGTH = 300
_PAST = {"create": "created", "update": "updated", "delete": "deleted"}


@dataclass(frozen=True, slots=True, kw_only=True)
class Requester:
    """Somebody who asks for a change."""

    name: str
    """A user of this host, a person with a token, or a host."""
    address: str = ""
    """From where; "" is this host itself."""
    may_change: bool = True


current_requester: ContextVar[Requester | None] = ContextVar("asker", default=None)
"""On whose behalf this task works."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeSummary:
    """What a change does, in words."""

    text: str
    subject: str = ""
    """What it is about, if that is one thing."""
    revision: int = 0
    """Revision of the declared state that it makes; 0: it declares nothing."""
    kind: str = CHANGE


def summarize(changes: Sequence[Change], revision: int) -> ChangeSummary:
    """Return what changes of declared objects are, in a line."""
    names = {action: [str(each.key) for each in changes if each.action == action] for action in _PAST}
    text = "; ".join(f"{_PAST[action]} {first_few(found)}" for action, found in names.items() if found)
    return ChangeSummary(text=text, subject=str(changes[0].key) if len(changes) == 1 else "", revision=revision)


def record_change(
    txn: Transaction, deed: ChangeSummary, by: Requester, host: str, there: Sequence[EventRecord]
) -> None:
    """Have a transaction note who makes it, through which host. The oldest of what is `there` makes room."""
    event = EventRecord(
        at_ms=int(1000 * time.time()),
        host=host,
        kind=deed.kind,
        subject=deed.subject,
        text=deed.text,
        by=by.name,
        address=by.address,
        revision=deed.revision,
    )
    append(txn, [event], there)


def system_event(kind: str, subject: str, text: str, host: str, at_ms: int) -> EventRecord:
    """Return something that happened by itself, as a host tells of it."""
    return EventRecord(at_ms=at_ms, host=host, kind=kind, subject=subject, text=text, by="", address="", revision=0)


def append(txn: Transaction, events: Sequence[EventRecord], there: Sequence[EventRecord]) -> None:
    """Have a transaction tell of events. The oldest of what is `there` makes room."""
    for event in events:
        text = event.text if len(event.text) <= MAX_TEXT_LENGTH else f"{event.text[: MAX_TEXT_LENGTH - 3]}..."
        txn.insert(TABLE, {**asdict(event), "text": text})
    for are, kept in (("==", MAX_CHANGE_EVENTS), ("!=", MAX_OTHER_EVENTS)):
        new, old = ([each for each in some if (each.kind == CHANGE) == (are == "==")] for some in (events, there))
        too_many = len(old) + len(new) - kept
        if new and old and too_many > 0:
            newest_to_go_ms = sorted(each.at_ms for each in old)[min(too_many, len(old)) - 1]
            txn.delete(TABLE, where=[("at_ms", "<=", newest_to_go_ms), ("kind", are, CHANGE)])
