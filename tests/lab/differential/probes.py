"""Chooses the packets to send in a site, and the sites that are worth sending them in."""

import itertools
from collections.abc import Iterator

from hypothesis import HealthCheck, Phase, given, seed, settings
from tests.lab.differential.reference import OUTSIDE, Packet, Reference, within
from tests.lab.differential.sites import FAR, SERVICE_PORTS, SOURCE_PORTS, SPOOFED, DeclaredSite, sites

Situation = tuple[object, ...]
SAMPLED = 3
"""Every third packet is enough to compare sites."""
SERVICES = (("icmp", 0), *itertools.product(("tcp", "udp"), SERVICE_PORTS))
SERVICES += tuple(("udp", port, "", source_port) for source_port, port in SOURCE_PORTS)


def generate(count: int, from_seed: int) -> list[DeclaredSite]:
    """Return different sites, always the same ones for a seed."""
    found: dict[str, DeclaredSite] = {}

    @seed(from_seed)
    @settings(
        max_examples=2 * count,
        database=None,
        deadline=None,
        derandomize=False,
        phases=[Phase.generate],
        suppress_health_check=list(HealthCheck),
    )
    @given(sites())
    def collect(site: DeclaredSite) -> None:
        found[str(site)] = site

    collect()
    return list(found.values())[1 : count + 1]  # the first is the smallest possible


def most_varied(candidates: list[DeclaredSite], count: int) -> list[DeclaredSite]:
    """Return the sites that together have the most pairs of features on the path of one packet."""
    pairs = [_feature_pairs(site) for site in candidates]
    covered, chosen = set(), []
    for _ in range(count):
        best = max(range(len(candidates)), key=lambda at: len(pairs[at] - covered))
        covered |= pairs[best]
        chosen.append(candidates[best])
    return chosen


def _feature_pairs(site: DeclaredSite) -> set[Situation]:
    routers = {
        name: [port[key] for port in (spec["external"], *spec.get("further", ())) for key in port if "address" in key]
        for name, spec in site.of_kind("Router").items()
        if "external" in spec
    }
    return {
        pair for each in situations(Reference(site, routers), every=SAMPLED) for pair in itertools.combinations(each, 2)
    }


def situations(model: Reference, *, every: int = 1) -> dict[Situation, list[Packet]]:
    """Return the packets of a site, grouped by the features that they pass and by their result."""
    found: dict[Situation, list[Packet]] = {}
    for packet in itertools.islice(_packets(model), 0, None, every):
        outcomes = model.outcomes(packet)
        if packet.sender == OUTSIDE and packet.source_port and any(each.reason == "routers_own" for each in outcomes):
            continue  # both ports are fixed, so it may belong to a connection that SNAT has made for another packet
        features = {feature for each in outcomes for feature in (*each.path, each.reason or "arrives")}
        origin = _origin(model, packet)
        found.setdefault((f"from {origin}", f"IPv{packet.suffix or 4}", *sorted(features)), []).append(packet)
    return found


def _origin(model: Reference, packet: Packet) -> str:
    if packet.sender == OUTSIDE:
        return OUTSIDE
    if model.seen_by(packet.sender) is not model:
        return "twin"
    owner = model.owner(packet.source)
    return "workload" if owner == packet.sender else "virtual IP" if owner else "other address"


def _packets(model: Reference) -> Iterator[Packet]:
    twins = [port for port in model.ports if model.seen_by(port) is not model]
    for sender, receiver in itertools.permutations(twins, 2):
        yield from (Packet(sender, model.address(sender, ""), model.address(receiver, ""), *each) for each in SERVICES)
    inside = [address for port in model.ports if port not in twins for address in model.addresses(port)]
    inside += [each for guest in model.site.guests.values() for each in guest.extra if not model.owner(each)]
    public = [spec.get(key) for spec in (*model.floating_ips, *model.balancers) for key in ("address", "address6")]
    public = [*filter(None, public), *itertools.chain(*model.router_addresses.values())]
    upstream = [spec[key] for spec in model.externals.values() for key in ("gateway", "gateway6") if key in spec]
    gateways = [address for network in model.networks.values() for address in model.gateway_addresses(network)]
    targets = list(dict.fromkeys((*inside, *public, *upstream, *FAR, *gateways, "192.168.1.99")))
    queries = tuple(("udp", 53, each) for network in model.networks for each in model.names(network)[:1])
    for name, guest in model.site.guests.items():
        if name in twins:
            continue
        own = (*model.addresses(name), *guest.extra)
        for source, target in itertools.product(own, targets) if guest.state == "running" else ():
            if (":" in source) == (":" in target) and target not in own and not _is_own(model, name, target):
                # Only an address that answers ARP is sent to.
                is_resolved = not within(target, model.network(name).get("cidr6" if ":" in target else "cidr"))
                is_resolved |= bool(model.internal_balancers(target))
                is_resolved |= target in gateways or bool(model.owner(target) and model.workload(model.owner(target)))
                yield from (Packet(name, source, target, *each) for each in SERVICES + queries * is_resolved)
        if guest.state == "running" and not model.may_use(name, SPOOFED):
            yield from (
                Packet(name, SPOOFED, each, "udp", 80) for each in inside if ":" not in each and each not in own
            )
    for target in dict.fromkeys((*inside, *public)):
        suffix = "6" if ":" in target else ""
        near = next((each for each in model.externals.values() if within(target, each.get(f"cidr{suffix}"))), None)
        for source in (FAR[bool(suffix)], *([near[f"gateway{suffix}"]] if near else ())):
            yield from (Packet(OUTSIDE, source, target, *each) for each in SERVICES + queries)


def _is_own(model: Reference, port: str, address: str) -> bool:
    """Whether an address is routed to a workload, or is its stateless floating IP, which the manual says not to use."""
    route = model.route_behind_workload(model.router(port), address)
    stateless = [each["port"] for each in model.floating_ips if each.get("stateless") and address in each.values()]
    return port in map(model.workload, [model.owner(route["via"])] if route else stateless)
