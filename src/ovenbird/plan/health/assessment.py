"""Is the cluster healthy, and if not, where? One verdict from one snapshot, by rules that each stand alone. Pure.

docs/health.md lists the rules. Those of databases, hosts, gateways and the data path are in `health_*.py`.

"Could not ask" alone never makes anything down: `tests/core/health/test_health.py` holds this as a property.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass

from ovenbird.model.facts import NorthdState
from ovenbird.plan.health.bfd_sessions import down_by_bfd, sessions_needed
from ovenbird.plan.health.certificates import certificate_problems
from ovenbird.plan.health.observation import HEARTBEAT_STALE_S as HEARTBEAT_STALE_S  # noqa: PLC0414 - exported
from ovenbird.plan.health.observation import Chassis, Controller, Northd, RouterView, Snapshot
from ovenbird.plan.health.reason import HealthStatus, Reason, because, degraded, down, unknown
from ovenbird.plan.health.rules.addresses import address_rules
from ovenbird.plan.health.rules.databases import database_rules
from ovenbird.plan.health.rules.gateways import gateway_findings, unanswered_next_hops
from ovenbird.plan.health.rules.hosts import host_rules
from ovenbird.plan.health.rules.load_balancers import load_balancer_rules
from ovenbird.plan.health.rules.pacemaker import pacemaker_rules
from ovenbird.plan.health.rules.tunnels import tunnel_rules
from ovenbird.plan.health.rules.workloads import workload_rules

CONFIRM_STALE_S = 10.0
"""Twice the time after which a controller whose writes are not confirmed gives up."""
LAG_GRACE_S = 10.0
"""A chassis may take so long to confirm what is in SB."""


@dataclass(frozen=True, slots=True)
class Health:
    """The verdict and every reason for it, worst first."""

    verdict: HealthStatus
    reasons: tuple[Reason, ...] = ()

    def about(self, section: str, subject: str) -> HealthStatus:
        """Return the verdict on one subject of a section."""
        return worst(reason for reason in self.reasons if reason.section == section and reason.subject == subject)


SEVERITY = (HealthStatus.HEALTHY, HealthStatus.DEGRADED, HealthStatus.DOWN)


def worst(reasons: Iterator[Reason] | tuple[Reason, ...] | list[Reason]) -> HealthStatus:
    """Return the worst verdict among reasons; healthy when there are none."""
    return max((reason.verdict for reason in reasons), key=SEVERITY.index, default=HealthStatus.HEALTHY)


def evaluate_health(snapshot: Snapshot) -> Health:
    """Return the verdict on a snapshot."""
    reasons = [reason for rule in RULES for reason in rule(snapshot)]
    ordered = sorted(reasons, key=lambda reason: SEVERITY.index(reason.verdict), reverse=True)
    return Health(worst(ordered), tuple(ordered))


def northd_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Judge ovn-northd."""
    if not snapshot.northds:
        return
    by_state: dict[NorthdState, list[Northd]] = {state: [] for state in NorthdState}
    for northd in snapshot.northds:
        by_state[northd.state].append(northd)
    active, unasked = by_state[NorthdState.ACTIVE], by_state[NorthdState.UNKNOWN]
    told = ", ".join(f"{northd.host} {northd.state.value}{_age_suffix(northd.age_s)}" for northd in snapshot.northds)
    if not active and not unasked and any(northd.age_s is not None for northd in by_state[NorthdState.STANDBY]):
        yield degraded("northd.taking_over", "northd", f"no ovn-northd says that it is active yet: {told}")
    elif not active and not unasked:
        hint = "no change reaches a chassis; packets still flow"
        yield down("northd.none_active", "northd", f"no ovn-northd is active: {told}", hint)
    elif not active:
        yield unknown("northd.unknown_active", "northd", f"no ovn-northd is known to be active: {told}")
    if len(active) > 1:
        yield degraded("northd.two_active", "northd", f"more than one ovn-northd says it is active: {told}")
    for northd in snapshot.northds:
        yield from _northd(northd, is_covered=bool(active))


def _northd(northd: Northd, *, is_covered: bool) -> Iterator[Reason]:
    if northd.state in (NorthdState.STOPPED, NorthdState.PAUSED):
        yield degraded("northd.missing", "northd", f"ovn-northd on {northd.host} is {northd.state.value}")
    elif northd.state is NorthdState.UNKNOWN and northd.hangs:
        message = f"ovn-northd on {northd.host} runs and does not answer: it hangs, or is busy with a great change"
        hint = f"if it stays so, end its process on {northd.host}: the agent starts it anew"
        yield degraded("northd.hangs", "northd", message, hint)
    elif northd.state is NorthdState.UNKNOWN and is_covered:
        message = f"ovn-northd on {northd.host} could not be asked{because(northd.why)}"
        yield unknown("northd.unknown", "northd", message)


def progress_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Judge whether what NB asks for reaches SB, whatever ovn-northd says of itself."""
    silent_s = snapshot.northd_silent_s
    if silent_s is None or silent_s <= snapshot.northd_timeout_s:
        return
    active = ", ".join(one.host for one in snapshot.northds if one.state is NorthdState.ACTIVE)
    message = (
        f"ovn-northd has written nothing to SB for {silent_s:.0f} s: NB asks for {snapshot.nb_cfg}, "
        f"SB has {snapshot.sb_has}"
    )
    hint = f"see ovn-northd.log{f' on {active}' if active else ''}: no change reaches a chassis; packets still flow"
    yield degraded("northd.behind", "northd", message, hint)


def _age_suffix(age_s: float | None) -> str:
    return "" if age_s is None else f" ({age_s:.0f} s ago)"


def active_controller(seen: Controller) -> str | None:
    """Return who acts as controller; "" for nobody, though one may be written down, and None if it is not known."""
    if seen.holder and seen.confirmed_age_s is not None and seen.confirmed_age_s > CONFIRM_STALE_S:
        return "" if seen.nb_epoch is not None else None
    return seen.holder


def controller_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Judge the controller."""
    seen = snapshot.controller
    if seen.holder is None or seen.epoch is None:
        yield unknown("controller.unknown", "controller", f"who acts as controller is not known{because(seen.why)}")
        return
    if not seen.holder:
        yield degraded("controller.none", "controller", "nobody acts as controller: declared changes wait")
        return
    if seen.nb_epoch is not None and seen.nb_epoch != seen.epoch:
        message = f"NB is fenced with epoch {seen.nb_epoch}, but {seen.holder} acts with epoch {seen.epoch}"
        yield degraded("controller.fence", "controller", f"{message}: a take-over is under way")
    if seen.nb_epoch is None:
        yield unknown("controller.unknown", "controller", f"what NB holds is not known{because(seen.why)}")
    if seen.confirmed_age_s is not None and seen.confirmed_age_s > CONFIRM_STALE_S:
        age = f"{seen.confirmed_age_s:.0f} s"
        message = f"{seen.holder} has had no write to NB confirmed for {age}{because(seen.why)}"
        yield degraded("controller.silent", "controller", message)
    declared, held = seen.declared_revision, seen.nb_revision
    if declared is not None and held is not None and held < declared:
        yield degraded("controller.behind", "controller", f"NB holds revision {held}, declared is {declared}")


def chassis_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Judge each chassis."""
    for chassis in snapshot.chassis:
        name = chassis.name
        if not chassis.declared:
            message = f"{name} is registered in SB but is no host of this cluster"
            yield degraded("chassis.undeclared", name, message, "remove it, or declare the host")
            continue
        if chassis.registered is None:
            yield unknown("chassis.unknown", name, f"whether {name} is registered is not known{because(chassis.why)}")
        elif not chassis.registered:
            yield degraded("chassis.unregistered", name, f"{name} is not registered in SB")
        if chassis.heartbeat_age_s is None:
            message = f"whether the agent of {name} lives is not known{because(chassis.heartbeat_why)}"
            yield unknown("chassis.agent_unknown", name, message)
        elif chassis.heartbeat_age_s > HEARTBEAT_STALE_S:
            age = f"{chassis.heartbeat_age_s:.0f} s"
            yield unknown("chassis.agent_silent", name, f"the agent of {name} has given no sign for {age}")
        else:
            yield from _daemons(chassis)
        if chassis.registered and _lags(snapshot, chassis.nb_cfg):
            has = f"it has nb_cfg {chassis.nb_cfg or 0} of {snapshot.sb_cfg}"
            message = f"{name} is slow: it lacks the latest changes ({has})"
            yield degraded("chassis.lagging", name, message)


def _daemons(chassis: Chassis) -> Iterator[Reason]:
    for daemon in chassis.dead_daemons:
        yield degraded("chassis.daemon_dead", chassis.name, f"{daemon} does not run on {chassis.name}")
    if chassis.connected is False:
        message = f"ovn-controller of {chassis.name} is not connected to SB"
        hint = "without it, a standby gateway does not take over"
        yield degraded("chassis.disconnected", chassis.name, message, hint)


def _lags(snapshot: Snapshot, nb_cfg: int | None) -> bool:
    if snapshot.sb_cfg is None:
        return False
    is_recent = snapshot.sb_cfg_age_s is not None and snapshot.sb_cfg_age_s <= LAG_GRACE_S
    return (nb_cfg or 0) < (snapshot.sb_cfg_due if is_recent else snapshot.sb_cfg)


def unreachable_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Name hosts that their peers hear no more: BFD knows it long before a heartbeat is missed."""
    for name in sorted(down_by_bfd(snapshot)):
        by = ", ".join(sorted({one.host for one in snapshot.bfd if one.peer == name and one.up is False}))
        message = f"{name} is dead or cut off: {by} hear it no more"
        yield degraded("chassis.dead", name, message, f"see its power and its network; what {name} last said is old")


def bfd_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Judge the BFD sessions that gateway groups need."""
    told = {
        (one.host, one.peer): one.up for one in snapshot.bfd if one.up is not None and one.age_s <= HEARTBEAT_STALE_S
    }
    for first, second in sessions_needed(snapshot.routers or ()):
        ends = [told[pair] for pair in ((first, second), (second, first)) if pair in told]
        subject = f"{first}-{second}"
        if not ends:
            yield unknown("bfd.unknown", subject, f"BFD between {first} and {second} is not known")
        elif not all(ends):
            yield degraded("bfd.down", subject, f"BFD between {first} and {second} is down")


def is_gateway_up(snapshot: Snapshot, name: str) -> bool | None:
    """Tell whether a gateway lives, by its registration and by what others see of it; None when nobody can tell."""
    seen = next((chassis for chassis in snapshot.chassis if chassis.name == name), None)
    if seen is not None and seen.registered is False:
        return False
    fresh = [one for one in snapshot.bfd if one.up is not None and one.age_s <= HEARTBEAT_STALE_S]
    by_others = [one.up for one in fresh if one.peer == name]
    if by_others:
        # What it last said of itself counts for nothing against those who no longer hear it.
        return any(by_others)
    if any(one.up for one in fresh if one.host == name):
        return True
    if seen is None or seen.registered is None or seen.heartbeat_age_s is None:
        return None
    return True if seen.heartbeat_age_s <= HEARTBEAT_STALE_S else None


def gateway_liveness(snapshot: Snapshot) -> dict[str, bool | None]:
    """Tell of every gateway that carries a router, or may, whether it lives."""
    names = {name for router in snapshot.routers or () for name in _candidates(router)}
    return {name: is_gateway_up(snapshot, name) for name in names}


def router_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Judge each router with an external leg."""
    if snapshot.routers is None:
        yield unknown(
            "router.unknown", "routers", f"who carries the routers is not known{because(snapshot.routers_why)}"
        )
        return
    live = gateway_liveness(snapshot)
    stranded = [router.name for router in snapshot.routers if _has_no_gateway(router, live)]
    verdict = HealthStatus.DOWN if len(stranded) == len(snapshot.routers) else HealthStatus.DEGRADED
    for router in snapshot.routers:
        if router.name in stranded:
            yield _no_gateway_reason(router, verdict)
        elif router.active is None:
            message = f"which gateway carries {router.name} is not known{because(router.why)}"
            yield unknown("router.unknown", router.name, message)
        else:
            yield from _redundancy_reasons(router, live, snapshot.drained)


def gateway_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Judge gateways as such: their fitness, their ways to SB, and their sight of each other."""
    yield from (degraded(*found) for found in gateway_findings(snapshot))
    yield from (unknown(*found) for found in unanswered_next_hops(snapshot))


def why_unhealthy(snapshot: Snapshot, router: RouterView, name: str) -> str:
    """Return why a gateway must not carry a router while others can; "" when there is no reason, or none is known."""
    if router.lacking is not None:
        return router.lacking.get(name, "")
    there = (one for one in snapshot.fitness if one.name == name and one.physnet == router.physnet)
    return next((one.unfit or "; ".join(one.bad) for one in there), "")


def _candidates(router: RouterView) -> set[str]:
    return {name for name, _ in router.gateways} | ({router.active} if router.active else set())


def _has_no_gateway(router: RouterView, live: dict[str, bool | None]) -> bool:
    return router.active == "" or (router.active is not None and live.get(router.active) is False)


def _no_gateway_reason(router: RouterView, verdict: HealthStatus) -> Reason:
    carrier = f"{router.active} is dead and nobody took over" if router.active else "no gateway has claimed it"
    candidates = ", ".join(name for name, _ in router.gateways)
    # Without any in SB, there is no gateway for it, or ovn-northd has not told SB yet.
    hint = f"candidates: {candidates}" if candidates else "SB has no gateway for it: see `ovenbird gateway list`"
    message = f"{router.name} has no gateway: {carrier}"
    return Reason(verdict=verdict, rule="router.no_gateway", subject=router.name, message=message, hint=hint)


def _redundancy_reasons(router: RouterView, live: dict[str, bool | None], drained: frozenset[str]) -> Iterator[Reason]:
    wanted = router.gateways[0][0] if router.gateways else router.active
    if router.active != wanted:
        message = f"{router.name} is carried by {router.active}, most wanted is {wanted}"
        yield degraded("router.moved", router.name, message)
    dead = [name for name, _ in router.gateways if live.get(name) is False]
    if len(router.gateways) > 1 and len(router.gateways) - len(dead) <= 1:
        message = f"{router.name} has no standby left: {', '.join(dead)} dead"
        yield degraded("router.last_gateway", router.name, message, "the next failure takes it down")
        return
    others = standbys(router, live)
    if others and drained.issuperset(others):
        message = f"{router.name} has nothing left to fail over to: {', '.join(others)} drained"
        hint = f"`ovenbird gateway undrain {others[0]}` when the work on it is done"
        yield degraded("router.drained_standby", router.name, message, hint)


def standbys(router: RouterView, live: Mapping[str, bool | None]) -> list[str]:
    """Return the gateways that would carry a router next, drained ones included; `live` as `lives` tells it."""
    return [name for name, _ in router.gateways if name != router.active and live.get(name) is not False]


def certificate_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Judge the hosts' certificates."""
    yield from (
        degraded(*found)
        for found in certificate_problems(snapshot.certificates, snapshot.at_s, snapshot.manual_tls_dir)
    )


def problem_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Pass on what the controller reports."""
    for problem in snapshot.problems or ():
        yield degraded("problem", problem.subject, f"{problem.subject}: {problem.detail}")


RULES: tuple[Callable[[Snapshot], Iterator[Reason]], ...] = (
    unreachable_rules,
    host_rules,
    database_rules,
    pacemaker_rules,
    northd_rules,
    progress_rules,
    controller_rules,
    chassis_rules,
    bfd_rules,
    router_rules,
    gateway_rules,
    tunnel_rules,
    address_rules,
    workload_rules,
    load_balancer_rules,
    certificate_rules,
    problem_rules,
)
