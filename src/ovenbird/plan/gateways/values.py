"""The values that the steps of the placement decision share."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import Enum, IntEnum

DEFAULT_DELAY_S = 60.0
"""The default of `failback_delay_s`."""


class Failback(Enum):
    """What a router does when its preferred gateway recovers."""

    PREEMPT = "preempt"
    DELAYED = "delayed"
    MANUAL = "manual"


class Cause(Enum):
    """Why a router's active gateway changed."""

    MOVE = "move"
    REBALANCE = "rebalance"
    DRAIN = "drain"
    UNFIT = "unfit"
    TRIAL = "trial"
    """IP probes have failed, and a gateway can show that it does better only while it serves a router."""
    FAILBACK = "failback"
    """The preferred gateway is healthy again, and the policy allows failback."""
    UNPAIRED = "unpaired"
    """The active gateway died, and the only other one could not tell whether it was isolated itself."""
    FAILOVER = "failover"
    """OVN moved the router automatically."""


PLANNED_CAUSES = frozenset({Cause.MOVE, Cause.REBALANCE, Cause.DRAIN, Cause.FAILBACK, Cause.TRIAL})
"""Causes of a move away from a working gateway. The move from an avoided one is planned too, if it still forwards."""


class Fault(IntEnum):
    """The worst thing that is wrong with a gateway's forwarding for one router. A greater value is more severe."""

    NONE = 0
    SLIGHT_LOSS = 1
    DEAD_ROUTE = 2
    """The next hop of a static route does not answer."""
    HEAVY_LOSS = 3
    DEAD_FAMILY = 4
    """It forwards only one of IPv4 and IPv6, or through only some of the default next hops."""
    NO_TRAFFIC = 5
    """It passes no IP packets, or reaches none of the workloads. From here on, it forwards nothing."""
    DEAD_NEXT_HOP = 6
    CUT_OFF = 7
    """It has no carrier, bridge, flows or ovs-vswitchd."""
    DEAD = 8


@dataclass(frozen=True, slots=True, kw_only=True)
class Gateways:
    """The observed and desired state of all gateways."""

    drained: frozenset[str] = frozenset()
    """Gateways that an operator has drained."""
    avoided: frozenset[str] = frozenset()
    """The gateways that are used only as a last resort. Each router adds its own."""
    healthy_since_s: Mapping[str, float] = field(default_factory=dict)
    """Gateways that are known to be healthy, and since when."""
    weights: Mapping[str, int] = field(default_factory=dict)
    """Each gateway's relative share of routers; the default is 1."""
    zones: Mapping[str, str] = field(default_factory=dict)
    seen_by: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """Gateway -> the hosts whose BFD session with it is up."""
    missed_by: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """Gateway -> the hosts whose BFD session with it is down."""
    dead: frozenset[str] = frozenset()
    """Gateways that a majority of their BFD peers see down (`ovenbird.plan.gateways.bfd_timers`)."""
    doubted: frozenset[str] = frozenset()
    """Hosts that look dead, but possibly only in an outage that others share (`plan.gateways.health.sessions`)."""
    lost: frozenset[str] = frozenset()
    """Gateways that have not been healthy for a long time.

    They get the lowest priority, which moves no other router.
    """
    not_rejoined: frozenset[str] = frozenset()
    """Hosts that have survived the loss of all central hosts and have not joined again. They cannot follow a move."""
    stalled: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """Gateway port -> its senders whose ovn-controller cannot follow a move now."""
    without_sb: frozenset[str] = frozenset()
    """The hosts that forward, and cannot follow any move now."""
    busy: frozenset[str] = frozenset()
    """Gateways whose ovn-controller computes, or has done so in the last seconds. Their health may be unknown."""
    with_failed_checks: frozenset[str] = frozenset()
    """Gateways that fail a check of their forwarding. One that has only lost its ovn-controller still forwards."""

    @property
    def obstacles(self) -> object:
        """A value that changes when a move that had to wait may have become possible or necessary."""
        return (
            set(self.healthy_since_s),
            self.dead,
            self.doubted,
            self.stalled,
            self.without_sb,
            self.with_failed_checks,
        )

    @property
    def ranked_last(self) -> frozenset[str]:
        """The gateways that come last in every order."""
        return self.drained_or_avoided | self.lost

    @property
    def drained_or_avoided(self) -> frozenset[str]:
        """The gateways that should have no active routers."""
        return self.drained | self.avoided

    def for_router(self, router: RouterState) -> Gateways:
        """Return this state with the gateways added that are avoided for one router."""
        return replace(self, avoided=self.avoided | router.avoided) if router.avoided else self


@dataclass(frozen=True, slots=True, kw_only=True)
class RouterState:
    """The current state of a router's gateway port."""

    name: str
    order: tuple[str, ...]
    """Its gateways in NB, by descending priority."""
    eligible: frozenset[str]
    """All gateways that are eligible for it."""
    preferred: str
    avoided: frozenset[str] = frozenset()
    """The gateways that it uses only as a last resort (`plan.gateways.health.avoidance`)."""
    faults: Mapping[str, Fault] = field(default_factory=dict)
    """What is wrong with each gateway now. One in hold-down has no fault, and a fault of all makes none avoided."""
    partitioned: frozenset[str] = frozenset()
    """Eligible gateways that are partitioned from a member of its group (`ovenbird.plan.gateways.health.partition`)."""
    requested: str = ""
    """The preferred gateway that an operator requested, while that request is pending; otherwise ""."""
    requested_cause: Cause = Cause.MOVE
    trial: str = ""
    """The gateway that is being tried with this router (`ovenbird.plan.gateways.health.trials`); otherwise ""."""
    active: str | None = None
    """The active gateway according to SB; None if it is unknown or there is none."""
    failback: Failback = Failback.DELAYED
    delay_s: float = DEFAULT_DELAY_S
    count: int = 5
    """The desired number of gateways."""
    mode: str = "active-standby"
    pinned: bool = False
    """Whether it is a gateway router, which only the controller moves, never OVN."""
    together: str = ""
    """Routers with the same value share one order and move together; "" means that it moves alone."""
    apart: str = ""
    """Gateway ports with the same value should be on different gateways."""
    merged: tuple[str, ...] = ()
    """The gateway ports that this state stands for, after `merge_group`."""
    missed: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Its gateways and stalled hosts that have not confirmed the last change of its order -> the order they have."""


TOP_PRIORITY = 100
PRIORITY_STEP = 10
"""Leaves a gap to raise a standby above the first gateway without renumbering others.

Priorities must differ, because OVN breaks ties by name.
"""
MAX_PRIORITY = 32767
