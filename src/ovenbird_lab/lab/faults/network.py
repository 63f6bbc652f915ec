"""Network faults: partitions, a cut to the next hop, packet loss, delay and bandwidth limits.

They are applied in the lab's switch, outside the nodes, and so persist across a power cycle of a node. This module must
only load rules in a lab's namespaces.
"""

import math
import re
import socket
import threading
from dataclasses import dataclass, field
from typing import ClassVar

from ovenbird.model.errors import OvenbirdError, UserError
from ovenbird_lab.lab import partition, wiring
from ovenbird_lab.lab.faults import relay
from ovenbird_lab.lab.faults.fault import Fault
from ovenbird_lab.lab.node import Node
from ovenbird_lab.lab.partition import Cut, Direction, Plane, socket_of
from ovenbird_lab.lab.topology import UNDERLAY_INTERFACE
from ovenbird_lab.lab.wiring import OUTSIDE_SWITCH, VethPair

_FULL_PACKET_BYTES = 1200
_DROPPING_CHAIN = "type filter hook forward priority 0; policy drop;"


@dataclass(kw_only=True)
class Partition(Fault):
    """Partition groups of nodes on the underlay: completely, in one direction, or for one plane."""

    kind: ClassVar[str] = "partition"
    looked_at_after_s: ClassVar[float] = 0.4
    """Verification sends packets from every node and runs nft(8), which takes 10 to 20 ms of the shared CPUs."""
    stored: ClassVar[tuple[str, ...]] = ("nodes", "peers", "direction", "plane")
    nodes: tuple[str, ...]
    peers: tuple[str, ...] = ()
    direction: Direction = "both"
    plane: Plane = "all"
    _seen: set[str] = field(default_factory=set)

    @property
    def cut(self) -> Cut:
        """The fault as a set of nftables rules for the fabric."""
        return Cut(fault=self.number, nodes=self.nodes, peers=self.peers, direction=self.direction, plane=self.plane)

    @property
    def far(self) -> tuple[str, ...]:
        """Names of the nodes on the other side."""
        return self.peers or tuple(name for name in self.lab.nodes if name not in self.nodes)

    @property
    def what(self) -> str:
        """Short description of the effect on packets."""
        return "partition"

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        arrow = {"both": "<-x->", "out": "-x->", "in": "<-x-"}[self.direction]
        plane = "" if self.plane == "all" else f", {self.plane} plane only"
        return f"{self.what} {','.join(self.nodes)} {arrow} {','.join(self.peers) or 'all others'}{plane}"

    def available(self) -> str | None:
        """Refuse if one side is empty or a node is on both sides."""
        if self.direction not in ("in", "out", "both") or self.plane not in ("control", "data", "all"):
            raise UserError(
                f"invalid direction or plane: direction {self.direction}, plane {self.plane}",
                subject=",".join(self.nodes),
                hint="directions: in, out, both; planes: control, data, all",
            )
        for name in (*self.nodes, *self.peers):
            if self.lab.node(name).spec is None:
                return f"{name} is not on the underlay (take its link down instead)"
        both = sorted(set(self.nodes) & set(self.peers))
        if both:
            return f"{', '.join(both)} cannot be on both sides"
        return None if self.nodes and self.far else "there is no node on the other side"

    def act(self) -> None:
        """Load the rules of all active faults."""
        partition.apply(self.lab.fabric.require_init(), self.lab.file.require().faults)

    def took_effect(self) -> bool:
        """Send packets that must be dropped, and check the rule counters for each affected direction."""
        for direction in self.cut.ways:
            self._provoke(direction)
        counted = partition.dropped(self.lab.fabric.require_init())
        self._seen |= {direction for direction in self.cut.ways if counted.get((self.number, direction), 0) > 0}
        return self._seen == set(self.cut.ways)

    def undo(self) -> None:
        """Load the rules of the remaining faults."""
        fabric = self.lab.fabric.init
        if fabric is not None:
            left = [item for item in self.lab.file.require().faults if item["id"] != self.number]
            partition.apply(fabric, left)

    def _provoke(self, direction: str, *, count: int = 1, size: int = 1) -> None:
        near = [node for node in map(self.lab.node, self.nodes) if node.is_up]
        far = [node for node in map(self.lab.node, self.far) if node.is_up]
        sources, targets = (near, far) if direction == "out" else (far, near)
        for source in sources:
            addresses = [target.address for target in targets if target.spec]
            partition.send(source.require_init(), addresses, self.plane, count=count, size=size)


@dataclass(kw_only=True)
class SwitchOutage(Partition):
    """The underlay forwards nothing between any nodes, while their links stay up. It is stored as a partition."""

    nodes: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        self.nodes = self.peers = tuple(self.lab.nodes)

    def available(self) -> str | None:
        """Allow each node to be on both sides."""
        return None


@dataclass(kw_only=True)
class Loss(Partition):
    """Drop a percentage of the packets at random."""

    kind: ClassVar[str] = "loss"
    stored: ClassVar[tuple[str, ...]] = (*Partition.stored, "percent")
    percent: float = 10.0

    @property
    def what(self) -> str:
        """Short description of the effect on packets."""
        return f"loss of {self.percent:g}%"

    def available(self) -> str | None:
        """Validate the percentage, then check as for a partition."""
        if not 0.01 <= self.percent <= 100:
            raise UserError(f"invalid loss of {self.percent:g}% (must be 0.01 to 100)", subject=",".join(self.nodes))
        return super().available()

    def _provoke(self, direction: str, *, count: int = 1, size: int = 1) -> None:
        """Send enough packets to expect several drops."""
        super()._provoke(direction, count=count * math.ceil(300 / self.percent), size=size)


@dataclass(kw_only=True)
class Rate(Partition):
    """Limit the bandwidth in each direction; excess packets are dropped, not queued (RFC 2475 policing)."""

    kind: ClassVar[str] = "rate"
    stored: ClassVar[tuple[str, ...]] = (*Partition.stored, "kbit_per_s")
    kbit_per_s: int = 1000

    @property
    def what(self) -> str:
        """Short description of the effect on packets."""
        return f"rate limit of {self.kbit_per_s} kbit/s"

    @property
    def cut(self) -> Cut:
        """The fault as a set of nftables rules for the fabric."""
        return Cut(
            fault=self.number,
            nodes=self.nodes,
            peers=self.peers,
            direction=self.direction,
            plane=self.plane,
            kbit_per_s=self.kbit_per_s,
        )

    def available(self) -> str | None:
        """Validate the rate, then check as for a partition."""
        if not 8 <= self.kbit_per_s <= 10_000_000:
            raise UserError(
                f"invalid rate of {self.kbit_per_s} kbit/s (must be 8 to 10000000)", subject=",".join(self.nodes)
            )
        return super().available()

    def _provoke(self, direction: str, *, count: int = 1, size: int = 1) -> None:
        """Send twice the allowed burst size."""
        enough = 2 * self.cut.burst_bytes // _FULL_PACKET_BYTES
        super()._provoke(direction, count=count * enough, size=_FULL_PACKET_BYTES)


_EXPERIMENTAL = 0x88B5
"""EtherType for local experiments (IEEE 802)."""


@dataclass(kw_only=True)
class NextHopCut(Fault):
    """Drop all frames between a node and the upstream host; the node's other neighbors stay reachable.

    It is applied in the lab's external switch.
    """

    kind: ClassVar[str] = "next-hop-cut"
    stored: ClassVar[tuple[str, ...]] = ("node", "nodes", "peers")
    node: str
    nodes: tuple[str, ...] = ()
    peers: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        self.nodes, self.peers = (self.node,), (self.lab.outside.name,)

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return f"upstream router unreachable from {self.node}"

    def available(self) -> str | None:
        """Refuse if the node has no uplink."""
        return None if self._cable(self.lab.node(self.node)) else "it has no uplink"

    def act(self) -> None:
        """Load the rules of all active faults."""
        partition.apply(self.lab.fabric.require_init(), self.lab.file.require().faults)

    def took_effect(self) -> bool:
        """Send a frame in each direction, and check in the rule counters that it was dropped."""
        for node in (self.lab.node(self.node), self.lab.outside):
            if node.is_up and (veth := self._cable(node)) is not None:
                _broadcast(node, veth, self._payloads)
        counted = partition.dropped(self.lab.fabric.require_init())
        (cut,) = partition.cuts([{"id": self.number, "kind": self.kind, **self.parameters()}])
        return all(counted.get((self.number, way), 0) > 0 for way in cut.ways)

    @property
    def _payloads(self) -> list[bytes]:
        """Frames, from their EtherType on, of which the fault should drop some. Nothing answers them."""
        return [_EXPERIMENTAL.to_bytes(2)]

    def undo(self) -> None:
        """Load the rules of the remaining faults."""
        fabric = self.lab.fabric.init
        if fabric is not None:
            left = [item for item in self.lab.file.require().faults if item["id"] != self.number]
            partition.apply(fabric, left)

    def _cable(self, node: Node) -> VethPair | None:
        return next((veth for veth in self.lab.veth_pairs(node) if veth.switch == OUTSIDE_SWITCH), None)


@dataclass(kw_only=True)
class UplinkLoss(NextHopCut):
    """Drop a percentage of the frames on a node's uplink at random."""

    kind: ClassVar[str] = "uplink-loss"
    stored: ClassVar[tuple[str, ...]] = (*NextHopCut.stored, "direction", "percent", "over_bytes")
    direction: Direction = "out"
    percent: float = 20.0
    over_bytes: int = 0

    def __post_init__(self) -> None:
        self.nodes = (self.node,)

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        size = f" above {self.over_bytes} bytes" if self.over_bytes else ""
        return f"loss of {self.percent:g}%{size} on the uplink of {self.node} ({self.direction})"

    def available(self) -> str | None:
        """Validate the parameters."""
        if self.direction not in ("in", "out", "both") or not (
            1 <= self.percent <= 100 and 0 <= self.over_bytes < 1480
        ):
            hint = "direction: in, out or both; percent: 1 to 100; over_bytes: 0 to 1479"
            raise UserError(f"invalid {self.describe()}", subject=self.node, hint=hint)
        return super().available()

    @property
    def _payloads(self) -> list[bytes]:
        return [_EXPERIMENTAL.to_bytes(2) + bytes(self.over_bytes + 20)] * math.ceil(100 / self.percent)


@dataclass(kw_only=True)
class ArpPolicer(NextHopCut):
    """Drop the ARP requests to a node above a rate, as a router's control plane policing does."""

    kind: ClassVar[str] = "arp-policer"
    stored: ClassVar[tuple[str, ...]] = (*NextHopCut.stored, "direction", "requests_per_s")
    direction: Direction = "in"
    requests_per_s: int = 5

    def __post_init__(self) -> None:
        self.nodes = (self.node,)

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return f"limit of {self.requests_per_s} ARP requests per second for {self.node}"

    def available(self) -> str | None:
        """Validate the parameters."""
        if self.direction not in ("in", "out") or self.requests_per_s not in range(1, 1001):
            hint = "direction: in or out; requests_per_s: 1 to 1000"
            raise UserError(f"invalid {self.describe()}", subject=self.node, hint=hint)
        return super().available()

    def took_effect(self) -> bool:
        """Return whether the rule is loaded. Quiet hosts may never exceed it."""
        return (self.number, self.direction) in partition.dropped(self.lab.fabric.require_init())


@dataclass(kw_only=True)
class IpDrop(NextHopCut):
    """Drop the IP packets that a gateway forwards, while ARP, neighbor discovery and BGP keep working.

    Its switch ports filter them. A BGP gateway gets a forward chain instead, such as Docker and ufw install.
    """

    kind: ClassVar[str] = "ip-drop"

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return f"no IP traffic through the uplink of {self.node}"

    def available(self) -> str | None:
        """Refuse if the node is off, or has neither an uplink nor a routed link."""
        if not self.lab.node(self.node).is_up:
            return "the node is off"
        return None if self._is_routing else super().available()

    def act(self) -> None:
        """Load the rules."""
        super().act()
        if self._is_routing:
            self._nft(f"table inet {partition.TABLE} {{ chain forward {{ {_DROPPING_CHAIN} }}; }}")

    def took_effect(self) -> bool:
        """Return whether the rules are loaded. A standby forwards nothing that they could count."""
        return (self.number, "out") in partition.dropped(self.lab.fabric.require_init())

    def undo(self) -> None:
        """Remove the rules."""
        super().undo()
        if self._is_routing:
            self._nft(f"add table inet {partition.TABLE}; delete table inet {partition.TABLE}")

    @property
    def _is_routing(self) -> bool:
        return self.lab.spec.routed_link(self.node) is not None and self.lab.node(self.node).is_up

    def _nft(self, commands: str) -> None:
        self.lab.node(self.node).run(["nft", commands]).checked(subject=self.node)


def _broadcast(node: Node, veth: VethPair, payloads: list[bytes]) -> None:
    """Broadcast frames on the external switch."""
    source = bytes.fromhex(veth.mac.replace(":", ""))
    with socket_of(node.require_init(), socket.SOCK_RAW, 0, family=socket.AF_PACKET) as endpoint:
        endpoint.bind((veth.interface, 0))
        for payload in payloads:
            endpoint.send((b"\xff" * 6 + source + payload).ljust(60, b"\0"))


_RETRY_S = 0.2
_PING_TIMEOUT_S = 5


@dataclass(kw_only=True)
class Delay(Fault):
    """Delay every frame on a node's underlay link in both directions, preserving order.

    While the fault is active, the node's port is detached from the switch and the keeper process relays its frames.
    Healing must always reattach the port.
    """

    kind: ClassVar[str] = "delay"
    kept: ClassVar[bool] = True
    stored: ClassVar[tuple[str, ...]] = ("node", "delay_ms", "jitter_ms")
    node: str
    delay_ms: float = 50.0
    jitter_ms: float = 0.0

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        jitter = f" + up to {self.jitter_ms:g}" if self.jitter_ms else ""
        return f"delay of {self.delay_ms:g}{jitter} ms each way on the underlay of {self.node}"

    def available(self) -> str | None:
        """Refuse if the node is off, is not on the underlay, or is already delayed."""
        if not (0 < self.delay_ms <= 10_000 and 0 <= self.jitter_ms <= 10_000):
            raise UserError(
                f"invalid delay of {self.delay_ms:g} ms (delay and jitter can be up to 10000 ms)", subject=self.node
            )
        node = self.lab.node(self.node)
        if node.spec is None:
            return f"{self.node} is not on the underlay"
        records = self.lab.file.require().faults
        if any(item["kind"] == self.kind and item["node"] == self.node for item in records):
            return "it is already delayed"
        return None if node.is_up else "the node is off"

    def act(self) -> None:
        """Do nothing here. The keeper diverts the port itself, so that the link is never without a relay."""

    def keep(self, over: threading.Event) -> None:
        """Relay the node's frames until `over` is set, and start again if a power cycle removes the link."""
        while not over.is_set():
            try:
                self._relay(over)
            except OSError, OvenbirdError:
                over.wait(_RETRY_S)

    def took_effect(self) -> bool:
        """Return whether a ping to the node takes at least twice the delay."""
        others = [node for node in self.lab.nodes.values() if node.name != self.node and node.is_up and node.spec]
        address = self.lab.node(self.node).address
        return bool(others and address) and (round_trip_ms(others[0], address) or 0) >= 2 * self.delay_ms

    def undo(self) -> None:
        """Reattach the node's port to the switch."""
        fabric = self.lab.fabric.init
        if fabric is not None:
            wiring.restore_port(fabric, self._cable)

    @property
    def _cable(self) -> VethPair:
        veths = self.lab.veth_pairs(self.lab.node(self.node))
        return next(veth for veth in veths if veth.interface == UNDERLAY_INTERFACE)

    def _relay(self, over: threading.Event) -> None:
        with self.lab.file.locked():
            if not self.is_active:
                return
            fabric = self.lab.fabric.require_init()
            inner, outer = wiring.divert_port(fabric, self._cable)
        with relay.packet_socket(fabric, inner) as one, relay.packet_socket(fabric, outer) as other:
            relay.relay(one, other, over, delay_s=self.delay_ms / 1000, jitter_s=self.jitter_ms / 1000)


def round_trip_ms(source: Node, address: str) -> float | None:
    """Return the round-trip time of a ping, or None if there was no reply."""
    result = source.run(["ping", "-c", "1", "-W", str(_PING_TIMEOUT_S - 2), address], timeout_s=_PING_TIMEOUT_S)
    found = re.search(r"time=([0-9.]+) ms", result.stdout)
    return float(found.group(1)) if found else None
