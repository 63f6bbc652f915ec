"""What speaks against gateways: bad or held down, no way to SB of their own, pairs that had to be parted.

Findings of `ovenbird.plan.health.assessment`, kept apart for length. Each is (rule, subject, message, hint), and degrades.
"""

from __future__ import annotations

from collections.abc import Iterator

from ovenbird.model.facts import State
from ovenbird.plan.gateways.partition import PairFault, parse_partitions
from ovenbird.plan.health.observation import Report, Snapshot
from ovenbird.plan.health.reason import UNKNOWN_GRACE_S

GatewayFinding = tuple[str, str, str, str]


def gateway_findings(snapshot: Snapshot) -> Iterator[GatewayFinding]:
    """Yield what is wrong with gateways."""
    yield from _failed_checks(snapshot)
    yield from _autonomy(snapshot)
    yield from _separated_pairs(snapshot)
    yield from _unlearned_addresses(snapshot)


def unanswered_next_hops(snapshot: Snapshot) -> Iterator[GatewayFinding]:
    """Yield the next hops that routers depend on and of which a gateway has had no sign for the grace period."""
    bad = {one.name for one in snapshot.fitness if one.bad}
    for name, report in sorted(snapshot.reports.items()):
        for physnet, what, evidence in _unanswered(snapshot, report) if name not in bad else ():
            message = f"gateway {name} on physical network {physnet}: {what} is unknown: {evidence}"
            hint = "Check the next hop's address and VLAN in `ovenbird get externalnetworks`, and the cabling"
            yield "gateway.unknown", name, message, hint


def _unanswered(snapshot: Snapshot, report: Report) -> Iterator[tuple[str, str, str]]:
    """Yield those of one gateway, each with its physical network and the evidence."""
    for physnet, findings in report.facts.fitness.physnets.items():
        for what, found in sorted(findings.items()):
            is_overdue = found.state is State.UNKNOWN and report.elapsed_s(found.since_s) >= UNKNOWN_GRACE_S
            if is_overdue and any(what in router.measured for router in snapshot.routers or ()):
                yield physnet, what, found.evidence


def is_gateway_healthy(snapshot: Snapshot, name: str) -> bool | None:
    """Return whether a gateway is measured to be healthy; None when evidence is missing."""
    if any(one.name == name for one in snapshot.fitness):
        return False
    report = snapshot.reports.get(name)
    if report is None or report.facts.unknown or report.facts.tasks:
        return None
    return None if any(_unanswered(snapshot, report)) else True


def _failed_checks(snapshot: Snapshot) -> Iterator[GatewayFinding]:
    for gateway in snapshot.fitness:
        place = f"{gateway.name} on physical network {gateway.physnet}"
        hint = "declared routers fail over to a healthier gateway, if there is one" if gateway.unfit else ""
        for what in gateway.bad:
            yield "gateway.bad", gateway.name, f"gateway {place}: {what}", hint
        if gateway.unfit and not gateway.bad:
            message = f"gateway {place} is good again and waits for its hold-down; it was unfit: {gateway.unfit}"
            yield "gateway.held_down", gateway.name, message, "it takes routers again by itself"


def _autonomy(snapshot: Snapshot) -> Iterator[GatewayFinding]:
    for one in snapshot.autonomy:
        if one.works_alone is False:
            message = f"gateway {one.name} could not take over without the central tier: {one.why}"
            yield "gateway.needs_central", one.name, message, "see its logs of ovnsb_relay and of the agent"
        if one.path == "copy":
            message = f"ovn-controller of {one.name} reaches no SB member and works on a copy of its own"
            yield "gateway.on_copy", one.name, message, "it fails over, but learns nothing new; see its network"


def _separated_pairs(snapshot: Snapshot) -> Iterator[GatewayFinding]:
    for pair, known in sorted(parse_partitions(snapshot.apart).items(), key=lambda item: sorted(item[0])):
        first, second = sorted(pair)
        subject = f"{first}-{second}"
        if known.why is PairFault.PARTITION:
            message = f"gateways {first} and {second} don't see each other: each router keeps one of them"
            hint = "check the network between them; they come together again by themselves"
        else:
            message = f"gateway {known.lost} is dead, and {first if known.lost == second else second} is alone"
            hint = f"{known.lost} is taken back once it is seen again"
        yield "gateway.apart", subject, message, hint


def _unlearned_addresses(snapshot: Snapshot) -> Iterator[GatewayFinding]:
    for one in snapshot.unlearned:
        message = (
            f"the outside has not learnt that gateway {one.gateway} carries {one.address} ({one.mac}): "
            f"{one.next_hop} answers others there, not this address"
        )
        hint = f"look where the switches before {one.gateway} have {one.mac}; it is announced again and again"
        yield "gateway.not_learnt", one.gateway, message, hint
