"""Which pings show whether workloads reach each other and the outside: few, over all networks, hosts and addresses."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from ipaddress import IPv6Address, IPv6Network
from itertools import chain, zip_longest

from ovenbird.model.addresses6 import is_link_local
from ovenbird.model.objects import ExternalNetwork, FloatingIP, Key, Network, Port, Router
from ovenbird.plan.declared.inventory import InventoryView
from ovenbird.plan.declared.mtu import CompileContext, network_mtu
from ovenbird.plan.northbound.multi_external import default_network
from ovenbird.plan.northbound.pinning import target_address
from ovenbird.plan.packet.endpoints import Endpoint
from ovenbird.plan.packet.flow import DropReason, Flow, Protocol, flow_of

MAX_WORKLOADS = 30
"""That ping; of more, some of every network on every host."""
DEFAULT_PING_BYTES = 84
"""Size of what ping(8) sends."""
SYN_BYTES, SYN6_BYTES = 40, 60
"""Size of what begins a connection of TCP."""
_LOCAL = IPv6Network("fc00::/7")
"""Unique local addresses: nobody outside leads back to them."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Ping:
    """One ping that should be answered."""

    about: str
    """What it shows: network, router, outside, floating IP, or named."""
    source: Endpoint
    target: Endpoint
    host: str
    """Host of the source."""
    mtu: int
    """Size of the greatest packet that should pass; of datagrams, which are short, 0."""
    flow: Flow
    receiver: str = ""
    """Port of the workload that gets it, if it is one."""


def sample_ports(places: Mapping[str, str], view: InventoryView) -> list[str]:
    """Return the ports that ping: one of each network on each host, then a second one, and so on."""
    groups: dict[tuple[str, str], list[str]] = {}
    for port, host in sorted(places.items()):
        if spec := view.spec(Port, port):
            groups.setdefault((spec.network, host), []).append(port)
    turns = zip_longest(*(groups[key] for key in sorted(groups)))
    return [port for port in chain.from_iterable(turns) if port is not None][:MAX_WORKLOADS]


def pings_of(
    ports: Sequence[str],
    places: Mapping[str, str],
    view: InventoryView,
    context: CompileContext,
    protocol: Protocol = Protocol(),  # noqa: B008 - it is frozen
) -> list[Ping]:
    """Return the pings of these ports, by both families; `places` says which host each attached port is on.

    With TCP and UDP it is other workloads that are asked: routers outside need not answer.
    """
    found = []
    for port in ports:
        others = [other for other in (*ports[ports.index(port) + 1 :], *ports) if other != port]
        for ipv6 in (False, True):
            for about, target in _targets(port, others, places, view, ipv6=ipv6):
                ping = ping_to(port, target, about, places, view, context, protocol)
                if isinstance(ping, Ping) and not (protocol.port and about == "outside"):
                    found.append(ping)
    return found


def ping_to(
    port: str,
    target: Endpoint,
    about: str,
    places: Mapping[str, str],
    view: InventoryView,
    context: CompileContext,
    protocol: Protocol,
) -> Ping | DropReason:
    """Return one port's ping of somebody, or why there cannot be one."""
    source = Endpoint(Key("Port", port))
    flow = flow_of(source, target, protocol, view)
    if isinstance(flow, DropReason):
        return flow
    mtu = min(_mtu(port, view, context), _mtu_of(target, port, view, context))
    if protocol.port:
        mtu = 0 if protocol.name == "udp" else SYN6_BYTES if ":" in target.address else SYN_BYTES
    return Ping(
        about=about,
        source=source,
        target=target,
        host=places[port],
        mtu=mtu,
        flow=flow,
        receiver=_receiver(target, view),
    )


def _targets(
    port: str, others: Sequence[str], places: Mapping[str, str], view: InventoryView, *, ipv6: bool
) -> Iterator[tuple[str, Endpoint]]:
    """Yield whom a port pings: a neighbor, somebody behind its router, the upstream router, and a floating IP."""
    spec = view.spec(Port, port)
    network = view.spec(Network, spec.network) if spec else None
    if spec is None or network is None or not (own := _address(port, view, ipv6=ipv6)):
        return
    elsewhere = sorted(others, key=lambda other: places[other] == places[port])  # first those on other hosts
    networks = {
        other: found.network
        for other in elsewhere
        if (found := view.spec(Port, other)) and _address(other, view, ipv6=ipv6)
    }
    near = next((other for other, name in networks.items() if name == spec.network), None)
    if near:
        yield "network", Endpoint(Key("Port", near), _address(near, view, ipv6=ipv6))
    if network.router is None:
        return
    behind = [
        other for other, name in networks.items() if getattr(view.spec(Network, name), "router", "") == network.router
    ]
    routed = next((other for other in behind if networks[other] != spec.network), None)
    if routed:
        yield "router", Endpoint(Key("Port", routed), _address(routed, view, ipv6=ipv6))
    router = view.spec(Router, network.router)
    way_out = default_network(router, view, ipv6=ipv6) if router else None
    own_fips: list[str | None] = [each.network for _, each in _floating_ips(port, view, ipv6=ipv6)]
    is_translated = bool(own_fips) or any(
        leg.snat6 if ipv6 else leg.snat for leg in (router.externals if router else ()) if leg.network == way_out
    )
    if upstream := _upstream(own, way_out, view, is_translated=is_translated):
        yield "outside", Endpoint(None, upstream)
    if not is_translated:
        return  # a workload behind the same router would answer from its own address, which no program takes
    # Who has a floating IP leaves by its network, and only what is there is reached without routers outside.
    reached = set(own_fips) or {way_out}
    leading = (
        end for other in behind for end, each in _floating_ips(other, view, ipv6=ipv6) if each.network in reached
    )
    if (floating := next(leading, None)) is not None:
        yield "floating IP", floating


def _upstream(own: str, way_out: str | None, view: InventoryView, *, is_translated: bool) -> str:
    """Return the address of the upstream router, "" if none is known that could answer this sender."""
    external = view.spec(ExternalNetwork, way_out)
    if external is None or ":" not in own:
        return external.gateway or "" if external else ""
    upstream = external.gateway6 or ""
    if not upstream or is_link_local(upstream):
        return ""
    is_known = is_translated or IPv6Address(own) not in _LOCAL
    return upstream if is_known or IPv6Address(upstream) in _LOCAL else ""


def _floating_ips(port: str, view: InventoryView, *, ipv6: bool) -> Iterator[tuple[Endpoint, FloatingIP]]:
    """Yield the floating IPs that lead to a port."""
    for user in sorted(view.users(Key("Port", port))):
        found = view.get(user)
        if found is not None and isinstance(found.spec, FloatingIP):
            address = found.spec.address6 if ipv6 else found.assigned.address
            if address:
                yield Endpoint(user, address), found.spec


def _address(port: str, view: InventoryView, *, ipv6: bool) -> str:
    declared = view.get(Key("Port", port))
    return target_address(declared, view, ipv6=ipv6) if declared else ""


def _receiver(target: Endpoint, view: InventoryView) -> str:
    """Return the port that packets to somebody come to, "" if it is not known to be a certain one."""
    declared = view.get(target.key) if target.key is not None else None
    match declared.spec if declared else None:
        case FloatingIP(port=port):
            return port
        case Port():
            return declared.name if declared else ""
    return ""


def _mtu(port: str, view: InventoryView, context: CompileContext) -> int:
    spec = view.spec(Port, port)
    network = view.spec(Network, spec.network) if spec else None
    return network_mtu(network, view.spec(Router, network.router), context) if network else DEFAULT_PING_BYTES


def _mtu_of(target: Endpoint, port: str, view: InventoryView, context: CompileContext) -> int:
    """Return what a target takes: a workload by its network, others by the external network on the way from a port."""
    if receiver := _receiver(target, view):
        return _mtu(receiver, view, context)
    spec = view.spec(Port, port)
    network = view.spec(Network, spec.network) if spec else None
    router = view.spec(Router, network.router) if network else None
    external = view.spec(ExternalNetwork, default_network(router, view, ipv6=":" in target.address)) if router else None
    return external.mtu if external else DEFAULT_PING_BYTES
