"""Tells a cut tunnel from BFD sessions that change one at a time. `loss` and `partition` use the result. Pure."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from ovenbird.model.reports.facts import NO_FACTS, HostFacts
from ovenbird.plan.gateways.snapshot import answers_probes

CUT_S, SLOW_CUT_S = 0.8, 5.0
"""How long a host must have been cut off: if both ends have just seen their session fail, and otherwise."""
UNSTEADY_CUT_S, UNSTEADY_S = 20.0, 60.0
"""How long a cut must last at a host whose link may be full, and for how long a flap of its sessions suggests that."""
LOSSY_PERCENT = 5.0

Reports = Mapping[str, HostFacts]
"""The current reports, by host."""
Link = tuple[str, str]
"""A gateway and a host."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Cuts:
    """The tunnels that are down at a working gateway, although another gateway reaches that host."""

    up: frozenset[Link] | None = None
    """None before the first update."""
    suspects: Mapping[Link, tuple[float, float]] = field(default_factory=dict)
    """Since when, and how long that must last if the host agrees."""
    confirmed: frozenset[Link] = frozenset()
    flapped_s: Mapping[Link, float] = field(default_factory=dict)
    """When a session that had failed alone came up again."""


def find_cuts(before: Cuts, gateways: Collection[str], reports: Reports, now_s: float) -> Cuts:
    """Return the updated cuts. The sessions of a host that fails or boots change one by one, which must not count."""
    links: dict[Link, bool | None] = {}
    for gateway in reports.keys() & gateways:
        links |= {(gateway, host): is_up for host, is_up in _reach(gateway, reports).items()}
    up = frozenset(link for link, is_up in links.items() if is_up)
    down = [link for link, is_up in links.items() if is_up is False]

    def host_sees_down(gateway: str, host: str) -> bool:
        return reports.get(host, NO_FACTS).bfd_up.get(gateway) is False

    def works(gateway: str, host: str, *, trusts_probes: bool = True) -> bool:
        answers = trusts_probes and _only_probes_reach(reports.get(gateway, NO_FACTS), gateway, host)
        return ((gateway, host) in up or answers) and not host_sees_down(gateway, host)

    in_service = set()
    for gateway in {gateway for gateway, _ in down}:
        facts = reports[gateway]
        if facts.held is False and any(works(gateway, host) for host in facts.bfd_up):
            in_service.add(gateway)

    # A cut outlasts the other gateway's session with that host, which may flap or end with a change of the groups.
    confirmed = {(gateway, host) for gateway, host in before.confirmed.intersection(down) if host in reports}
    flapped_s = {link: at_s for link, at_s in before.flapped_s.items() if now_s - at_s < UNSTEADY_S}
    recovered = (link for link, (_, wait_s) in before.suspects.items() if link in up and wait_s == CUT_S)
    flapped_s |= dict.fromkeys(recovered, now_s)

    def is_unsteady(gateway: str, host: str) -> bool:
        """Whether the host has trouble with other gateways too. A full link takes its sessions down one at a time."""
        others = (name for name in gateways if name not in (gateway, host) and name in reports)
        return any((name, host) in flapped_s or _loses_probes(reports[name], host) for name in others)

    suspects = {}
    for gateway, host in down:
        # Probes of many hosts take long to notice a dead one. A host that reports the cut itself is alive.
        is_alive = host_sees_down(gateway, host)
        if gateway not in in_service or not any(works(other, host, trusts_probes=is_alive) for other in gateways):
            continue
        since_s, wait_s = before.suspects.get((gateway, host), (now_s, _wait_s(before, (gateway, host))))
        suspects[gateway, host] = since_s, wait_s
        # A gateway that has left the host's groups has no session with it, so the host can neither agree nor deny.
        has_no_session = host in reports and gateway not in reports[host].bfd_up
        is_inherited = before.up is None and has_no_session
        needed_s = wait_s if is_inherited or host_sees_down(gateway, host) else SLOW_CUT_S
        if now_s - since_s >= (UNSTEADY_CUT_S if host not in gateways and is_unsteady(gateway, host) else needed_s):
            confirmed.add((gateway, host))
    return Cuts(up=up, suspects=suspects, confirmed=frozenset(confirmed), flapped_s=flapped_s)


def _loses_probes(facts: HostFacts, host: str) -> bool:
    loss = facts.fitness.loss.hosts.get(host)
    return loss is not None and loss.percent >= LOSSY_PERCENT


def _wait_s(before: Cuts, link: Link) -> float:
    """Return how long a tunnel that has just been found down at both ends must stay so."""
    if before.up is None:
        return 0.0  # a new controller would otherwise move routers to the gateway that is cut off
    return CUT_S if link in before.up else SLOW_CUT_S


def _reach(gateway: str, reports: Reports) -> dict[str, bool | None]:
    """Return whether a gateway reaches each host. Tunnel probes cover the hosts without a BFD session.

    A full link loses several rounds of probes by chance, so a session that is up outweighs them.
    """
    facts = reports[gateway]
    reached = dict(facts.bfd_up)
    for fault in facts.tunnels.faults if facts.tunnels else ():
        peer_tunnels = reports.get(fault.peer, NO_FACTS).tunnels
        if not fault.path_mtu and peer_tunnels and peer_tunnels.answers and not reached.get(fault.peer):
            reached[fault.peer] = False
    return reached


def out_of_groups(gateways: Collection[str], reports: Reports) -> frozenset[str]:
    """Return those of these gateways that reach hosts without having BFD sessions with them, and so are not dead."""
    tunnels = {name: facts.tunnels for name, facts in reports.items()}
    return frozenset(
        name
        for name in reports.keys() & gateways
        if any(_only_probes_reach(reports[name], name, host) for host in reports) and answers_probes(name, tunnels)
    )


def _only_probes_reach(facts: HostFacts, gateway: str, host: str) -> bool:
    """Return whether a host answers a gateway's probes although the two have no BFD session.

    That happens when the gateway has left the host's HA chassis groups.
    """
    tunnels = facts.tunnels
    if host == gateway or host in facts.bfd_up or tunnels is None or tunnels.silent is None:
        return False
    return facts.held is False and host not in tunnels.silent and all(fault.peer != host for fault in tunnels.faults)
