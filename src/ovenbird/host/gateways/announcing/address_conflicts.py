"""Detects address conflicts by probing the addresses of the routers that are active on this gateway.

Probes are sent directly on the uplink with its own MAC address, so no switch or ARP cache learns a router's address
from them. `plan.gateway_host.announcing.address_conflicts` decides what to send and interprets the replies.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Iterable, Iterator, Mapping

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.gateways.announcing.announcer import Announcer
from ovenbird.host.wire.arp_probe import ArpSocket, Target
from ovenbird.model.cluster import Host
from ovenbird.model.lenient_json import to_json
from ovenbird.model.reports.address_conflicts import AddressesReport, Unchecked
from ovenbird.plan.gateway_host.announcing.address_conflicts import ROUND_S, AddressWatch, Probe

CONFLICT = "address.conflict"
RESOLVED = "address.conflict_resolved"
STUCK_S = 5 * ROUND_S

_log = logging.getLogger(__name__)


class AddressProbing:
    """The address conflict probes of one gateway."""

    def __init__(
        self, host: Host, announcer: Announcer, chassis: Chassis, budget: Callable[[], Mapping[str, float]]
    ) -> None:
        """`budget` returns the frames per second for each physical network."""
        self._uplinks = host.uplinks
        self._link = chassis.bonds.link
        self._announcer = announcer
        self._budget = budget
        self._forwarding = chassis.forwarding
        self._news = chassis.news
        self._watch = AddressWatch()
        self._sockets: dict[str, ArpSocket] = {}
        self._unchecked: dict[str, Unchecked] = {}
        self._last_round_s = time.monotonic()
        self._stuck = Unchecked(why="the probes are not running", since_s=time.time())

    def report(self) -> AddressesReport:
        """Return the results for the host report."""
        if time.monotonic() - self._last_round_s > STUCK_S:
            return AddressesReport(unchecked=dict.fromkeys(self._uplinks, self._stuck))
        return AddressesReport(conflicts=self._watch.conflicts, unchecked=dict(self._unchecked))

    async def run(self) -> None:
        """Probe until cancelled."""
        try:
            while True:
                before = set(self._watch.conflicts)
                self._round(time.monotonic())
                self._last_round_s, self._stuck = time.monotonic(), Unchecked(why=self._stuck.why, since_s=time.time())
                for conflict in before.symmetric_difference(self._watch.conflicts):
                    _log.warning(RESOLVED if conflict in before else CONFLICT, extra=to_json(conflict))
                    self._news.set()
                await asyncio.sleep(ROUND_S)
        finally:
            while self._sockets:
                self._sockets.popitem()[1].close()

    def _round(self, now_s: float) -> None:
        active = {one: owner for one, owner in self._announcer.active.items() if one.physnet in self._uplinks}
        self._watch.watch(active, now_s)
        errors = dict.fromkeys(self._uplinks, self._announcer.unknown_reason)
        replies = [each for physnet in self._uplinks for each in self._read_replies(physnet, errors)]
        decision = self._forwarding.decision
        if decision.has_current_flows and not decision.rules.is_blocked:
            # A second gateway's reply has redirected the switches to it. Announce again to take the traffic back.
            self._announcer.announce_again(self._watch.handle_replies(replies, now_s))
            self._send(self._watch.due(now_s, self._budget()), errors)
        self._unchecked = {
            physnet: Unchecked(why=why, since_s=self._unchecked.get(physnet, Unchecked(since_s=time.time())).since_s)
            for physnet, why in errors.items()
            if why
        }

    def _read_replies(self, physnet: str, errors: dict[str, str]) -> Iterator[tuple[Probe, str]]:
        try:
            if physnet not in self._sockets:
                self._sockets[physnet] = ArpSocket(self._link(physnet), ipv6=True)
            for reply in self._sockets[physnet].replies():
                yield Probe(physnet, reply.responder.vlan, reply.responder.address, reply.requester), reply.mac.hex(":")
        except OSError as error:
            errors[physnet] = self._close_failed(physnet, error)

    def _send(self, probes: Iterable[Probe], errors: dict[str, str]) -> None:
        for probe in probes:
            try:
                if (uplink := self._sockets.get(probe.physnet)) is not None:
                    uplink.send(Target(probe.address, probe.vlan), sender=probe.sender)
            except OSError as error:
                errors[probe.physnet] = self._close_failed(probe.physnet, error)

    def _close_failed(self, physnet: str, error: OSError) -> str:
        if (uplink := self._sockets.pop(physnet, None)) is not None:
            uplink.close()
        return f"{self._uplinks[physnet]}: {error.strerror}"
