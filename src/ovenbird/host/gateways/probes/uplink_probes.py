"""Probes one physical network from a gateway's provider bridge: its next hops, and the other gateways.

The gateways send each other bursts of full-size frames. Those show loss that no policer causes, and the loss of large
inbound frames, which a next hop's small replies cannot show.
"""

import struct
import time
from collections import Counter
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from itertools import islice

from ovenbird.host.wire.arp_probe import Target
from ovenbird.host.wire.arp_prober import HEADER_BYTES, NextHops
from ovenbird.host.wire.ip_probe import TrafficSocket
from ovenbird.host.wire.packet_socket import Link
from ovenbird.host.wire.vlan_beacon import PeerSocket
from ovenbird.model.reports.facts import CheckResult, State
from ovenbird.model.reports.loss import UplinkLoss
from ovenbird.plan.gateway_host.probes.arp import DOUBT_MISSES, LOSSY_S, Prober
from ovenbird.plan.gateway_host.probes.loss import BURST, InboundLoss
from ovenbird.plan.gateway_host.probes.messages import ROUND_S, Message
from ovenbird.plan.gateway_host.probes.probed_hop import Subject
from ovenbird.plan.gateways.routes.next_hops import Hop

MAX_WATCHED = 4
BINDINGS_S = 2.0
"""How long a new next hop waits to be compared with OVN's MAC bindings, which may be unreadable."""
_BEACON = struct.Struct("!IHB")
"""The sender's token and round. The last frame of a burst also has the number of the others."""


class UplinkProbes:
    """The probes on one provider bridge."""

    def __init__(self, physnet: str, bridge: str, uplink: Callable[[], Link], frames_per_s: int, token: int) -> None:
        self.prober = Prober[Target](frames_per_s)
        self.hops: Mapping[str, Hop] = {}
        self.checks_neighbors = False
        """Whether other machines than the next hops are verified on this uplink."""
        self.compared: Collection[Target] = ()
        """The next hops that are probed at the MAC address which OVN has learned, if it has one."""
        self._changed_s = time.monotonic()
        self._physnet = physnet
        self._bridge = bridge
        self._uplink = uplink
        self._token = token
        self._traffic: dict[tuple[Target, str], TrafficSocket] = {}
        """Suspect next hop and its MAC address -> the socket that sees its IP packets."""
        self._next_hops = NextHops(bridge, self.prober)
        self._peer_socket: PeerSocket | None = None
        self._inbound = InboundLoss()
        self._received = Counter[tuple[int, int]]()
        self._round, self._round_s = 0, 0.0

    @property
    def own_mac(self) -> str:
        """The address for the other gateways' frames."""
        return self._peer_socket.own.hex() if self._peer_socket else ""

    @property
    def spare_frames_per_s(self) -> float:
        """The budget of the address conflict probes, and that of the checks of neighbors."""
        return self.prober.shares.conflicts / self.prober.slowdown / (2 if self.checks_neighbors else 1)

    def set_hops(self, hops: Mapping[str, Hop], with_alternatives: Collection[str]) -> None:
        """Set the next hops, by measurement name."""
        self.hops, self._changed_s = hops, time.monotonic()
        subjects = {}
        for name, hop in hops.items():
            target = Target(hop.address, hop.vlan)
            subjects[name] = Subject(target=target, mtu=hop.mtu, has_alternative=hop.address in with_alternatives)
        self.prober.set_subjects(subjects)

    def macs(self) -> dict[str, str]:
        """Return the MAC addresses of the next hops that respond.

        The first one to respond may be a former master. A packet to it from a router would make OVN learn it again.
        """
        is_overdue = time.monotonic() - self._changed_s >= BINDINGS_S
        return {
            name: hop.mac
            for name, hop in self.prober.hops.items()
            if self.prober.state_of(hop) is State.OK and (is_overdue or hop.subject.target in self.compared)
        }

    def loss(self, now_s: float) -> UplinkLoss:
        """Return the loss rates."""
        inbound = self._inbound.report(now_s)
        self.prober.loses_frames = any(loss.least for loss in inbound.values())
        return replace(self.prober.loss(now_s), inbound=inbound)

    def close(self) -> None:
        """Stop probing."""
        self._next_hops.close()
        self._watch_only(())
        if self._peer_socket is not None:
            self._peer_socket.close()
            self._peer_socket = None

    def tick(self, messages: Mapping[str, Message], switch_alive_s: float | None) -> dict[str, CheckResult]:
        """Read the replies, send what is due, and return the results. See `Prober.tick`."""
        if not self.hops:
            self.close()
            return {}
        experiences = (message.probes.get(self._physnet) for message in messages.values())
        self.prober.hear([experience for experience in experiences if experience is not None])
        try:
            if self._peer_socket is None:
                self._peer_socket = PeerSocket(self._bridge)
            self._read_traffic()
            self._next_hops.exchange(switch_alive_s)
            self._watch_suspects()
            self._read_bursts(self._peer_socket, messages)
            if time.monotonic() - self._round_s >= ROUND_S:
                self._send_bursts(self._peer_socket, messages)
        except OSError as error:
            self.close()
            return self._next_hops.results_after(error)
        results = self._next_hops.results()
        for name, hop in self.prober.hops.items():
            if results[name].state is State.OK and self.prober.is_doubtful(hop):
                results[name] = replace(results[name], missed_probes=DOUBT_MISSES)
        return results

    def _read_traffic(self) -> None:
        now_s = time.monotonic()
        for hop in self.prober.hops.values() if self._traffic else ():
            if (traffic := self._traffic.get((hop.subject.target, hop.mac))) is not None:
                with suppress(OSError):  # the check of the uplink reports that
                    hop.forwarded_s = max([hop.forwarded_s, *(now_s - ago_s for _, _, ago_s in traffic.frames())])

    def _watch_suspects(self) -> None:
        """Look for IP packets from the next hops that miss probes. On a lossy link, the sockets stay open."""
        now_s, hops = time.monotonic(), self.prober.hops.values()
        in_doubt = (hop for hop in hops if hop.is_suspect or hop.other_replies or now_s - hop.lost_s < LOSSY_S)
        recent = (hop for hop in in_doubt if hop.state is State.OK)
        wanted = [(hop.subject.target, hop.mac) for hop in islice(recent, MAX_WATCHED)]
        self._watch_only(wanted)
        for target, mac in set(wanted) - self._traffic.keys():
            sender = bytes.fromhex(mac.replace(":", ""))
            with suppress(OSError):
                self._traffic[target, mac] = TrafficSocket(
                    self._uplink(), vlan=target.vlan, is_ipv6=target.is_ipv6, sender=sender
                )

    def _watch_only(self, wanted: Collection[tuple[Target, str]]) -> None:
        for key in self._traffic.keys() - set(wanted):
            self._traffic.pop(key).close()

    def _read_bursts(self, socket: PeerSocket, messages: Mapping[str, Message]) -> None:
        senders = {message.token: peer for peer, message in messages.items()}
        for frame, _, _ in socket.frames():
            with suppress(struct.error):
                token, number, sent = _BEACON.unpack_from(frame, HEADER_BYTES)
                if token in senders and sent:
                    lost = max(0, sent - self._received.pop((token, number), 0))
                    self._inbound.add(senders[token], sent, lost, time.monotonic())
                    self._received = Counter({key: count for key, count in self._received.items() if key[0] != token})
                elif token in senders:
                    self._received[token, number] += 1

    def _send_bursts(self, socket: PeerSocket, messages: Mapping[str, Message]) -> None:
        self._round, self._round_s = (self._round + 1) % (1 << 16), time.monotonic()
        hop = self.hops[self.prober.sentinel.name if self.prober.sentinel else next(iter(self.prober.hops))]
        macs = [mac for message in messages.values() if (mac := message.macs.get(self._physnet))]
        for mac in macs:
            with suppress(ValueError):
                destination, count = bytes.fromhex(mac), max(1, BURST // len(macs))
                for _ in range(count):
                    socket.send(destination, hop.vlan, _BEACON.pack(self._token, self._round, 0).ljust(hop.mtu, b"\0"))
                socket.send(destination, hop.vlan, _BEACON.pack(self._token, self._round, count))
