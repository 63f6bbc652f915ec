"""Decides from SB and the agent's report whether a gateway is ready to serve routers, and since when.

A gateway is healthy only with all of this evidence: it is registered in SB, it has confirmed nb_cfg, and most of its
peers do not see it down. Its agent must have a recent heartbeat and report that the daemons are running and connected,
that a BFD session is up, and that the startup gate is open. Any negative evidence makes the gateway unhealthy. Missing
evidence makes it unknown, which is reported separately and does not count as healthy.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from ovenbird.model.reports.heartbeat import is_reporting

BEHIND_S = 5.0
"""How long a chassis may take to confirm nb_cfg. Every change is briefly unconfirmed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewayFacts:
    """The evidence about one gateway; None means unknown."""

    name: str
    registered: bool | None = None
    behind: bool | None = None
    """Whether `Chassis_Private.nb_cfg` is less than `SB_Global.nb_cfg`."""
    heartbeat_age_s: float | None = None
    daemons_run: bool | None = None
    """Whether its ovs-vswitchd and ovn-controller are running."""
    held: bool | None = False
    """Whether the startup gate holds its ovs-vswitchd. Older agents do not report this, which counts as not held."""
    connected: bool | None = None
    """Whether its ovn-controller is connected to SB."""
    dead: bool = False
    """Whether a majority of its BFD peers see it down (`ovenbird.plan.gateways.bfd`)."""
    bfd: tuple[bool | None, ...] = ()
    """Whether each of its BFD sessions is up. Having no sessions is acceptable, because it may be in no group."""
    incarnation: str = ""
    """Changes when the host or one of its daemons restarts, which resets the time it has been healthy."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Readiness:
    """The readiness of one gateway."""

    healthy: bool | None
    """None if unknown."""
    why: str = ""
    """Why it is unhealthy or unknown."""


def evaluate_readiness(facts: GatewayFacts, *, behind_for_s: float = 0.0) -> Readiness:
    """Return whether a gateway is healthy. `behind_for_s` is how long its nb_cfg has lagged."""
    has_heartbeat = is_reporting(facts.heartbeat_age_s)
    # The agent's report counts only while its heartbeat is recent.
    evidence: tuple[tuple[bool | None, str], ...] = (
        (facts.registered, "not registered in SB"),
        (None if facts.behind is None else behind_for_s < BEHIND_S, "has not confirmed the latest NB changes (nb_cfg)"),
        (not facts.dead, "its peers report its BFD sessions down"),
        (has_heartbeat or None, "no heartbeat from its agent"),
        (facts.daemons_run if has_heartbeat else None, "ovs-vswitchd or ovn-controller is not running"),
        (
            _negated(facts.held) if has_heartbeat else None,
            "its tunnels are blocked until it has its flows and sees the other gateways",
        ),
        (facts.connected if has_heartbeat else None, "ovn-controller is not connected to SB"),
        (_sees_a_peer(facts.bfd) if has_heartbeat else None, "no BFD session is up"),
    )
    for answer in (False, None):
        for value, why in evidence:
            if value is answer:
                unsure = answer is None and why != "no heartbeat from its agent"
                return Readiness(healthy=answer, why=f"cannot be ruled out: {why}" if unsure else why)
    return Readiness(healthy=True)


def _negated(held: bool | None) -> bool | None:
    return None if held is None else not held


def _sees_a_peer(bfd: tuple[bool | None, ...]) -> bool | None:
    if not bfd or any(bfd):
        return True
    return None if None in bfd else False


@dataclass(slots=True)
class ReadinessWatch:
    """Tracks since when each gateway has been healthy. Feed it observations in time order."""

    lost_after_s: float
    """A gateway that has not been known healthy for this long counts as lost."""
    since_s: dict[str, float] = field(default_factory=dict)
    """The healthy gateways, and since when."""
    statuses: dict[str, Readiness] = field(default_factory=dict)
    _missed_since_s: dict[str, float] = field(default_factory=dict)
    """The gateways that are not known to be healthy, and since when."""
    _lost: frozenset[str] = frozenset()
    _incarnations: dict[str, str] = field(default_factory=dict)
    _behind_since_s: dict[str, float] = field(default_factory=dict)

    def update(self, gateways: Iterable[GatewayFacts], now_s: float) -> Mapping[str, float]:
        """Process the current evidence, and return the healthy gateways with the time each became healthy."""
        for facts in gateways:
            name = facts.name
            if facts.behind:
                self._behind_since_s.setdefault(name, now_s)
            else:
                self._behind_since_s.pop(name, None)
            behind_for_s = now_s - self._behind_since_s.get(name, now_s)
            status = self.statuses[name] = evaluate_readiness(facts, behind_for_s=behind_for_s)
            if not status.healthy or self._incarnations.get(name, facts.incarnation) != facts.incarnation:
                self.since_s.pop(name, None)
            if status.healthy:
                self.since_s.setdefault(name, now_s)
                self._missed_since_s.pop(name, None)
            else:
                self._missed_since_s.setdefault(name, now_s)
            self._incarnations[name] = facts.incarnation
        if self.since_s:
            self._lost = self.lost(now_s)
        else:  # after an outage, the first gateway to report must not make the others lost
            self._missed_since_s |= dict.fromkeys(self._missed_since_s.keys() - self._lost, now_s)
        return dict(self.since_s)

    def lost(self, now_s: float) -> frozenset[str]:
        """Return the gateways that have long been unhealthy or unknown; none if no gateway is healthy.

        In that case, the fault is more likely in this host's own view.
        """
        if not self.since_s:
            return frozenset()
        return frozenset(name for name, since_s in self._missed_since_s.items() if now_s - since_s >= self.lost_after_s)
