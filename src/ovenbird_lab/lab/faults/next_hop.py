"""Cuts the path between a node and the upstream host while all links stay up, like a failed intermediate switch.

It is applied in the lab's external switch. This module must only load rules in a lab's fabric namespace.
"""

from __future__ import annotations

import socket
from dataclasses import dataclass
from typing import ClassVar

from ovenbird_lab.lab import partition
from ovenbird_lab.lab.faults.fault import Fault
from ovenbird_lab.lab.node import Node
from ovenbird_lab.lab.partition import Cut
from ovenbird_lab.lab.probe import socket_of
from ovenbird_lab.lab.wiring import OUTSIDE_SWITCH, VethPair

_EXPERIMENTAL = 0x88B5
"""EtherType for local experiments (IEEE 802)."""


@dataclass(kw_only=True)
class NextHopCut(Fault):
    """Drop all frames between a node and the upstream host; the node's other neighbors stay reachable."""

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
                _broadcast(node, veth)
        counted = partition.dropped(self.lab.fabric.require_init())
        ways = Cut(fault=self.number, nodes=self.nodes, peers=self.peers, outside=True).ways
        return all(counted.get((self.number, way), 0) > 0 for way in ways)

    def undo(self) -> None:
        """Load the rules of the remaining faults."""
        fabric = self.lab.fabric.init
        if fabric is not None:
            left = [item for item in self.lab.file.require().faults if item["id"] != self.number]
            partition.apply(fabric, left)

    def _cable(self, node: Node) -> VethPair | None:
        return next((veth for veth in self.lab.veth_pairs(node) if veth.switch == OUTSIDE_SWITCH), None)


def _broadcast(node: Node, veth: VethPair) -> None:
    """Broadcast a frame with an unused EtherType on the external switch."""
    source = bytes.fromhex(veth.mac.replace(":", ""))
    with socket_of(node.require_init(), socket.SOCK_RAW, 0, family=socket.AF_PACKET) as endpoint:
        endpoint.bind((veth.interface, 0))
        endpoint.send((b"\xff" * 6 + source + _EXPERIMENTAL.to_bytes(2, "big")).ljust(60, b"\0"))
