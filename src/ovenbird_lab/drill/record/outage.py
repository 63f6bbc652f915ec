"""Computes outages from the packet timestamps of a probe, in the same way for every drill.

An outage is a gap between two delivered packets, by the receiver's timestamps. The normal packet interval is not
subtracted, so a perfect run at a 5 ms interval has gaps of 5 ms and the results are conservative. This module must not
read a clock or a file.
"""

import itertools
from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

NS_PER_MS = 1_000_000
DATAGRAMS = frozenset({"icmp", "udp"})
"""Stream kinds that send without waiting for replies."""
SESSIONS = frozenset({"tcp", "pull"})
"""Stream kinds that use one long-lived TCP connection."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Gap:
    """A period without any delivered packet."""

    start_ns: int
    end_ns: int

    @property
    def ms(self) -> float:
        """Length in milliseconds."""
        return (self.end_ns - self.start_ns) / NS_PER_MS


@dataclass(frozen=True, slots=True, kw_only=True)
class Record:
    """The sent and received packets of one stream, with times in Unix nanoseconds."""

    name: str
    interval_ms: float
    sent: Sequence[tuple[int, int]]
    received: Sequence[tuple[int, int]]
    """Ordered by time."""
    kind: str = "icmp"
    """icmp, udp, tcp (one long-lived connection), pull (one long download), read (API reads), or nb (writes sent to the
    API and observed in NB).
    """
    breaks: Sequence[tuple[int, str]] = ()
    """For tcp and pull: when and why the connection broke and had to be reopened."""

    @classmethod
    def from_json(cls, name: str, data: dict[str, Any]) -> Record:
        """Build a record from the output of `probe.py`."""
        return cls(
            name=name,
            interval_ms=float(data["interval_ms"]),
            sent=[(int(seq), int(at)) for seq, at in data["sent"]],
            received=sorted(((int(seq), int(at)) for seq, at in data["received"]), key=lambda item: item[1]),
            kind=str(data.get("kind", "icmp")),
            breaks=[(int(at), str(why)) for at, why in data.get("breaks", [])],
        )

    @property
    def survived(self) -> bool:
        """Whether the connection of a tcp or pull stream survived the run."""
        return not self.breaks

    def lost(self) -> int:
        """Return the number of requests that never got a reply."""
        return len(self.sent) - len({seq for seq, _ in self.received})

    def delivered_ratio(self, start_ns: int, end_ns: int) -> float:
        """Return the fraction of the requests sent in the window that ever got a reply, or 0 if none were sent."""
        wanted = {seq for seq, at in self.sent if start_ns <= at < end_ns}
        if not wanted:
            return 0.0
        return len(wanted & {seq for seq, _ in self.received}) / len(wanted)


def loss(record: Record, start_ns: int, end_ns: int) -> Gap:
    """Return the longest period of consecutive lost requests in the window. A late reply is not a loss.

    The period runs from the first lost request to the next answered request or the end of the window, and is 0 ms if
    nothing was lost. It includes losses before the window that continue into it.
    """
    answered = {seq for seq, _ in record.received}
    worst, first_ns = Gap(start_ns=start_ns, end_ns=start_ns), 0
    for seq, at_ns in [*record.sent[: bisect_right(record.sent, end_ns, key=_sent_ns)], (None, end_ns)]:
        if seq is not None and seq not in answered:
            first_ns = first_ns or at_ns
        elif first_ns:
            if at_ns > start_ns:
                worst = max(worst, Gap(start_ns=first_ns, end_ns=at_ns), key=lambda gap: gap.ms)
            first_ns = 0
    return worst


def until_last_loss(record: Record, start_ns: int, end_ns: int) -> Gap:
    """Return the period from the start of the window to its last lost request."""
    answered = {seq for seq, _ in record.received}
    lost_ns = (at_ns for seq, at_ns in record.sent if start_ns <= at_ns <= end_ns and seq not in answered)
    return Gap(start_ns=start_ns, end_ns=max(lost_ns, default=start_ns))


def _sent_ns(request: tuple[int, int]) -> int:
    return request[1]


def gaps(record: Record, start_ns: int, end_ns: int) -> list[Gap]:
    """Return all gaps that overlap the window, in order. Time without packets at either end also counts as a gap."""
    return [Gap(start_ns=a, end_ns=b) for a, b in itertools.pairwise(_points(record, start_ns, end_ns))]


def largest(record: Record, start_ns: int, end_ns: int) -> Gap:
    """Return the largest gap that overlaps the window."""
    pairs = itertools.pairwise(_points(record, start_ns, end_ns))
    first, behind = max(pairs, key=lambda pair: pair[1] - pair[0])
    return Gap(start_ns=first, end_ns=behind)


def _points(record: Record, start_ns: int, end_ns: int) -> list[int]:
    arrivals = [at for _seq, at in record.received]
    first, behind = bisect_right(arrivals, start_ns), bisect_right(arrivals, end_ns)
    before = arrivals[first - 1] if first else start_ns
    after = arrivals[behind] if behind < len(arrivals) else end_ns
    return [before, *arrivals[first:behind], after]
