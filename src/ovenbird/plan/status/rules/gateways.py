"""Health rules for gateways: failed checks, hold-down, dependence on central hosts, partitions and flapping. Pure.

Each finding makes the status DEGRADED.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping

from ovenbird.model.cluster import Cluster
from ovenbird.model.problems import first_few
from ovenbird.model.reports.facts import NO_FACTS, HostFacts, State
from ovenbird.model.reports.loss import NO_LOSS
from ovenbird.model.reports.sections import CpuPressureReport
from ovenbird.plan.chassis.evidence import OPENFLOW_VERSION
from ovenbird.plan.gateways import bfd_timers
from ovenbird.plan.gateways.health.loss import has_loss, own_losses, unattributed_loss
from ovenbird.plan.gateways.health.partition import PairFault, parse_partitions
from ovenbird.plan.gateways.requirements import UPLINK
from ovenbird.plan.gateways.values import Cause
from ovenbird.plan.status.observation import Report, Snapshot
from ovenbird.plan.status.reason import UNKNOWN_GRACE_S, Note, Reason, Remedy, StatusFinding, degraded, unknown, warning
from ovenbird.plan.status.rule import Rule
from ovenbird.plan.status.rules.ip_paths import ip_path_findings
from ovenbird.plan.status.rules.tunnels import tunnel_traffic


def gateway_findings(snapshot: Snapshot) -> Iterator[Reason]:
    """Yield the gateways' faults."""
    losses = list(_losses(gateway_reports(snapshot)))
    yield from losses
    lossy = {reason.subject for reason in losses}
    bad = {gateway.name for gateway in snapshot.fitness if gateway.bad}
    ip_failures = list(ip_path_findings(snapshot, lossy | bad))
    yield from ip_failures
    yield from _failed_checks(snapshot, lossy | {reason.subject for reason in ip_failures})
    yield from _autonomy(snapshot)
    yield from _separated_pairs(snapshot)
    yield from _unlearned_addresses(snapshot)


def unanswered_next_hops(snapshot: Snapshot) -> Iterator[Reason]:
    """Yield the next hops that routers depend on and whose state has been unknown for the whole grace period."""
    bad = {one.name for one in snapshot.fitness if one.bad}
    for name, report in sorted(snapshot.reports.items()):
        for physnet, what, evidence in _unanswered(snapshot, report) if name not in bad else ():
            message = f"gateway {name} on physical network {physnet}: {what} is unknown: {evidence}"
            hint = "Check the next hop's address and VLAN in `ovenbird get externalnetworks`, and the cabling"
            if what == UPLINK:
                hint = (
                    f"Check the load and the errors of its links. If one is faulty, run `ovenbird gateway drain {name}`"
                )
            yield unknown(Rule.GATEWAY_UNKNOWN, name, message, Remedy(hint))


def _unanswered(snapshot: Snapshot, report: Report) -> Iterator[tuple[str, str, str]]:
    """Yield one gateway's unknown next hops and BGP uplinks, each with its physical network and the evidence."""
    for physnet, findings in report.facts.fitness.physnets.items():
        for what, found in sorted(findings.items()):
            is_overdue = found.state is State.UNKNOWN and report.elapsed_s(found.since_s) >= UNKNOWN_GRACE_S
            is_bgp = what == UPLINK and bool(report.facts.bgp)
            if is_overdue and (is_bgp or any(what in router.measured for router in snapshot.all_routers)):
                yield physnet, what, found.evidence


def is_gateway_healthy(snapshot: Snapshot, name: str) -> bool | None:
    """Return whether a gateway is measured to be healthy; None when evidence is missing."""
    if any(one.name == name for one in snapshot.fitness):
        return False
    report = snapshot.reports.get(name)
    if report is None or report.facts.unknown or report.facts.tasks:
        return None
    return None if any(_unanswered(snapshot, report)) else True


def gateway_reports(snapshot: Snapshot) -> dict[str, HostFacts]:
    """Return the gateways' current reports."""
    return {name: one.facts for name, one in sorted(snapshot.reports.items()) if one.facts.fitness.physnets}


def _losses(gateways: Mapping[str, HostFacts]) -> Iterator[Reason]:
    for name, facts in gateways.items():
        if facts.yielded:
            hint = "It returns automatically once a controller has moved them"
            yield degraded(Rule.GATEWAY_YIELDED, name, f"gateway {name} keeps BFD down: {facts.yielded}", Note(hint))
        hint = (
            f"On {name}, run `ip -s link`, and check the cables, and the load, errors and MTU of its switch ports. If "
            f"the link is faulty and not merely full, run `ovenbird gateway drain {name}`"
        )
        for why in own_losses(name, gateways):
            yield degraded(Rule.GATEWAY_LOSS, name, f"gateway {name}: {why}", Remedy(hint))


def bfd_warnings(cluster: Cluster, pressures: Mapping[str, CpuPressureReport], now_s: float) -> Iterator[StatusFinding]:
    """Yield the hosts that are too busy for the BFD timers."""
    for host, message in bfd_timers.warnings(cluster, pressures, now_s):
        yield warning("bfd.busy_host", host, message)


def loss_warnings(snapshot: Snapshot) -> Iterator[StatusFinding]:
    """Yield the losses on physical networks that cannot be attributed to a gateway."""
    reports = snapshot.reports
    gateways = {name: one.facts for name, one in sorted(reports.items()) if one.facts.fitness.loss.uplinks}
    for physnet in sorted({physnet for facts in gateways.values() for physnet in facts.fitness.loss.uplinks}):
        uplinks = {name: one for name, facts in gateways.items() if (one := facts.fitness.loss.uplinks.get(physnet))}
        if slowed := [name for name, one in uplinks.items() if one.slowdown > 1]:
            message = (
                f"the next hops on {physnet} police or lose ARP requests, so {first_few(slowed)} probe them less often"
            )
            yield warning("physnet.arp_policed", physnet, message, Note("see `ovenbird docs physical-network`"))
        if worst := unattributed_loss(physnet, gateways):
            percent, sender, receiver = worst
            message = f"{physnet} loses {percent:.0f} % of the full-size frames from {sender} to {receiver}"
            yield warning("physnet.loss", physnet, message)


def shared_next_hop_warnings(reports: Mapping[str, Report]) -> Iterator[StatusFinding]:
    """Yield the next hops for which two machines answer."""
    shared = {
        what: (name, macs) for name, one in reports.items() for what, macs in one.facts.fitness.shared_next_hops.items()
    }
    for what, (gateway, macs) in sorted(shared.items()):
        remedy = Remedy("Find the switch ports of these MAC addresses, and give one of the machines another address")
        yield warning("gateway.shared_next_hop", gateway, f"two machines answer for the {what}: {macs}", remedy)


def _failed_checks(snapshot: Snapshot, lossy: Collection[str]) -> Iterator[Reason]:
    for gateway in snapshot.fitness:
        place = f"{gateway.name} on physical network {gateway.physnet}"
        hint = "declared routers fail over to a healthier gateway, if there is one" if gateway.unfit else ""
        for what in gateway.bad:
            yield degraded(Rule.GATEWAY_BAD, gateway.name, f"gateway {place}: {what}", Note(hint))
        if not gateway.unfit or gateway.bad or gateway.name in lossy:
            continue
        facts = snapshot.reports[gateway.name].facts if gateway.name in snapshot.reports else NO_FACTS
        if gateway.is_avoided_for_loss and (False in facts.bfd_up.values() or has_loss(facts)):
            message = f"routers avoid gateway {gateway.name}: {gateway.unfit}"
            if down := sorted(host for host, is_up in facts.bfd_up.items() if is_up is False):
                step = f"Allow {tunnel_traffic(snapshot.ipsec)} between {gateway.name} and {first_few(down)}"
                yield degraded(
                    Rule.GATEWAY_LOSS, gateway.name, message, Remedy(f"{step}, and check the links between them")
                )
            else:
                yield degraded(Rule.GATEWAY_LOSS, gateway.name, message)
        else:
            message = f"gateway {place} has recovered and is in hold-down; the failure was: {gateway.unfit}"
            yield degraded(
                Rule.GATEWAY_HELD_DOWN,
                gateway.name,
                message,
                Note("it becomes eligible for routers again automatically"),
            )


def _autonomy(snapshot: Snapshot) -> Iterator[Reason]:
    for one in snapshot.autonomy:
        if one.works_alone is False:
            message = f"gateway {one.name} cannot take over if the central hosts are down: {one.why}"
            yield degraded(
                Rule.GATEWAY_NEEDS_CENTRAL,
                one.name,
                message,
                Remedy("see the logs of ovnsb_relay and the agent on that gateway"),
            )
        if one.path == "copy" and one.failed_peer:
            message = (
                f"{one.name} is serving the routers from its local replica of SB, because {one.failed_peer} failed"
            )
            hint = "it receives changes again once a controller is active and not in maintenance mode"
            yield degraded(Rule.GATEWAY_ON_COPY, one.name, message, Note(hint)).explained_by(one.failed_peer)
        elif one.path == "copy":
            message = f"ovn-controller on {one.name} cannot reach any SB member and is using its local replica"
            yield degraded(
                Rule.GATEWAY_ON_COPY,
                one.name,
                message,
                Note("failover still works, but the gateway receives no changes; check its network"),
            )


def _separated_pairs(snapshot: Snapshot) -> Iterator[Reason]:
    for pair, known in sorted(parse_partitions(snapshot.apart).items(), key=lambda item: sorted(item[0])):
        first, second = sorted(pair)
        subject = f"{first}-{second}"
        ends = ((snapshot.reports.get(one), other) for one, other in ((first, second), (second, first)))
        is_lossy = any(one and one.facts.fitness.loss.hosts.get(other, NO_LOSS).least for one, other in ends)
        if known.why is PairFault.PARTITION and is_lossy:
            message = (
                f"the tunnel between {first} and {second} is too lossy for BFD: each router keeps only one of them"
            )
            hint = "they are paired again automatically"
        elif known.why is PairFault.PARTITION:
            message = (
                f"gateways {first} and {second} are partitioned from each other: each router keeps only one of them"
            )
            hint = "check the network between them; they are paired again automatically"
        else:
            message = f"gateway {known.lost} is down, so {first if known.lost == second else second} has no standby"
            hint = f"{known.lost} is added back automatically when it is reachable again"
        yield degraded(Rule.GATEWAY_APART, subject, message, Note(hint)).on(first, second)


def _unlearned_addresses(snapshot: Snapshot) -> Iterator[Reason]:
    for one in snapshot.unlearned:
        report = snapshot.reports.get(one.gateway)
        if report is not None and OPENFLOW_VERSION in report.facts.switch:
            continue  # the announcements never left the gateway
        message = (
            f"the upstream network has not learned that {one.address} ({one.mac}) is on gateway {one.gateway}: "
            f"{one.next_hop} replies to other addresses there, but not to this one"
        )
        hint = f"look up {one.mac} in the MAC tables of the switches upstream of {one.gateway}; announcements continue"
        yield degraded(Rule.GATEWAY_NOT_LEARNT, one.gateway, message, Remedy(hint))


WINDOW_S = 3600
THRESHOLD = 5
FAILURE_CAUSES = frozenset({Cause.FAILOVER.value, Cause.UNFIT.value, Cause.UNPAIRED.value, PairFault.PARTITION.value})
"""Causes of unplanned gateway changes, as opposed to operator actions and failback."""

Occurrence = tuple[int, str]
"""Unix milliseconds, and the database or router."""


def flapping_warnings(
    elections: Iterable[Occurrence], losses: Iterable[Occurrence], now_s: float
) -> Iterator[StatusFinding]:
    """Yield a warning for each database and for the routers that changed at least five times in the last hour."""
    for database, times in _frequent(elections, now_s):
        message = f"the leader of {database} has changed {times} times in the last hour"
        remedy = Remedy(
            "check the load and disks of the central hosts and the network between them; run `ovenbird events "
            "--since 1h` to see the causes"
        )
        yield warning("database.flapping", database, message, remedy)
    if routers := _frequent(losses, now_s):
        counts = first_few([f"{name} ({times} times)" for name, times in routers])
        message = f"routers have failed over repeatedly in the last hour: {counts}"
        remedy = Remedy("run `ovenbird gateway history` to see the causes")
        yield warning("router.flapping", routers[0][0], message, remedy)


def _frequent(happened: Iterable[Occurrence], now_s: float) -> list[tuple[str, int]]:
    lately = Counter(name for at_ms, name in happened if abs(now_s - at_ms / 1000) < WINDOW_S)
    return [(name, times) for name, times in sorted(lately.items()) if times >= THRESHOLD]
