"""The cells of the table of guarantees, and what each of them must show. Pure.

The expectations follow from one promise: if any gateway can carry a router's IP traffic, one does. They never depend on
a result. Where OVN cannot keep the promise, a `Limit` gives the reason, and the cluster must have said so beforehand.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import Enum

UPLINKS = PLAIN, VLAN, BOND, BGP = "plain", "vlan", "bond", "bgp"
HOSTS = DEDICATED, THREE, TWO = "dedicated", "three", "two"
CONDITIONS = NORMAL, OTHER_DRAINED, NO_DATABASES = "normal", "other-drained", "no-databases"
POWER_LOSS, UPLINK_DOWN, TUNNELS_CUT, IP_DROPPED = "power-loss", "uplink-down", "tunnels-cut", "ip-dropped"
NEXT_HOP_DEAD, UPLINK_LOSSY, DRAIN = "next-hop-dead", "uplink-lossy", "drain"
EVENTS = POWER_LOSS, UPLINK_DOWN, NEXT_HOP_DEAD, TUNNELS_CUT, IP_DROPPED, UPLINK_LOSSY, DRAIN
LOSS_PERCENT = 20
GATEWAY_ROUTER, ACTIVE_ACTIVE, FOREIGN = "gateway-router", "active-active", "foreign"
MODES = "active-standby", "shared", ACTIVE_ACTIVE, GATEWAY_ROUTER
ROUTERS = (*MODES, FOREIGN)
"""Each declared router has the name of its gateway mode."""
DISTRIBUTED = "distributed"
"""A distributed floating IP needs no gateway, so it is judged apart from its router."""
FAULT_LIMIT_MS, PLANNED_LIMIT_MS = 10_000, 1000
LOSS_LIMIT_MS = 45_000
"""Partial loss is estimated over many seconds. Its outage is the time until the last lost packet."""
NORTHD_LIMIT_MS = 10_000
"""ovn-northd notices a dead database server only after two inactivity probes. Only a gateway router waits for that."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Layout:
    """One lab."""

    uplink: str
    hosts: str

    @property
    def name(self) -> str:
        """Its name on the command line and in the results."""
        return f"{self.uplink}-{self.hosts}"

    @property
    def has_tunnel_network(self) -> bool:
        """Whether the hosts have two networks. This alternates, so that each uplink and set of hosts gets both."""
        return (UPLINKS.index(self.uplink) + HOSTS.index(self.hosts)) % 2 == 1


LAYOUTS = {f"{uplink}-{hosts}": Layout(uplink=uplink, hosts=hosts) for uplink in UPLINKS for hosts in HOSTS}


@dataclass(frozen=True, slots=True, kw_only=True)
class Limit:
    """Why OVN cannot move some routers while the databases are down."""

    cause: str
    """Its name in `autonomy.exceptions` of the status."""
    routers: tuple[str, ...]
    reason: str


PINNED = Limit(
    cause="gateway_routers",
    routers=(GATEWAY_ROUTER,),
    reason="OVN binds a gateway router to the one chassis that NB names, so only a write to NB moves it.",
)
WORKLOADS = Limit(
    cause="workloads",
    routers=ROUTERS,
    reason="Without a write to NB, OVN leaves a gateway only when its BFD sessions go down. BFD covers a whole chassis,"
    " so a gateway that stopped it would cut off its own workloads.",
)
PAIR = Limit(
    cause="pair",
    routers=ROUTERS,
    reason="ovn-controller serves no router while all its BFD sessions are down. Both hosts are still running, and"
    " neither can know whether a controller has chosen the other.",
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Case:
    """One event in one lab, or the gateway's return after it."""

    layout: Layout
    condition: str
    event: str
    is_return: bool = False

    @property
    def name(self) -> str:
        """Its key in the results."""
        return f"{self.layout.name} {self.condition} {self.event}{' return' if self.is_return else ''}"

    @property
    def applies(self) -> bool:
        """Whether it is a cell of the table. Partial loss moves no router with BGP, or without the databases."""
        return self.event != UPLINK_LOSSY or (self.layout.uplink != BGP and self.condition != NO_DATABASES)

    @property
    def must_be_refused(self) -> bool:
        """Whether it is a drain that cannot be stored, or that would leave no gateway in service."""
        is_last = self.condition == OTHER_DRAINED and self.layout.hosts != THREE
        return self.event == DRAIN and (is_last or self.condition == NO_DATABASES)

    @property
    def limit(self) -> Limit | None:
        """What keeps routers from failing over in this event."""
        if self.condition != NO_DATABASES or self.event == DRAIN:
            return None
        if self.layout.hosts != DEDICATED and self.event in (UPLINK_DOWN, NEXT_HOP_DEAD, IP_DROPPED):
            return WORKLOADS
        return PAIR if (self.layout.hosts, self.event) == (TWO, TUNNELS_CUT) else PINNED

    def is_excused(self, router: str) -> bool:
        """Return whether a router may stay down until the gateway returns."""
        return self.limit is not None and router in self.limit.routers

    def outage_limit_ms(self, router: str) -> int:
        """Return the longest outage that keeps the promise. Without the databases, a return is no planned move."""
        is_central_lost = self.event == POWER_LOSS and self.layout.hosts != DEDICATED and not self.is_return
        if router == GATEWAY_ROUTER and is_central_lost:
            return NORTHD_LIMIT_MS + FAULT_LIMIT_MS
        if self.event == UPLINK_LOSSY and router != DISTRIBUTED and not self.is_return:
            return LOSS_LIMIT_MS
        is_planned = self.event == DRAIN or (self.is_return and self.condition != NO_DATABASES)
        return PLANNED_LIMIT_MS if is_planned or router == DISTRIBUTED else FAULT_LIMIT_MS

    def keeps_connections(self, router: str) -> bool:
        """Return whether connection replication covers a router in this case."""
        preempts = self.is_return and self.condition == NO_DATABASES
        return self.must_be_refused or not (router == GATEWAY_ROUTER or preempts or self.is_excused(router))


@dataclass(frozen=True, slots=True, kw_only=True)
class Impact:
    """What the workloads of one router have seen."""

    outage_ms: int | None
    """The longest loss in any of its services; None if one has not resumed."""
    service: str
    """The service with that loss."""
    connections: int
    survived: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Attempt:
    """An earlier result of a case."""

    commit: str
    machine: str
    failures: Sequence[str]


class Result(Enum):
    """How a cell counts."""

    SURVIVED = "survived"
    LIMITED = "down by a known limit"
    FAILED = "failed"


@dataclass(frozen=True, slots=True, kw_only=True)
class Cell:
    """The result of one case."""

    case: Case
    routers: Mapping[str, Impact]
    status_error: str = ""
    """What was untrue in the status."""
    was_refused: bool = False
    is_limit_reported: bool = False
    """Whether `status` and `check` had reported the case's limit."""
    machine: str = ""
    """When and on what it was measured."""
    commit: str = ""
    earlier: Sequence[Attempt] = ()
    """The results that this one has replaced, oldest first."""

    @property
    def result(self) -> Result:
        """Whether all routers had traffic in time, some stayed down as the cluster had said, or neither."""
        if any(self.failures()):
            return Result.FAILED
        outages = ((impact.outage_ms, self.case.outage_limit_ms(router)) for router, impact in self.routers.items())
        is_down = any(outage_ms is None or outage_ms > limit_ms for outage_ms, limit_ms in outages)
        return Result.LIMITED if is_down else Result.SURVIVED

    def after(self, replaced: Cell) -> Cell:
        """Return this cell with the attempts of the one that it replaces."""
        attempt = Attempt(commit=replaced.commit, machine=replaced.machine, failures=tuple(replaced.failures()))
        return replace(self, earlier=(*replaced.earlier, attempt))

    def failures(self) -> Iterator[str]:
        """Yield what contradicts the expectation."""
        case = self.case
        if self.was_refused != case.must_be_refused:
            yield f"the drain was {'refused' if self.was_refused else 'not refused'}"
        if case.limit is not None and not case.is_return and not self.is_limit_reported:
            yield f"status and check did not both report the limit `{case.limit.cause}`"
        if self.status_error:
            yield self.status_error
        for router, impact in self.routers.items():
            must_resume = case.is_return or not case.is_excused(router)
            if must_resume and impact.outage_ms is None:
                yield f"{router}: {impact.service} did not resume"
            elif must_resume and (impact.outage_ms or 0) > case.outage_limit_ms(router):
                yield f"{router}: {impact.service} stopped for {impact.outage_ms} ms"
            if case.keeps_connections(router) and impact.survived < impact.connections:
                yield f"{router}: {impact.connections - impact.survived} of {impact.connections} connections broke"
