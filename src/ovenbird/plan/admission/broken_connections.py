"""Warns about the established connections that a change breaks although it does not forbid them. Pure.

A connection breaks if its server sees another source address, or if its packets no longer pass the conntrack entry
that translates them. `plan.workloads.disruptions` has the changes that disconnect a workload altogether.
"""

from collections.abc import Iterable, Iterator, Mapping
from ipaddress import ip_address, ip_network

from ovenbird.model.objects.kinds import Declared, ExternalNetwork, FloatingIP, Key, LoadBalancer, Network, Port, Router
from ovenbird.model.problems import first_few
from ovenbird.plan.admission.findings import FieldRef, Findings
from ovenbird.plan.capabilities import Capabilities
from ovenbird.plan.objects.gateway_ports import ACTIVE_ACTIVE, floating_ip_gateway_port, gateway_ports_of, is_pinned
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.ipv6 import gateway_port_address6
from ovenbird.plan.objects.load_balancers import is_internal, router_of_balancer
from ovenbird.plan.objects.reachability import router_between

HINT = "apply it at a quiet time; see `ovenbird docs broken-connections`"
Broken = Iterator[tuple[str, str]]
"""The field that causes it, and which connections break."""
Sources = Mapping[tuple[str, int], str]
"""(gateway port, IP version) -> the SNAT address, or "" if there is none."""


def warn_of_broken_connections(
    old: InventoryView, new: InventoryView, changed: Iterable[Key], capabilities: Capabilities, found: Findings
) -> None:
    """Record a warning for each kind of connection that the changed objects break."""
    for key in changed:
        before, after = old.get(key), new.get(key)
        if after is None or key.kind == "Port":  # a deletion forbids the connections through the object
            continue
        broken: Iterable[tuple[str, str]] = ()
        match after.spec:
            case Router() if before:
                broken = _by_router(before, after, old, new)
            case Network(router=str() as router) if (was := old.spec(Network, key.name)) and was.router not in (
                None,
                router,
            ):
                broken = [("router", f"the connections of {key} through Router/{was.router}")]
            case FloatingIP():
                broken = _by_floating_ip(before, after, old)
            case LoadBalancer() as spec:
                if before is not None and _is_relocated(before, after, old, new):
                    broken = [("address", f"the connections through {key}")]
                else:
                    broken = _by_load_balancer(old.spec(LoadBalancer, key.name), spec, old, capabilities)
        for field, what in broken:
            found.warn(f"this change breaks {what}", FieldRef(key, (field,)), hint=HINT)


def _by_router(before: Declared, after: Declared, old: InventoryView, new: InventoryView) -> Broken:
    assert isinstance(before.spec, Router)
    assert isinstance(after.spec, Router)
    was, becomes = list(gateway_ports_of(before)), list(gateway_ports_of(after))
    if not was or not becomes:
        return
    if len({(one.logical_router, one.pinned, one.network) for one in (was[0], becomes[0])}) > 1:
        field = "gateways" if was[0].network == becomes[0].network else "external"
        yield field, "the connections through the router's NAT and load balancers"
        return
    if after.spec.gateways.mode == ACTIVE_ACTIVE and len(was) != len(becomes):
        moved = [one.key for one in old.floating_ips_of(before.name) if _edge(before, one) != _edge(after, one)]
        through = f", and those through {first_few(moved)}" if moved else ""
        if any(_translated(before.spec)) or any(one.snat or one.snat6 or one.outgoing for one in before.spec.externals):
            yield "gateways", f"most outbound connections through the router's SNAT{through}"
        elif moved:
            yield "gateways", f"the connections through {first_few(moved)}"
    elif senders := _with_other_source(before, after, old, new):
        yield "external", f"the outbound connections of {first_few(senders)}, which get another source address"
    elif (prefixes := _translated(before.spec) & _translated(after.spec)) and was[0].address != becomes[0].address:
        yield (
            "external",
            f"the outbound connections from {first_few(sorted(prefixes))}, which get another source address",
        )
    yield from _by_routes(before.spec, after.spec, new)


def _edge(router: Declared, floating_ip: Declared) -> str:
    assert isinstance(floating_ip.spec, FloatingIP)
    gateway_port = floating_ip_gateway_port(router, floating_ip.spec.port)
    return gateway_port.name if gateway_port else ""


def _with_other_source(before: Declared, after: Declared, old: InventoryView, new: InventoryView) -> list[Key]:
    """Return the networks and ports whose connections lose their source address.

    A connection keeps its SNAT address for as long as the router translates it, and anything else to that address.
    """
    externals = [
        each for router in (before, after) if isinstance(router.spec, Router) for each in router.spec.externals
    ]
    ports = sorted({name for external in externals for outgoing in external.outgoing for name in outgoing.ports})
    senders = {network.key: (network.name, "") for network in old.networks_of(before.name)}
    senders |= {Key("Port", name): (port.network, name) for name in ports if (port := old.spec(Port, name))}
    now = {key: _sources(after, *sender, new) for key, sender in senders.items()}
    in_use = {address for sources in now.values() for address in sources.values()} - {""}

    def is_kept(was: str, becomes: str) -> bool:
        return was == becomes or (bool(becomes) and was in in_use)

    return [
        key
        for key, sender in senders.items()
        if not all(is_kept(was, now[key].get(way, was)) for way, was in _sources(before, *sender, old).items())
    ]


def _sources(router: Declared, network: str, port: str, view: InventoryView) -> Sources:
    """Return the SNAT addresses of a network, or of one of its ports."""
    assert isinstance(router.spec, Router)
    inside, settings = view.spec(Network, network), {each.network: each for each in router.spec.externals}
    sources = {}
    for gateway_port in gateway_ports_of(router):
        own, outside = settings[gateway_port.network], view.spec(ExternalNetwork, gateway_port.network)
        outgoing = own.outgoing_address("Port", port) or own.outgoing_address("Network", network)
        sources[gateway_port.name, 4] = outgoing or (gateway_port.address if own.snat else "")
        if inside and inside.cidr6 and outside and outside.cidr6:
            sources[gateway_port.name, 6] = (
                gateway_port_address6(gateway_port, router.spec, outside) if own.snat6 else ""
            )
    return sources


def _translated(router: Router) -> set[str]:
    return {route.to for route in router.routes if route.snat}


def _by_routes(before: Router, after: Router, view: InventoryView) -> Broken:
    was, becomes = _translated(before), _translated(after)
    kept = {route.to for route in before.routes} & {route.to for route in after.routes}
    if translated := sorted((was ^ becomes) & kept):
        yield "routes", f"the outbound connections from {first_few(translated)}, which get another source address"

    changed = {(one.to, one.via) for one in before.routes} ^ {(one.to, one.via) for one in after.routes}
    externals = (view.spec(ExternalNetwork, each.network) for each in (*before.further, *after.further))
    further = [ip_network(cidr) for each in externals if each for cidr in (each.cidr, each.cidr6) if cidr]
    elsewhere = {to for to, via in changed if any(ip_address(via) in prefix for prefix in further)}
    if elsewhere:
        yield "routes", f"the connections to {first_few(sorted(elsewhere))}, which leave by another gateway port"
    lasting = {one.to: one.via for one in before.routes if one.to in kept}
    covered = {to for to, via in changed for wider, hop in lasting.items() if hop != via and _is_part(to, wider)}
    if rerouted := sorted(({to for to, _ in changed} & kept | covered) - elsewhere):
        yield "routes", f"the connections to {first_few(rerouted)} that change their next hop, if it tracks them"


def _is_part(prefix: str, wider: str) -> bool:
    part, whole = ip_network(prefix), ip_network(wider)
    return part.prefixlen > whole.prefixlen and part.network_address in whole


def _by_floating_ip(before: Declared | None, after: Declared, old: InventoryView) -> Broken:
    spec, was = after.spec, before.spec if before else None
    assert isinstance(spec, FloatingIP)
    versions = {4, 6} if spec.address6 else {4}
    if before and isinstance(was, FloatingIP):
        is_same = (was.port, was.network, before.assigned.address) == (spec.port, spec.network, after.assigned.address)
        if not is_same or was.address6 not in (None, spec.address6):
            yield (
                "port" if was.port != spec.port else "address",
                f"the connections of Port/{was.port} through {after.key}",
            )
        elif was.distributed != spec.distributed:
            yield (
                "distributed",
                f"the connections of Port/{was.port} through {after.key}, which gets another MAC address",
            )
        elif was.stateless and not spec.stateless:
            yield "stateless", f"the connections of Port/{was.port} through {after.key}, which were not tracked"
        if was.port == spec.port:
            versions = {6} if is_same and spec.address6 and not was.address6 else set()
    if versions and not _keeps_snat(spec, versions, old):
        yield "port", f"the outbound connections of Port/{spec.port}, which get another source address"


def _keeps_snat(spec: FloatingIP, versions: Iterable[int], old: InventoryView) -> bool:
    """Return whether a port's connections continue with their SNAT address once it has this floating IP."""
    port, router = old.spec(Port, spec.port), old.get(Key("Router", router_between(spec.network, spec.port, old) or ""))
    if port is None or router is None or not isinstance(router.spec, Router) or router.spec.external is None:
        return True  # it has had no external traffic
    outward = router.spec.external
    is_elsewhere = spec.distributed or spec.network != outward.network or router.spec.gateways.mode == ACTIVE_ACTIVE
    if is_elsewhere or spec.stateless or outward.outgoing_address("Port", spec.port):
        return False
    sources = _sources(router, port.network, spec.port, old)
    return all(sources.get((router.name, version)) != "" for version in versions)


def _is_relocated(before: Declared, after: Declared, old: InventoryView, new: InventoryView) -> bool:
    """Return whether a load balancer gets another address, protocol or router."""
    was, becomes = before.spec, after.spec
    assert isinstance(was, LoadBalancer)
    assert isinstance(becomes, LoadBalancer)
    if (was.network, was.protocol, before.assigned.address) != (
        becomes.network,
        becomes.protocol,
        after.assigned.address,
    ):
        return True
    routers = router_of_balancer(was, old), router_of_balancer(becomes, new)
    return was.address6 not in (None, becomes.address6) or (all(routers) and routers[0] != routers[1])


def _by_load_balancer(
    before: LoadBalancer | None, after: LoadBalancer, old: InventoryView, capabilities: Capabilities
) -> Broken:
    was, becomes = _targets(before), _targets(after)
    router = old.get(Key("Router", router_of_balancer(before or after, old) or ""))
    if router is None or not isinstance(router.spec, Router):
        return
    is_external, is_spread = not is_internal(after, old), router.spec.gateways.mode == ACTIVE_ACTIVE
    removed = {target for target in was - becomes if any(listener.port == target[0] for listener in after.ports)}
    if after.protocol == "tcp" and is_external and (outward := router.spec.external):
        # OVN translates replies only for the current targets, unless SNAT or a gateway router happens to do so too.
        has_snat = outward.snat and (outward.snat6 or not after.address6)
        if is_pinned(router) or (has_snat and not capabilities.separates_nat_zones):
            numbers = {number for _, _, number in becomes}
            removed = {target for target in removed if is_spread and target[2] not in numbers}
    elif after.protocol == "tcp":
        return
    if ports := sorted({Key("Port", port) for _, port, _ in removed}):
        what = "the connections from outside to" if after.protocol == "tcp" else "the UDP flows to"
        yield "ports", f"{what} the removed targets {first_few(ports)}"


def _targets(spec: LoadBalancer | None) -> set[tuple[int, str, int]]:
    """Return each listener's port number with the Port and the port number of each of its targets."""
    listeners = spec.ports if spec else ()
    return {(each.port, one.port, one.target_port or each.port) for each in listeners for one in each.targets}
