"""Decides when a gateway verifies the MAC bindings on one uplink, and which of them are stale (ADR 0059). Pure.

OVN keeps a binding until its neighbor sends another MAC address, so it misses a machine that was replaced silently.
The gateway therefore asks each neighbor at its known MAC address. It broadcasts only if that stays silent, so a second
machine that still answers for the address never displaces the first. Times are monotonic.
"""

from collections.abc import Collection
from dataclasses import dataclass

from ovenbird.plan.gateway_host.budget import Bucket

INTERVAL_S = 10.0
"""Between the checks of one neighbor, if the budget allows it."""
REPLY_S = 1.0
UNICAST_REQUESTS = 3
"""As in Linux (`ucast_solicit` in arp(7))."""
GONE_S = 300.0
"""Far longer than a machine that still forwards can ignore ARP."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Neighbor:
    """An IP address with one MAC address. The bindings of all routers that have this pair are verified together."""

    vlan: int
    address: str
    mac: str


@dataclass(frozen=True, slots=True)
class Request:
    """An ARP request or neighbor solicitation to send."""

    neighbor: Neighbor
    is_broadcast: bool


@dataclass(slots=True, eq=False)
class _Check:
    due_s: float
    unanswered: int = 0
    first_request_s: float = 0.0
    last_request_s: float = 0.0
    has_answered: bool = False
    successor: str = ""
    """The MAC address that has answered a broadcast in its place."""

    @property
    def is_silent(self) -> bool:
        return self.unanswered > UNICAST_REQUESTS


class NeighborChecks:
    """The neighbors on one uplink."""

    def __init__(self) -> None:
        self._checks: dict[Neighbor, _Check] = {}
        self._budget = Bucket()

    def set_neighbors(
        self, neighbors: Collection[Neighbor], now_s: float, *, doubted: Collection[Neighbor] = ()
    ) -> None:
        """Set the neighbors to verify. Known ones keep their state.

        A new one that is `doubted` waits only until an announcement has reached all routers. A reply from the former
        MAC address would undo that announcement.
        """
        self._checks = {
            one: self._checks.get(one) or _Check(now_s + (REPLY_S if one in doubted else INTERVAL_S))
            for one in neighbors
        }

    def note_replies(self, replies: Collection[Neighbor], now_s: float) -> None:
        """Take the senders of the replies that have arrived."""
        responders = {(reply.vlan, reply.address): reply.mac for reply in replies}
        for neighbor, check in self._checks.items() if replies else ():
            if neighbor in replies:
                self._checks[neighbor] = _Check(now_s + INTERVAL_S, has_answered=True)
            elif check.is_silent:
                check.successor = responders.get((neighbor.vlan, neighbor.address), check.successor)

    def due(self, frames_per_s: float, now_s: float) -> list[Request]:
        """Return the requests to send now, and record them as sent."""
        self._budget.fill(frames_per_s, 1, now_s)
        waiting = [(neighbor, check) for neighbor, check in self._checks.items() if check.due_s <= now_s]
        # A check that has begun goes first. Otherwise each of its requests would wait for all other neighbors.
        waiting.sort(key=lambda pair: (not 0 < pair[1].unanswered <= UNICAST_REQUESTS, pair[1].due_s))
        requests = []
        for neighbor, check in waiting:
            if not self._budget.take():
                break
            if not check.unanswered:
                check.first_request_s = now_s
            check.unanswered += 1
            check.last_request_s = now_s
            check.due_s = now_s + (INTERVAL_S if check.is_silent else REPLY_S)
            requests.append(Request(neighbor, is_broadcast=check.is_silent))
        return requests

    def awaits_replies(self, now_s: float) -> bool:
        """Return whether a request may still be answered."""
        return any(check.unanswered and now_s - check.last_request_s < 2 * REPLY_S for check in self._checks.values())

    def replaced(self) -> dict[Neighbor, str]:
        """Return the neighbors whose address another machine has taken over, each with the new MAC address."""
        return {neighbor: check.successor for neighbor, check in self._checks.items() if check.successor}

    def gone(self, now_s: float) -> dict[Neighbor, bool]:
        """Return the neighbors for which nothing answers any more, each with whether it has ever answered here."""
        return {
            neighbor: check.has_answered
            for neighbor, check in self._checks.items()
            if check.is_silent and not check.successor
            if check.last_request_s - check.first_request_s >= GONE_S and now_s - check.last_request_s >= REPLY_S
        }
