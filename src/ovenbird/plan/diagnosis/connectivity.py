"""Selects a few connectivity probes that cover all networks, hosts and types of address, and explains failures."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from ipaddress import IPv6Address, IPv6Network
from itertools import chain, pairwise, zip_longest

from ovenbird.model.cluster import IpsecStage
from ovenbird.model.ipv6 import is_link_local
from ovenbird.model.objects.kinds import ExternalNetwork, FloatingIP, Key, Network, Port, Router
from ovenbird.plan.northbound.reply_routes import default_network, target_address
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.mtu import CompileContext, is_bridged, network_mtu
from ovenbird.plan.status.reason import Reason
from ovenbird.plan.status.rules.ipsec import no_keys
from ovenbird.plan.status.rules.tunnels import tunnel_down, tunnel_too_small
from ovenbird.plan.trace.endpoints import Endpoint
from ovenbird.plan.trace.flow import DropReason, Flow, Protocol, flow_of

MAX_WORKLOADS = 30
"""Maximum number of workloads that send probes. Above that, each network on each host is sampled."""
DEFAULT_PING_BYTES = 84
"""The packet size that ping(8) uses by default."""
SYN_BYTES, SYN6_BYTES = 40, 60
"""The size of a TCP SYN packet over IPv4 and IPv6."""
_LOCAL = IPv6Network("fc00::/7")
"""Unique local addresses, to which external networks have no return route."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Ping:
    """One ping that should be answered."""

    about: str
    """What the ping tests: network, router, outside, floating IP, or named."""
    source: Endpoint
    target: Endpoint
    host: str
    """Host of the source."""
    mtu: int
    """The largest packet size that should pass; 0 for UDP probes, which are short."""
    flow: Flow
    receiver: str = ""
    """The Port of the receiver, if it is a workload."""


def sample_ports(places: Mapping[str, str], view: InventoryView) -> list[str]:
    """Select the ports that send probes: one per network and host, then a second one, and so on."""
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
    senders_only: Collection[str] = (),
) -> list[Ping]:
    """Return the IPv4 and IPv6 probes of these ports. `places` maps each attached port to its host.

    TCP and UDP probes go only to other workloads, because upstream routers need not answer them.
    """
    found = []
    for port in ports:
        others = [other for other in (*ports[ports.index(port) + 1 :], *ports) if other != port]
        others = [other for other in others if other not in senders_only]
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
    """Return the probe from a port to a target, or the reason why it cannot be sent."""
    if (spec := view.spec(Port, port)) and spec.parent:
        message = f"Port/{port} is part of a trunk, from which no probes can be sent"
        return DropReason("no_sender", message, f"send a probe to it: `ovenbird check connectivity PORT --to {port}`")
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
    """Yield a port's targets: a neighbor, a port behind the same router, the upstream router, and a floating IP."""
    spec = view.spec(Port, port)
    network = view.spec(Network, spec.network) if spec else None
    if spec is None or network is None or not (own := _address(port, view, ipv6=ipv6)):
        return
    elsewhere = sorted(others, key=lambda other: places[other] == places[port])  # prefer other hosts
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
    default_external = default_network(router, view, ipv6=ipv6) if router else None
    own_fips: list[str | None] = [each.network for _, each in _floating_ips(port, view, ipv6=ipv6)]
    is_translated = bool(own_fips) or any(
        gateway_port.snat6 if ipv6 else gateway_port.snat
        for gateway_port in (router.externals if router else ())
        if gateway_port.network == default_external
    )
    if upstream := _upstream(own, default_external, view, is_translated=is_translated):
        yield "outside", Endpoint(None, upstream)
    if not is_translated or is_bridged(router):
        return  # without SNAT, the target replies from its internal address; a bridged router skips SNAT here
    # A port with a floating IP leaves through that IP's network. Only addresses there need no upstream router.
    reached = set(own_fips) or {default_external}
    leading = (
        end for other in behind for end, each in _floating_ips(other, view, ipv6=ipv6) if each.network in reached
    )
    if (floating := next(leading, None)) is not None:
        yield "floating IP", floating


def _upstream(own: str, default_external: str | None, view: InventoryView, *, is_translated: bool) -> str:
    """Return the upstream router's address, or "" if none is known that could reply to this sender."""
    external = view.spec(ExternalNetwork, default_external)
    if external is None or ":" not in own:
        return external.gateway or "" if external else ""
    upstream = external.gateway6 or ""
    if not upstream or is_link_local(upstream):
        return ""
    is_known = is_translated or IPv6Address(own) not in _LOCAL
    return upstream if is_known or IPv6Address(upstream) in _LOCAL else ""


def _floating_ips(port: str, view: InventoryView, *, ipv6: bool) -> Iterator[tuple[Endpoint, FloatingIP]]:
    """Yield the floating IPs of a port."""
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
    """Return the port that receives packets for a target, or "" if it is not one specific port."""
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
    """Return the MTU of a target: that of a workload's network, otherwise that of the source's external network."""
    if receiver := _receiver(target, view):
        return _mtu(receiver, view, context)
    spec = view.spec(Port, port)
    network = view.spec(Network, spec.network) if spec else None
    router = view.spec(Router, network.router) if network else None
    external = view.spec(ExternalNetwork, default_network(router, view, ipv6=":" in target.address)) if router else None
    return external.mtu if external else DEFAULT_PING_BYTES


Crossing = tuple[str, str]
"""(source host, destination host)."""


def crossings(hops: Iterable[tuple[str, str]]) -> list[Crossing]:
    """Return the tunnels on a path of (object, host) hops. A hop from an external network uses no tunnel."""
    return [
        (host, onward)
        for (name, host), (_, onward) in pairwise(hops)
        if host and onward and host != onward and not name.startswith("ExternalNetwork/")
    ]


def find_failing_tunnel(
    crossed: Iterable[Crossing],
    path_mtus: Mapping[Crossing, int],
    mtu: int,
    *,
    is_small: bool,
    ipsec: IpsecStage = IpsecStage.OFF,
) -> DropReason | None:
    """Return the first tunnel fault that explains a failed ping. `path_mtus` has 0 for tunnels that pass nothing.

    A reduced MTU explains a ping only if its small packets were answered.
    """
    for host, peer in crossed:
        path_mtu = path_mtus.get((host, peer))
        if path_mtu == 0 and not is_small:
            return _stop("tunnel_down", tunnel_down(host, [peer], ipsec))
        if path_mtu and is_small:
            return _stop("tunnel_mtu", tunnel_too_small(host, [peer], path_mtu, mtu, ipsec))
    return None


def find_missing_keys(crossed: Iterable[Crossing], keyless: Mapping[Crossing, str]) -> DropReason | None:
    """Return the first tunnel without IPsec keys."""
    for host, peer in crossed:
        if why := keyless.get((host, peer)) or keyless.get((peer, host)):
            return _stop("tunnel_no_keys", no_keys(host, [peer], why))
    return None


def _stop(rule: str, reason: Reason) -> DropReason:
    return DropReason(rule, reason.message, reason.hint)
