"""The lab of a soak test, and what its operator has done to it. The steps, the monitor and the repair share it."""

import threading
from dataclasses import dataclass, field, replace
from pathlib import Path

from ovenbird.model.cluster import Host
from ovenbird_lab.drill.load.testbed import Testbed
from ovenbird_lab.drill.soak.checks import NO_LOSS, ReportedLoss, Undo
from ovenbird_lab.drill.soak.guest import Guest
from ovenbird_lab.drill.soak.paths import Impact
from ovenbird_lab.drill.soak.replicas import Replicas
from ovenbird_lab.drill.soak.shapes import SHAPES
from ovenbird_lab.drill.soak.terminal import Terminal
from ovenbird_lab.drill.soak.timeline import Timeline
from ovenbird_lab.lab.lab import Lab


@dataclass(eq=False, slots=True)
class Effect:
    """The impact of one step on one host."""

    host: str
    impact: Impact


@dataclass(kw_only=True, slots=True)
class Site:
    """One running soak test."""

    shape: str
    lab: Lab
    testbed: Testbed
    terminal: Terminal
    timeline: Timeline
    guest: Guest
    guest_address: str
    """The guest's floating IP."""
    snapshots: Path
    """A directory for the disk snapshots."""
    replicas: Replicas
    effects: list[Effect] = field(default_factory=list)
    undos: list[Undo] = field(default_factory=list)
    loss: ReportedLoss = NO_LOSS
    may_fail_over: bool = False
    """Whether a step of this round was a reason for a failover of active-backup databases."""
    outsiders: set[str] = field(default_factory=set)
    """The hosts that the operator has erased or tried to remove, and will join again."""
    stopping: threading.Event = field(default_factory=threading.Event)
    """Set when the run is interrupted."""

    @property
    def hosts(self) -> tuple[str, ...]:
        """The hosts that the cluster has between rounds."""
        return tuple(SHAPES[self.shape])

    def host(self, name: str) -> Host:
        """Return a host as it is declared between rounds."""
        host = self.lab.current.cluster().host(name)
        assert host is not None
        return host

    def successor(self, name: str, of: Host) -> Host:
        """Return a machine with the roles and uplinks of another host."""
        uplinks = of.uplinks if of.is_chassis else {}
        return replace(self.host(name), roles=of.roles, uplinks=uplinks)

    def give_up_data(self, host: str, until_s: float) -> None:
        """Allow a pair to lose the changes that only this host has received."""
        (survivor,) = set(self.hosts) - {host}
        self.undos.append(self.replicas.undo_beyond(survivor, until_s))

    def hold(self, seconds: float) -> None:
        """Let time pass, unless the run is interrupted."""
        self.stopping.wait(max(0.0, seconds))
