"""Keeps the announcements on one uplink within its budget (docs/reference/physical-network.md). Pure.

A router keeps its MAC address when it moves, so only the switches must learn anything, and any frame tells them. A MAC
address that is due therefore never waits for the budget: it is announced by RARP if none of its IP addresses is sent.

IP addresses wait in three queues. New addresses and their repeats use the extra share, and refreshes have a share of
their own, so no number of refreshes can delay a new address.
"""

import math
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field

from ovenbird.plan.gateway_host.announcing.schedule import OFFSETS_S, Announcement
from ovenbird.plan.gateway_host.budget import Bucket, shares

_SLOTS_S = tuple(offset_s for offset_s in OFFSETS_S if offset_s <= 1)
"""When a new MAC address may send its first frames, however many IP addresses and reasons to announce it has."""
_BURST_S = 0.5


def mac_alone(address: Announcement) -> Announcement:
    """Return the announcement of only the MAC address."""
    return Announcement(address.localnet, address.physnet, address.vlan, address.mac, "")


@dataclass(slots=True)
class _Sender:
    """What one MAC address has sent since this host acquired it."""

    first_s: float = -math.inf
    frames: int = 0

    @property
    def ready_s(self) -> float:
        """When it may send its next frame."""
        return self.first_s + _SLOTS_S[min(self.frames, len(_SLOTS_S) - 1)]

    def note_frame(self, now_s: float) -> None:
        if not self.frames:
            self.first_s = now_s
        self.frames += 1


@dataclass(slots=True)
class _Share:
    """A part of the budget."""

    rate_per_s: float
    bucket: Bucket = field(default_factory=Bucket)

    def ready_s(self, now_s: float) -> float:
        """Return when it has a token again."""
        return now_s + max(0.0, 1 - self.bucket.tokens) / self.rate_per_s


@dataclass(slots=True)
class _Queue:
    """IP addresses that wait for a share, in the order in which they are sent."""

    share: _Share
    waiting: dict[Announcement, None] = field(default_factory=dict)


class Pacer:
    """Decides which of the announcements that are due on one uplink are sent now."""

    def __init__(self, frames_per_s: int) -> None:
        budget = shares(frames_per_s, 0)
        extra = _Share(budget.extra)
        self._new, self._repeats, self._refreshes = _Queue(extra), _Queue(extra), _Queue(_Share(budget.announcements))
        self._queues = self._new, self._repeats, self._refreshes
        self._senders: dict[Announcement, _Sender] = {}
        """Each served address, and each MAC address alone -> the state of its MAC address."""
        self._served: frozenset[Announcement] = frozenset()
        self._due_macs: dict[Announcement, None] = {}
        self._paid_from: dict[Announcement, _Share] = {}
        self._is_hurried = False
        self.next_s = math.inf
        """When the next waiting announcement can be sent."""

    def set_served(self, served: frozenset[Announcement]) -> None:
        """Forget the addresses that have left, and put new ones before all that wait."""
        if served == self._served:
            return
        new = sorted(address for address in served - self._served if address.address)
        self._served, before = served, self._senders
        self._senders = {}
        for address in served:
            mac = mac_alone(address)
            self._senders[address] = self._senders.setdefault(mac, before.get(mac, _Sender()))
        # An address that has just been added is unknown to the neighbors, unlike those of an earlier takeover.
        self._new.waiting = dict.fromkeys((*new, *self._new.waiting))
        for queue in self._queues:
            queue.waiting = {address: None for address in queue.waiting if address in served}
        self._due_macs = {mac: None for mac in self._due_macs if mac in self._senders}

    def hurry(self) -> None:
        """Send the MAC addresses that are due next without waiting for a slot.

        In a planned move, the old gateway attracts the traffic until it is silenced. A wait after that would be a loss.
        """
        self._is_hurried = True

    def charge(self, address: Announcement) -> None:
        """Count an additional frame that goes with an IP address that `take` has just returned."""
        self._paid_from[address].bucket.tokens -= 1

    def take(self, due: Iterable[Announcement], urgent: Collection[Announcement], now_s: float) -> list[Announcement]:
        """Return what to send now. Served addresses that are `due` count as refreshes unless they are `urgent`."""
        for address in due:
            self._due_macs[mac_alone(address)] = None
            if address.address:
                self._enqueue(address, is_urgent=address in urgent)
        self._paid_from = {address: queue.share for queue in self._queues for address in self._take_from(queue, now_s)}
        macs = self._take_macs(now_s)
        self._is_hurried = False
        self.next_s = self._earliest_s(now_s)
        return [*macs, *self._paid_from]

    def _enqueue(self, address: Announcement, *, is_urgent: bool) -> None:
        """Queue an address, which waits in only one queue at a time."""
        if address in self._new.waiting or address in self._repeats.waiting:
            return
        if is_urgent:
            self._refreshes.waiting.pop(address, None)
            self._repeats.waiting[address] = None
        else:
            self._refreshes.waiting[address] = None

    def _may_send(self, address: Announcement, now_s: float) -> bool:
        if self._is_hurried and mac_alone(address) in self._due_macs:
            return True
        return self._senders[address].ready_s <= now_s

    def _take_from(self, queue: _Queue, now_s: float) -> list[Announcement]:
        share = queue.share
        share.bucket.fill(share.rate_per_s, share.rate_per_s * _BURST_S, now_s)
        taken: list[Announcement] = []
        for address in queue.waiting:
            if not self._may_send(address, now_s):
                continue
            if not share.bucket.take():
                break
            self._senders[address].note_frame(now_s)
            self._due_macs.pop(mac_alone(address), None)
            taken.append(address)
        for address in taken:
            del queue.waiting[address]
        return taken

    def _take_macs(self, now_s: float) -> list[Announcement]:
        taken = [mac for mac in self._due_macs if self._may_send(mac, now_s)]
        for mac in taken:
            self._senders[mac].note_frame(now_s)
            del self._due_macs[mac]
        return taken

    def _earliest_s(self, now_s: float) -> float:
        times_s = [self._senders[mac].ready_s for mac in self._due_macs]
        for queue in self._queues:
            if queue.waiting:
                slot_s = min(self._senders[address].ready_s for address in queue.waiting)
                times_s.append(max(slot_s, queue.share.ready_s(now_s)))
        return min(times_s, default=math.inf)
