"""Derives from the host reports how much of a router's traffic each gateway would lose (ADR 0048). Pure."""

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass

from ovenbird.model.problems import first_few
from ovenbird.model.reports.facts import NO_FACTS, ClaimState, HostFacts
from ovenbird.model.reports.loss import CLEARLY, NO_LOSS, Loss, UplinkLoss
from ovenbird.plan.gateways.health.cuts import Link, Reports
from ovenbird.plan.gateways.health.evidence import Evidence, Finding
from ovenbird.plan.gateways.requirements import Requirements
from ovenbird.plan.gateways.snapshot import Snapshot, eligible_gateways, gateway_hosts
from ovenbird.plan.gateways.values import Fault, Gateways

LOSS = "loss"
"""The name of this source's finding."""
LASTING_S = 3.0
"""The wait for partial loss."""
SETTLE_S = 15.0 + LASTING_S
"""Loss is estimated over many seconds, so two gateways never notice the end of a shared loss together."""
ONE_WAY_PERCENT = 12.0
"""The sender's own full-size probes would show loss of this size."""
STRAY_PERCENT = 5.0
"""One lost full-size probe is less than this."""
HEAVY_PERCENT = 10.0
"""With this loss of round trips, TCP is barely usable, and a BFD session goes down every few minutes."""
MTU_PERCENT = 90.0
"""If this many full-size packets are lost while small ones pass, the cause is the MTU."""
ALL = Loss(100.0, 100.0, 100.0)


@dataclass(frozen=True, slots=True, kw_only=True)
class Path:
    """What the traffic of a gateway port passes, besides its gateway."""

    need: Requirements
    gateways: frozenset[str]
    """The eligible ones."""
    senders: frozenset[str] = frozenset()
    """The hosts with its workloads."""
    vlans: frozenset[str] = frozenset()
    """`PHYSNET:VLAN` of the VLAN networks behind the router."""
    macs: frozenset[str] = frozenset()

    def __or__(self, other: Path) -> Path:
        """Return the path of ports that move together."""
        return Path(
            need=self.need | other.need,
            gateways=self.gateways & other.gateways,
            senders=self.senders | other.senders,
            vlans=self.vlans | other.vlans,
            macs=self.macs | other.macs,
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class PathLoss:
    """What one gateway loses on one path."""

    cut_percent: float = 0.0
    """The share of the workloads' hosts that it does not reach at all."""
    loss: Loss = NO_LOSS
    is_measured: bool = True
    is_total: bool = False
    """Whether no packet passes at all."""
    why: str = ""

    @property
    def percent(self) -> float:
        """The estimated total."""
        return self.cut_percent + self.loss.percent

    @property
    def fault(self) -> Fault:
        """How severe it is, if there is any."""
        if self.is_total:
            return Fault.NO_TRAFFIC
        return Fault.HEAVY_LOSS if self.cut_percent or self.percent >= HEAVY_PERCENT else Fault.SLIGHT_LOSS

    def is_clearly_worse(self, other: PathLoss) -> bool:
        """Return whether another gateway loses half as much at most, with confidence intervals that do not overlap."""
        if self.percent < CLEARLY * other.percent:
            return False
        if self.cut_percent > other.percent:
            return True
        return other.is_measured and self.cut_percent + self.loss.least > other.cut_percent + other.loss.most


def has_loss(facts: HostFacts) -> bool:
    """Return whether a gateway's report has anything that `path_loss` could count, apart from cuts."""
    report = facts.fitness.loss
    rates = [report.tunnels, *report.hosts.values()]
    for uplink in report.uplinks.values():
        rates += [uplink.path, uplink.full_size, *uplink.next_hops.values(), *uplink.inbound.values()]
    is_unlearned = any(claim.state is ClaimState.SILENT for claim in facts.outside.claims.values())
    return any(rate and rate.least for rate in rates) or is_unlearned or False in facts.vlans.values()


def path_loss(
    gateway: str, path: Path, gateways: Reports, cuts: Collection[Link], *, counts_partial: bool = True
) -> PathLoss:
    """Return what a gateway loses on a path. `gateways` has the reports of the gateways.

    A link that is merely full has the same partial loss as a faulty one, so that counts only if the operator wants it.
    """
    facts = gateways[gateway]
    report = facts.fitness.loss
    parts = unlearned = list(_unlearned(facts, path))
    if counts_partial:
        uplinks = [
            uplink_loss(gateway, physnet, gateways, path.need.measured) for physnet in sorted(path.need.physnets)
        ]
        parts = [tunnel_loss(gateway, facts, path.senders), *unlearned, *uplinks]
    reasons = [why for loss, why in parts if loss.least]
    cut_percent = 0.0
    if cut := sorted(host for name, host in cuts if name == gateway and host in path.senders):
        cut_percent = 100 * len(cut) / len(path.senders)
        reasons.insert(0, f"its tunnels to {first_few(cut)} are down")
    for vlan in sorted(path.vlans):
        if facts.vlans.get(vlan) is False and any(other.vlans.get(vlan) for other in gateways.values()):
            cut_percent += 100 / len(path.vlans)
            reasons.append(f"its uplink does not receive VLAN {vlan}")
    rates = (report.uplinks[physnet].path for physnet in path.need.physnets & report.uplinks.keys())
    return PathLoss(
        cut_percent=cut_percent,
        loss=_sum(loss for loss, _ in parts),
        is_measured=None not in (report.tunnels, *rates),
        is_total=cut_percent >= 100 or (bool(unlearned) and len(unlearned) == len(path.macs)),
        why="; ".join(reasons),
    )


def evidence(
    losses: Mapping[str, PathLoss], physnets: frozenset[str], gateways: Gateways, *, is_new_controller: bool
) -> Evidence:
    """Return the findings for the losses of the gateways on one path.

    For a new controller they count at once. It would otherwise fail back first.
    """
    findings = {}
    for name, own in losses.items():
        if not own.why:
            continue
        spared = gateways.dead | (gateways.drained if own.fault is Fault.SLIGHT_LOSS else frozenset())
        others = {other: loss for other, loss in losses.items() if other != name and other not in spared}
        better = frozenset(other for other, loss in others.items() if own.is_clearly_worse(loss))
        is_partial = not own.cut_percent
        finding = Finding(
            name=LOSS,
            fault=own.fault,
            why=own.why,
            physnets=physnets,
            better=better,
            wait_s=LASTING_S if is_partial and not is_new_controller else 0.0,
            is_shared=is_partial and not better and any(loss.loss.least for loss in others.values()),
            settle_s=SETTLE_S if is_partial else 0.0,
            partial_loss=own.loss if is_partial else None,
        )
        findings[name] = (finding,)
    return Evidence(findings=findings)


def _unlearned(facts: HostFacts, path: Path) -> Iterator[tuple[Loss, str]]:
    is_policed = any(uplink.slowdown > 1 for uplink in facts.fitness.loss.uplinks.values())
    for mac in sorted(path.macs & facts.outside.claims.keys()):
        if facts.outside.claims[mac].state is ClaimState.SILENT and not is_policed:
            yield ALL, f"its upstream network has not learned {mac}"


def tunnel_loss(gateway: str, facts: HostFacts, hosts: Collection[str]) -> tuple[Loss, str]:
    """Return the mean loss of a gateway's tunnels to these hosts, and its description."""
    report = facts.fitness.loss
    losses = {host: report.hosts.get(host, report.tunnels or NO_LOSS) for host in hosts if host != gateway}
    lossy = {host: loss for host, loss in sorted(losses.items()) if loss.least}
    rate = _sum(lossy.values(), len(lossy)).percent
    why = f"its tunnels to {first_few(list(lossy))} lose {rate:.0f} % of full-size packets" if lossy else ""
    return _sum(losses.values(), len(hosts)), why


def uplink_loss(gateway: str, physnet: str, gateways: Reports, hops: Collection[str] | None = None) -> tuple[Loss, str]:
    """Return the loss that a gateway's uplink causes, to these next hops or any, and its description.

    Lost ARP replies alone are no evidence while any gateway suspects a policer.
    """
    reported = {name: facts.fitness.loss.uplinks for name, facts in gateways.items()}
    uplinks = {name: by_physnet[physnet] for name, by_physnet in reported.items() if physnet in by_physnet}
    if gateway not in uplinks:
        return NO_LOSS, ""
    measured = [(NO_LOSS, "")]
    if all(uplink.slowdown == 1 for uplink in uplinks.values()):
        measured += _probe_losses(gateway, uplinks)
        next_hops = uplinks[gateway].next_hops.items()
        measured += [(loss, f"packets to the {name}") for name, loss in next_hops if hops is None or name in hops]
    for receiver, uplink in uplinks.items():
        for sender, loss in uplink.inbound.items():
            if loss.least and sender in uplinks and _culprit(sender, receiver, uplinks) == gateway:
                measured.append((loss, "full-size packets"))
    loss, what = max(measured, key=lambda entry: (entry[0].least, entry[0].percent))
    loses_small_packets_too = (uplinks[gateway].path or NO_LOSS).percent > loss.percent / 2
    if what and loses_small_packets_too:
        what = "packets"
    return loss, f"its uplink to {physnet} loses {loss.percent:.0f} % of {what}"


def _probe_losses(gateway: str, uplinks: Mapping[str, UplinkLoss]) -> Iterator[tuple[Loss, str]]:
    own = uplinks[gateway]
    yield own.path or NO_LOSS, "packets"
    # Some routers ignore padded requests.
    is_answered = any(uplink.full_size is not None and uplink.full_size.percent < 50 for uplink in uplinks.values())
    if is_answered and own.full_size and own.full_size.percent > STRAY_PERCENT:
        yield own.full_size, "full-size packets"


def _culprit(sender: str, receiver: str, uplinks: Mapping[str, UplinkLoss]) -> str:
    """Return the gateway whose uplink loses the frames between two, or "" if the evidence does not tell."""
    loss = uplinks[receiver].inbound[sender]

    def is_clean(other: Loss | None) -> bool:
        return other is not None and other.most < loss.least

    # A third gateway clears one of the two.
    sends_well = any(is_clean(uplink.inbound.get(sender)) for uplink in uplinks.values())
    receives_well = any(map(is_clean, uplinks[receiver].inbound.values()))
    if sends_well != receives_well:
        return receiver if sends_well else sender

    # Otherwise it is the one that also loses clearly more probes to the next hop.
    probes = {name: [probe_loss for probe_loss, _ in _probe_losses(name, uplinks)] for name in (sender, receiver)}
    for suspect, other in ((sender, receiver), (receiver, sender)):
        if max(rate.least for rate in probes[suspect]) > max(rate.most for rate in probes[other]):
            return suspect
        # The frames have proved the loss, so far fewer probes tell whose it is if the other one loses none at all.
        is_unpoliced = uplinks[suspect].slowdown == uplinks[other].slowdown == 1
        if is_unpoliced and uplinks[other].path == NO_LOSS and CLEARLY * probes[suspect][0].percent >= loss.least:
            return suspect

    # A next hop's replies are small, so only these frames show that large inbound ones are lost.
    at_sender = uplinks[sender]
    is_one_way = loss.least >= ONE_WAY_PERCENT and is_clean(at_sender.inbound.get(receiver))
    sender_loses_nothing = at_sender.full_size == at_sender.path == NO_LOSS and at_sender.slowdown == 1
    return receiver if is_one_way and sender_loses_nothing else ""


def _sum(losses: Iterable[Loss], count: int = 1) -> Loss:
    columns = zip(*((loss.percent, loss.least, loss.most) for loss in losses), strict=True)
    return Loss(*(sum(column) / max(1, count) for column in columns))


def loss_rates(gateway: str, gateways: Reports) -> dict[str, float]:
    """Return a gateway's measured loss in percent, by physical network; "" is the mean of its tunnels."""
    facts = gateways.get(gateway, NO_FACTS)
    report = facts.fitness.loss
    losses = {}
    if report.tunnels and facts.bfd:
        losses[""], _ = tunnel_loss(gateway, facts, {*facts.bfd_up, *report.hosts})
    for physnet, uplink in report.uplinks.items():
        if uplink.path:
            losses[physnet], _ = uplink_loss(gateway, physnet, gateways)
    return {name: round(loss.percent, 1) for name, loss in losses.items()}


def own_losses(name: str, gateways: Reports) -> list[str]:
    """Return the descriptions of the losses that are a gateway's own, whether or not routers move for them."""
    facts = gateways[name]
    own = [tunnel_loss(name, facts, _own_tunnels(name, gateways))]
    for physnet in facts.fitness.loss.uplinks:
        # Loss of probes that no other gateway contradicts may be the upstream router's policing.
        found = {other: uplink_loss(other, physnet, gateways) for other in _measuring(physnet, gateways)}
        if name in found and any(loss.most < found[name][0].least for loss, _ in found.values()):
            own.append(found[name])
    return [why for loss, why in own if loss.least]


def unattributed_loss(physnet: str, gateways: Reports) -> tuple[float, str, str] | None:
    """Return the worst loss between two gateways in percent, its sender and its receiver, unless one causes it."""
    uplinks = {name: gateways[name].fitness.loss.uplinks.get(physnet) for name in gateways}
    inbound = {name: uplink.inbound for name, uplink in uplinks.items() if uplink}
    losses = [(loss.percent, sender, name) for name in inbound for sender, loss in inbound[name].items() if loss.least]
    are_alike = len({bool(uplink_loss(name, physnet, gateways)[0].least) for name in inbound}) == 1
    return max(losses) if losses and are_alike else None


def _measuring(physnet: str, gateways: Reports) -> list[str]:
    return [name for name, facts in gateways.items() if facts.fitness.loss.uplinks.get(physnet, UplinkLoss()).path]


def _own_tunnels(name: str, gateways: Reports) -> set[str]:
    """Return a gateway's peers, except gateways with more lossy tunnels, and those that `tunnel.mtu` covers."""
    counts = {one: sum(bool(loss.least) for loss in its.fitness.loss.hosts.values()) for one, its in gateways.items()}
    facts = gateways[name]
    narrow = {host for host, loss in facts.fitness.loss.hosts.items() if loss.percent >= MTU_PERCENT}
    return {host for host in (*facts.bfd_up, *facts.fitness.loss.hosts) if counts.get(host, 0) <= counts[name]} - narrow


def paths(snapshot: Snapshot) -> dict[str, Path]:
    """Return the path of each managed gateway port. Ports that move together share one."""
    ports = snapshot.ports
    hosts = gateway_hosts(snapshot.cluster, snapshot.reports)
    senders = snapshot.senders()
    by_first_port: dict[str, Path] = {}
    for name, requirements in ports.requirements.items():
        vlans = ports.declared[name].vlans if name in ports.declared else frozenset()
        path = Path(
            need=requirements,
            gateways=eligible_gateways(ports, name, hosts),
            senders=senders.get(name, frozenset()),
            vlans=vlans,
            macs=frozenset({ports.rows[name].mac}),
        )
        first_port = ports.groups[name][0]
        by_first_port[first_port] = by_first_port.get(first_port, path) | path
    return {name: by_first_port[ports.groups[name][0]] for name in ports.requirements}
