"""The lineage of a copy of a database: in which term each of its committed changes was made (ADR 0040). Pure.

A lineage has one span per term, so it stays small however large the database is. It says nothing about entries that
are missing or not committed, so a member that lags, or an old report, can never look different.
"""

import re
from collections.abc import Iterator
from enum import Enum
from typing import NamedTuple

MAX_SPANS = 50
"""Bounds the host report. A member that has missed more elections cannot be compared."""
EID_DIGITS = 8
MIN_VOTERS = 3
"""In a smaller cluster, every member has every committed entry, so one that has forgotten some cannot be elected."""
_SPAN = re.compile(r"(\d{1,20}):(\d{1,20})-(\d{1,20}):([0-9a-f]*)", re.ASCII)


class Span(NamedTuple):
    """Consecutive committed entries of one term. The term may have had others before and after them."""

    term: int
    first: int
    last: int
    eid: str = ""
    """Prefix of the term's random ID, if known. A host that forgets can use a term's number twice.

    With Raft, it is the ID of the term's first transaction.
    """


Lineage = tuple[Span, ...]
"""Ordered by term."""


def lineage_text(lineage: Lineage) -> str:
    """Return a lineage in its stored and reported form."""
    return " ".join(f"{span.term}:{span.first}-{span.last}:{span.eid}" for span in lineage)


def read_lineage(text: str | None) -> Lineage:
    """Parse a lineage, and skip what is not a span."""
    found = filter(None, map(_SPAN.fullmatch, (text or "").split()[-MAX_SPANS:]))
    return tuple(Span(int(one[1]), int(one[2]), int(one[3]), one[4]) for one in found)


def last_index(lineage: Lineage) -> int:
    """Return the index of the last committed entry, or 0."""
    return lineage[-1].last if lineage else 0


def leaderships(lineage: Lineage) -> frozenset[tuple[int, str]]:
    """Return the part of a lineage that only an election changes."""
    return frozenset((span.term, span.eid) for span in lineage)


def merged(earlier: Lineage, later: Lineage) -> Lineage:
    """Combine two lineages of one member, so that compaction does not erase what is known."""
    spans = {span.term: span for span in earlier}
    for span in later:
        known = spans.get(span.term, span)
        first, last = min(known.first, span.first), max(known.last, span.last)
        spans[span.term] = Span(span.term, first, last, known.eid or span.eid)
    return tuple(sorted(spans.values()))[-MAX_SPANS:]


def before(lineage: Lineage, index: int) -> Lineage:
    """Return the part of a lineage that precedes an entry."""
    return tuple(span._replace(last=min(span.last, index - 1)) for span in lineage if span.first < index)


def first_difference(one: Lineage, other: Lineage) -> int:
    """Return the lowest index at which two members are known to have committed different entries, or 0."""
    return min((index for span in one for rival in other for index in _conflict(span, rival)), default=0)


def _conflict(one: Span, other: Span) -> Iterator[int]:
    older, newer = sorted((one, other))
    if older.term == newer.term:
        if older.eid and newer.eid and older.eid != newer.eid:
            yield older.first
    elif older.last >= newer.first:  # terms never decrease along one log
        yield newer.first


class Order(Enum):
    """How one copy relates to another."""

    EQUAL = "equal"
    BEHIND = "behind"
    AHEAD = "ahead"
    DIVERGED = "diverged"


def compare(one: Lineage, other: Lineage) -> Order:
    """Return how the first of two copies relates to the second."""
    if first_difference(one, other):
        return Order.DIVERGED
    difference = last_index(one) - last_index(other)
    return Order.AHEAD if difference > 0 else Order.BEHIND if difference else Order.EQUAL


def is_newer(one: Lineage, other: Lineage) -> bool:
    """Whether a copy is preferred to another. Of two that have diverged, the later term wins, as in an election."""
    order = compare(one, other)
    if order is Order.DIVERGED:
        return (one[-1].term, one[-1].last) > (other[-1].term, other[-1].last)
    return order is Order.AHEAD


def is_comparable(own: Lineage, leader: Lineage, term: int) -> bool:
    """Whether the leader's lineage is recent enough to show any difference that can arise in its `term`."""
    theirs = next((span for span in leader if span.term == term), None)
    return theirs is not None and (bool(theirs.eid) or not any(span.term == term and span.eid for span in own))
