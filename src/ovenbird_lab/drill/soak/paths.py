"""Decides from the injected faults alone which traffic must flow and which promises hold. Pure.

It never asks the cluster. The rules are those of docs/explanation/failover.md: BFD alone survives the loss of a whole
gateway, and every other failover needs an active controller.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from enum import Flag, auto

from ovenbird.model.cluster import Role
from ovenbird_lab.drill.soak.shapes import PAIR, hosts_with
from ovenbird_lab.lab.topology import OUTSIDE


class Impact(Flag):
    """What a step may take away from a host."""

    NONE = 0
    TUNNELS = auto()
    """It may not forward to other hosts."""
    UPLINK = auto()
    """It may not forward to the external network."""
    CONTROL = auto()
    """It may not report, follow changes or restart its daemons."""
    MEMBER = auto()
    """Its database members or its controller may not work, if it is central."""
    POWER = auto()
    """It sends nothing at all."""
    WORKLOADS = auto()
    """The operator has given up its workloads."""
    NEW_MEMBER = auto()
    """It may be joining or leaving the databases, although the shape does not make it central."""
    PAUSE = auto()
    """The whole cluster may be paused."""
    ISOLATED = auto()
    """It keeps running while the other hosts may consider it dead."""

    AGENT = CONTROL | MEMBER
    SWITCH = TUNNELS | UPLINK
    UNDERLAY = TUNNELS | AGENT | ISOLATED
    HOST = SWITCH | AGENT
    OFF = HOST | POWER


@dataclass(frozen=True, slots=True, kw_only=True)
class Path:
    """What a stream needs."""

    hosts: frozenset[str]
    """The hosts of its workloads."""
    gateway: bool = False
    """Whether it passes through the router's active gateway."""
    uplink: bool = False
    """Whether it passes through the uplink of its own host, as with a distributed floating IP."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Damage:
    """The impacts on all hosts at one moment."""

    shape: str
    impacts: Mapping[str, Impact] = field(default_factory=dict)

    def hosts(self, impact: Impact) -> set[str]:
        """Return the hosts that suffer any part of an impact."""
        return {host for host, own in self.impacts.items() if own & impact}

    @property
    def has_controller(self) -> bool:
        """Whether an active controller must exist and act."""
        members = self.hosts(Impact.MEMBER) & set(hosts_with(self.shape, Role.CENTRAL)) | self.hosts(Impact.NEW_MEMBER)
        return len(members) <= (0 if self.shape == PAIR else 1) and not self.hosts(Impact.PAUSE)

    def then(self, active: Iterable[tuple[str, Impact]]) -> Damage:
        """Return the damage when these impacts are active.

        An impact that has ended stays until the host can recover, which takes its agent and the central hosts.
        """
        impacts: dict[str, Impact] = {}
        for host, impact in active:
            impacts[host] = impacts.get(host, Impact.NONE) | impact
        now = Damage(shape=self.shape, impacts=dict(impacts))
        for host, before in self.impacts.items():
            own = impacts.get(host, Impact.NONE)
            if not now.has_controller or own & Impact.CONTROL:
                impacts[host] = own | before & (Impact.SWITCH | Impact.CONTROL | Impact.WORKLOADS)
        return Damage(shape=self.shape, impacts={host: own for host, own in impacts.items() if own})

    def must_flow(self, path: Path) -> bool:
        """Return whether a stream has a physical path, and the cluster has what it needs to use that path."""
        if path.hosts & self.hosts(Impact.TUNNELS | Impact.WORKLOADS):
            return False
        if (path.gateway or path.uplink) and OUTSIDE in self.impacts:
            return False
        if path.uplink and path.hosts & self.hosts(Impact.UPLINK):
            return False
        return not path.gateway or self._has_gateway(path.hosts)

    @property
    def may_split_gateways(self) -> bool:
        """Whether two gateways may answer for one address, as under "Multiple failures and edge cases"."""
        gateways = set(hosts_with(self.shape, Role.GATEWAY)) - self.hosts(Impact.POWER)
        cut_off = gateways & self.hosts(Impact.TUNNELS)
        return bool(cut_off and not self.has_controller) or bool(gateways & self.hosts(Impact.CONTROL))

    def _has_gateway(self, users: Collection[str]) -> bool:
        gateways = set(hosts_with(self.shape, Role.GATEWAY))
        broken, intact = gateways & self.hosts(Impact.SWITCH), gateways - self.impacts.keys()
        if not broken:
            return True
        if broken <= self.hosts(Impact.POWER) and broken | intact == gateways:
            # ovn-controller serves no router without a BFD peer. Only the agents of a pair make up for that.
            return bool(intact) and (self.shape == PAIR or len({*intact, *users}) > 1)
        must_report = {*users, *(broken - self.hosts(Impact.TUNNELS))}
        return bool(intact) and self.has_controller and not must_report & self.hosts(Impact.CONTROL)
