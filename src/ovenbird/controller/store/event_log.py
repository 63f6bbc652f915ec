"""The event log: the most recent events and their requesters, stored in the `Event` table.

A requested change is logged in the transaction that makes it, so the change and its event always exist together. The
request handler sets `current_requester`. The active controller logs system events (`controller.reconcile.state_events`,
`controller.gateways.history`). The two classes of events have separate retention limits.
"""

import time
from collections.abc import Sequence
from contextvars import ContextVar
from dataclasses import asdict, dataclass, replace

from ovenbird.controller.store.history import Previous
from ovenbird.controller.store.records import EventRecord
from ovenbird.model.problems import first_few
from ovenbird.ovsdb import Transaction
from ovenbird.plan.objects.change import Change

TABLE = "Event"
CHANGE = "change"
"""Event kind of a requested change."""
REFUSED = "refused"
"""Event kind of a request that a safety rule refused."""
MAX_CHANGE_EVENTS = 3000
"""Number of requested changes retained. Every central host keeps them in memory, at about 1 kB each."""
MAX_OTHER_EVENTS = 2000
"""Number of other events retained."""
MAX_TEXT_LENGTH = 300
_PAST = {"create": "created", "update": "updated", "delete": "deleted"}


@dataclass(frozen=True, slots=True, kw_only=True)
class Requester:
    """The originator of a change."""

    name: str
    """A local user, a user with a login token, or a host."""
    address: str = ""
    """Source address, or "" for a local request."""
    may_change: bool = True
    sets: frozenset[str] = frozenset()
    """The sets to which a user is limited, if any."""


current_requester: ContextVar[Requester | None] = ContextVar("asker", default=None)
"""The requester on whose behalf the current task runs."""


def is_administrator() -> bool:
    """Return whether the current requester may change hosts, and therefore see passwords."""
    by = current_requester.get()
    return by is None or (by.may_change and not by.sets)


def requester_sets() -> frozenset[str]:
    """Return the sets to which the current requester is limited, if any."""
    by = current_requester.get()
    return by.sets if by is not None else frozenset()


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeSummary:
    """Describes a change for the event log and the history."""

    text: str
    subject: str = ""
    """The affected object, if there is exactly one."""
    revision: int = 0
    """The revision of the desired state that the change creates, or 0 if it does not change the desired state."""
    kind: str = CHANGE
    previous: Previous | None = None
    """What the change replaces. A revision without it ends the history: no rollback can pass it."""


def summarize(
    changes: Sequence[Change], revision: int, *, attached: Sequence[str] = (), cause: str = ""
) -> ChangeSummary:
    """Summarize changes of declared objects in one line."""
    names = {past: [str(each.key) for each in changes if each.action == action] for action, past in _PAST.items()}
    names["attached"] = [f"Port/{port}" for port in attached]
    text = "; ".join(f"{past} {first_few(found)}" for past, found in names.items() if found)
    return ChangeSummary(
        text=f"{cause}: {text}" if cause else text,
        subject=str(changes[0].key) if len(changes) == 1 else "",
        revision=revision if changes else 0,
    )


def record_change(
    txn: Transaction, summary: ChangeSummary, by: Requester, host: str, there: Sequence[EventRecord]
) -> None:
    """Add an event for a change, its requester and the host that handled it. `there` holds the existing events."""
    event = EventRecord(
        at_ms=int(1000 * time.time()),
        host=host,
        kind=summary.kind,
        subject=summary.subject,
        text=summary.text,
        by=by.name,
        address=by.address,
        revision=summary.revision,
    )
    numbers = [each.number for each in there if each.number is not None]
    append(txn, [replace(event, number=max(numbers) + 1) if numbers and event.kind == CHANGE else event], there)


def system_event(kind: str, subject: str, text: str, host: str, at_ms: int) -> EventRecord:
    """Return the record of a system event, as reported by `host`."""
    return EventRecord(at_ms=at_ms, host=host, kind=kind, subject=subject, text=text, by="", address="", revision=0)


def append(txn: Transaction, events: Sequence[EventRecord], there: Sequence[EventRecord]) -> None:
    """Add events to a transaction, and delete the oldest existing events (`there`) beyond the retention limits."""
    for event in events:
        text = event.text if len(event.text) <= MAX_TEXT_LENGTH else f"{event.text[: MAX_TEXT_LENGTH - 3]}..."
        txn.insert(
            TABLE, {name: value for name, value in asdict(replace(event, text=text)).items() if value is not None}
        )
    for are, kept in (("==", MAX_CHANGE_EVENTS), ("!=", MAX_OTHER_EVENTS)):
        new, old = ([each for each in some if (each.kind == CHANGE) == (are == "==")] for some in (events, there))
        too_many = len(old) + len(new) - kept
        if new and old and too_many > 0:
            last = sorted(old, key=lambda each: (each.number or 0, each.at_ms))[min(too_many, len(old)) - 1]
            numbered = [] if last.number is None else [("number", "<=", last.number)]
            timed = [] if last.number else [("at_ms", "<=", last.at_ms)]
            txn.delete(TABLE, where=[*numbered, *timed, ("kind", are, CHANGE)])
