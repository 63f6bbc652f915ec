"""Confirms that the upstream router has learned the addresses that this gateway serves.

With each announcement (`host/gateways/announcing/announcer.py`), an ARP request is sent from the router's address to
its next hop, until one is answered. The reply is read on the uplink before Open vSwitch sees it, because its arrival at
this host is the proof. Open vSwitch still forwards it to OVN as a normal ARP reply. The uplink is monitored only while
a reply is expected. Requests are sent only from addresses that this host currently serves.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Collection, Iterable, Sequence

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.switch.database import bfd_interfaces
from ovenbird.host.wire.arp_probe import ArpSocket
from ovenbird.host.wire.icmpv6 import next_hop_request
from ovenbird.model.cluster import Host
from ovenbird.model.lenient_json import to_json
from ovenbird.model.reports.facts import AnnouncementsReport, ClaimReport
from ovenbird.ovsdb import Replica
from ovenbird.plan.gateway_host.announcing.confirmation import Claims, Upstream
from ovenbird.plan.gateway_host.announcing.schedule import RECENT_S, Announcement

CONFIRMED = "outside.learnt"
NOT_CONFIRMED = "outside.not_learnt"
LISTEN_FAILED = "outside.uplink_not_heard"
POLL_S = 1.0

_log = logging.getLogger(__name__)


class NextHopConfirmation:
    """Tracks which of this host's addresses the upstream router has confirmed."""

    def __init__(
        self, host: Host, chassis: Chassis, upstreams: Callable[[], Sequence[Upstream]], gateways: Collection[str]
    ) -> None:
        """`upstreams` returns the current next hops. `gateways` names all gateways of the cluster."""
        self.peers_changed = asyncio.Event()
        """Set when another gateway fails or recovers. The waiter clears it."""
        self._gateways = frozenset(gateways)
        self._uplinks = host.uplinks
        self._chassis = chassis
        self._upstreams = upstreams
        self._claims = Claims()
        self._sockets: dict[str, ArpSocket] = {}
        self._up: set[str] = set()
        self._lost_s: dict[str, float] = {}
        """Peer -> when its BFD session went down (monotonic)."""

    @property
    def unconfirmed(self) -> frozenset[str]:
        """The MAC addresses served here that the upstream router has not confirmed yet."""
        return self._claims.unconfirmed

    def report(self) -> AnnouncementsReport:
        """Return the state for the host report."""
        return self._claims.report(time.monotonic())

    async def run(self) -> None:
        """Watch until cancelled."""
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._watch_sessions())
                group.create_task(self._poll())
        finally:
            self._listen_only_on(())

    def set_served(self, served: frozenset[Announcement]) -> None:
        """Update the addresses that this host serves."""
        if self._claims.set_served(served, self._lost_s, time.monotonic(), int(1000 * time.time())):
            self._chassis.news.set()

    def reconfirm(self, moved: Collection[str]) -> None:
        """Confirm recently acquired addresses again, because the previous gateway has only now released them."""
        self._claims.reconfirm(time.monotonic(), RECENT_S, moved)

    def is_urgent(self, one: Announcement, now_s: float) -> bool:
        """Return whether an address' request goes out regardless of the budget."""
        return self._claims.is_urgent(one.mac, now_s)

    def arp_requests(self, announced: Iterable[Announcement], now_s: float) -> list[tuple[Announcement, bytes]]:
        """Return the ARP requests to send after these announcements. `now_s` identifies the round (monotonic)."""
        upstreams, requests = self._upstreams(), []
        for one in announced:
            upstream = self._claims.next_hop_to_probe(one, upstreams, now_s)
            if upstream is not None and self._listen_for(upstream):
                self._claims.note_request(one, upstream, now_s)
                requests.append((one, next_hop_request(one, upstream.address, upstream.mac)))
        return requests

    async def _poll(self) -> None:
        while True:
            now_s = time.monotonic()
            if self._claims.expire(self._upstreams(), now_s):
                _log.info(NOT_CONFIRMED, extra={"macs": sorted(self.unconfirmed)})
                self._chassis.news.set()
            self._listen_only_on(self._claims.awaited_physnets(now_s))
            await asyncio.sleep(POLL_S)

    # The uplinks.

    def _listen_for(self, upstream: Upstream) -> bool:
        """Listen for this next hop's replies on its uplink; return False if that is not possible."""
        physnet = upstream.physnet
        try:
            if physnet in self._sockets:
                self._sockets[physnet].add_source(upstream.address)
                return True
            listener = ArpSocket(self._chassis.bonds.link(physnet), of=[upstream.address])
        except OSError as error:
            _log.info(LISTEN_FAILED, extra={"uplink": self._uplinks[physnet], "error": error.strerror})
            return False
        self._sockets[physnet] = listener
        for descriptor in listener.filenos():
            asyncio.get_running_loop().add_reader(descriptor, self._read_replies, physnet)
        return True

    def _listen_only_on(self, physnets: Iterable[str]) -> None:
        for physnet in self._sockets.keys() - set(physnets):
            listener = self._sockets.pop(physnet)
            for descriptor in listener.filenos():
                asyncio.get_running_loop().remove_reader(descriptor)
            listener.close()

    def _read_replies(self, physnet: str) -> None:
        now_s = time.monotonic()
        try:
            replies = self._sockets[physnet].replies()
        except OSError as error:  # the uplink was removed or set down
            _log.info(LISTEN_FAILED, extra={"uplink": self._uplinks[physnet], "error": error.strerror})
            self._listen_only_on(self._sockets.keys() - {physnet})
            return
        for reply in replies:
            mac = reply.destination.hex(":")
            is_urgent, source = self._claims.is_urgent(mac, now_s), reply.responder
            is_expected = self._claims.handle_reply(mac, source.address, source.vlan, now_s - reply.ago_s)
            if is_expected and (is_urgent or not self.unconfirmed):  # paced replies share a report
                claim = self._claims.report(now_s).claims.get(mac, ClaimReport())
                _log.info(CONFIRMED, extra={"mac": mac, **to_json(claim)})
                self._chassis.news.set()

    # BFD sessions.

    async def _watch_sessions(self) -> None:
        while True:
            if (replica := self._chassis.replica) is not None:
                async for _ in replica.changes():
                    self._note_sessions(replica)
            await asyncio.sleep(POLL_S)

    def _note_sessions(self, replica: Replica) -> None:
        sessions = bfd_interfaces(replica)
        up = {self._chassis.host_of(peer) for peer, row in sessions if row["bfd_status"].get("state") == "up"}
        if self._gateways & (self._up ^ up):
            self.peers_changed.set()
        for peer in self._up - up:
            self._lost_s[peer] = time.monotonic()
        for peer in up:
            self._lost_s.pop(peer, None)
        self._up = up
