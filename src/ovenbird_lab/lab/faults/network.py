"""Underlay faults: network partitions, packet loss and bandwidth limits.

They are applied in the lab's switch, outside the nodes, and so persist across a power cycle of a node. This module must
only load rules in a lab's fabric namespace.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from typing import ClassVar

from ovenbird.model.errors import UserError
from ovenbird_lab.lab import partition, probe
from ovenbird_lab.lab.faults.fault import Fault
from ovenbird_lab.lab.partition import Cut, Direction, Plane

_FULL_PACKET_BYTES = 1200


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
            probe.send(source.require_init(), addresses, self.plane, count=count, size=size)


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
