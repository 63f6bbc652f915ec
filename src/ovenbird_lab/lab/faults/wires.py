"""Power and link faults of a node: power off, link down, and link flapping.

This module must only change links in a lab's fabric namespace.
"""

import threading
from dataclasses import dataclass
from typing import ClassVar

from ovenbird.model.errors import UserError
from ovenbird_lab.lab import wiring
from ovenbird_lab.lab.faults.fault import Fault


@dataclass(kw_only=True)
class PowerOff(Fault):
    """Power off a node: all its processes are killed at once without flushing; its disk is kept."""

    kind: ClassVar[str] = "power-off"
    stored: ClassVar[tuple[str, ...]] = ("node",)
    node: str

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return f"power off of {self.node}"

    def available(self) -> str | None:
        """Refuse if the node is already off."""
        return None if self.lab.node(self.node).is_up else "it is already off"

    def act(self) -> None:
        """Kill the node's init, which makes the kernel kill all its other processes."""
        self.lab.power_off(self.node)

    def took_effect(self) -> bool:
        """Return whether the node has no processes left."""
        return not self.lab.node(self.node).is_up

    def undo(self) -> None:
        """Boot the node."""
        self.lab.power_on(self.node)


@dataclass(kw_only=True)
class LinkDown(Fault):
    """Disable the switch port of one link, so that the node's interface loses carrier."""

    kind: ClassVar[str] = "link-down"
    stored: ClassVar[tuple[str, ...]] = ("node", "interface", "port")
    node: str
    interface: str

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return f"no carrier on {self.interface} of {self.node}"

    @property
    def port(self) -> str:
        """The name of the switch port."""
        veths = self.lab.veth_pairs(self.lab.node(self.node))
        found = next((veth.port for veth in veths if veth.interface == self.interface), None)
        if found is None:
            have = ", ".join(veth.interface for veth in veths)
            raise UserError(
                f"{self.node} has no interface {self.interface}",
                subject=self.node,
                hint=f"available interfaces: {have}",
            )
        return found

    def available(self) -> str | None:
        """Refuse if the port is already down, or does not exist because the node is off."""
        state = wiring.ports(self.lab.fabric.require_init()).get(self.port)
        return {None: "the node is off", False: "it is already down", True: None}[state]

    def act(self) -> None:
        """Disable the port."""
        wiring.set_port(self.lab.fabric.require_init(), self.port, up=False)

    def took_effect(self) -> bool:
        """Return whether the node's interface has no carrier."""
        try:
            return self._statistic("carrier") == 0
        except OSError:  # reading the carrier fails if the node itself has set the interface down
            return False

    def undo(self) -> None:
        """Enable the port."""
        self._move(up=True)

    def _move(self, *, up: bool) -> None:
        fabric = self.lab.fabric.init
        if fabric is not None and self.port in wiring.ports(fabric):
            wiring.set_port(fabric, self.port, up=up)

    def _statistic(self, name: str) -> int:
        path = self.lab.node(self.node).path(f"/sys/class/net/{self.interface}/{name}")
        return int(path.read_text(encoding="ascii"))


@dataclass(kw_only=True)
class LinkFlap(LinkDown):
    """Take a link down and up `times` times; the fault then ends automatically."""

    kind: ClassVar[str] = "link-flap"
    kept: ClassVar[bool] = True
    stored: ClassVar[tuple[str, ...]] = ("node", "interface", "port", "times", "down_s", "up_s")
    times: int = 10
    down_s: float = 1.0
    up_s: float = 1.0
    _losses_before: int = 0

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        rhythm = f"{self.times} times {self.down_s:g} s down, {self.up_s:g} s up"
        return f"link flapping on {self.interface} of {self.node}: {rhythm}"

    def available(self) -> str | None:
        """Validate the parameters, then check as for a link that goes down."""
        if self.times < 1 or self.down_s <= 0 or self.up_s <= 0:
            raise UserError("times must be at least 1, and down_s and up_s must be greater than 0", subject=self.node)
        return super().available()

    def act(self) -> None:
        """Take the link down for the first time. The keeper process does the remaining flaps."""
        self._losses_before = self._losses()
        super().act()

    def took_effect(self) -> bool:
        """Return whether the interface's carrier loss counter has increased."""
        return self._losses() > self._losses_before

    def keep(self, over: threading.Event) -> None:
        """Toggle the port until it has been down `times` times."""
        for last in range(1, self.times + 1):
            for up, pause_s in ((False, self.down_s), (True, self.up_s)):
                with self.lab.file.locked():
                    if not self.is_active:
                        return
                    self._move(up=up)
                if over.wait(pause_s if not (up and last == self.times) else 0):
                    return
        self.heal()

    def _losses(self) -> int:
        return self._statistic("carrier_down_count")
