"""Delays all underlay traffic of a node with a userspace relay, so that netem is not required.

While the fault is active, the node's port is detached from the switch and the keeper process relays its frames. Healing
must always reattach the port.
"""

from __future__ import annotations

import re
import threading
from dataclasses import dataclass
from typing import ClassVar

from ovenbird.model.errors import OvenbirdError, UserError
from ovenbird_lab.lab import wiring
from ovenbird_lab.lab.faults import relay
from ovenbird_lab.lab.faults.fault import Fault
from ovenbird_lab.lab.node import Node
from ovenbird_lab.lab.topology import UNDERLAY_INTERFACE
from ovenbird_lab.lab.wiring import VethPair

_RETRY_S = 0.2
_PING_TIMEOUT_S = 5


@dataclass(kw_only=True)
class Delay(Fault):
    """Delay every frame on a node's underlay link in both directions, preserving order."""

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
            except (OSError, OvenbirdError):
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
