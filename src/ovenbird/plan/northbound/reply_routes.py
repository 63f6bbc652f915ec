"""Routing policies that keep each connection on one gateway port: the one that it entered by, or first left by."""

from collections.abc import Iterable, Iterator, Sequence

from ovenbird.model.objects.kinds import (
    Declared,
    ExternalNetwork,
    FloatingIP,
    Key,
    LoadBalancer,
    Network,
    Port,
    Route,
    Router,
)
from ovenbird.plan.objects import names
from ovenbird.plan.objects.gateway_ports import (
    ALL_EDGES,
    ALL_EDGES6,
    GatewayPort,
    floating_ip_gateway_port,
    gateway_port_count,
    gateway_ports_of,
    has_edge_routers,
    transit_address,
    transit_address6,
)
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.ipv6 import port_address6
from ovenbird.plan.objects.port_settings import next_hop_ports
from ovenbird.plan.objects.reachability import router_between
from ovenbird.plan.objects.rows import OWNER, NbRow, Parent, row_uuid

_INTERNAL_PRIORITY, _ERROR_PRIORITY, _PIN_PRIORITY, _LISTENER_PRIORITY, _BY_ADDRESS_PRIORITY = (
    2000,
    1100,
    1000,
    900,
    500,
)
"""Policy priorities. The higher one is evaluated first."""
_ADDRESS_BITS, _ADDRESS_VALUES = "[0..2]", 8
_ICMP_ERRORS = {"ip4": "icmp4.type == {3, 11, 12}", "ip6": "icmp6.type == {1, 2, 3, 4}"}


def floating_ip_pin(declared: Declared, router: Declared, port: str, inside: Iterable[str]) -> Iterator[NbRow]:
    """Yield the policies that send a port's traffic through the edge router of its floating IP.

    A floating IP is translated on one edge router, which tracks its connections. A reply that ECMP sent through
    another one would leave with the wrong source address. OVN 23.03 supports symmetric replies only on gateway routers
    (ovn-nb(5), ecmp_symmetric_reply), so a policy on the distributed router sends the port's traffic to the edge
    router that has its address. A higher-priority policy for each of the router's own networks exempts internal
    traffic.
    """
    gateway_port = floating_ip_gateway_port(router, port)
    if gateway_port is not None and _has_several_edge_routers(router):
        for address in inside:
            yield _pin(declared, router.name, port, address, gateway_port)


def load_balancer_pins(declared: Declared, spec: LoadBalancer, inventory: InventoryView) -> Iterator[NbRow]:
    """Yield the rows that send the targets' replies through the first edge router, which has the VIP.

    They match the source port, so that the connections which a workload opens keep their edge router while it becomes
    a target or ceases to be one. For TCP they match no address, so that a removed target can finish.
    """
    rows: dict[str, NbRow] = {}
    for name, number in ((one.port, one.target_port or each.port) for each in spec.ports for one in each.targets):
        router_name = router_between(spec.network, name, inventory)
        router = inventory.get(Key("Router", router_name)) if router_name else None
        port = inventory.get(Key("Port", name))
        if router is None or port is None or not _has_several_edge_routers(router):
            continue
        for ipv6 in (False, True) if spec.address6 else (False,):
            if address := target_address(port, inventory, ipv6=ipv6):
                rows |= {row.uuid: row for row in _target_rows(declared, router, name, address, spec.protocol, number)}
    return iter(rows.values())


def _target_rows(
    declared: Declared, router: Declared, port: str, address: str, protocol: str, number: int
) -> Iterator[NbRow]:
    first = next(gateway_ports_of(router))
    source = _ip(address) if protocol == "tcp" else f"{_ip(address)}.src == {address}"
    match = f"{_outbound(router)} && {source} && {protocol}.src == {number}"
    columns = _reroute(_LISTENER_PRIORITY, match, _edge_address(first, address))
    yield _policy(declared, router.name, f"{declared.key} {match}", columns)
    outward = router.spec.external if isinstance(router.spec, Router) else None
    if outward is not None and (outward.snat6 if ":" in address else outward.snat):
        yield from ambiguous_error_rows(declared, router, address)


def ambiguous_error_rows(declared: Declared, router: Declared, address: str) -> Iterator[NbRow]:
    """Yield the rows that give the ICMP errors of a workload to all edge routers.

    A target or a next hop has connections on several of them, and OVN cannot match the packet that an error quotes.
    The one that knows the connection translates the error. An ACL drops the other copies.
    """
    is_ipv6 = ":" in address
    errors = f"{_ip(address)}.src == {address} && {_ICMP_ERRORS[_ip(address)]}"
    columns = _reroute(_ERROR_PRIORITY, f"{_outbound(router)} && {errors}", ALL_EDGES6 if is_ipv6 else ALL_EDGES)
    yield _policy(declared, router.name, f"{declared.key} errors {address}", columns)
    yield _edge_acl(declared, router, address, "drop")


def next_hop_error_rows(router: Declared, routes: Iterable[Route], inventory: InventoryView) -> Iterator[NbRow]:
    """Yield the rows for the ICMP errors of the workloads that are the next hops of these routes.

    The holder of a virtual IP sends them from its own address.
    """
    networks = [network.key for network in inventory.networks_of(router.name)]
    sources = set()
    for route in routes:
        ports = filter(None, map(inventory.get, next_hop_ports((route,), networks, inventory)))
        addresses = {route.via, *(target_address(port, inventory, ipv6=route.is_ipv6) for port in ports)}
        sources |= {(address, bool(route.snat)) for address in addresses if address}
    for address, is_translated in sorted(sources):
        if is_translated:
            yield from ambiguous_error_rows(router, router, address)
        else:  # the errors about this prefix have no translation
            yield _edge_acl(router, router, address, "allow")


def _edge_acl(declared: Declared, router: Declared, address: str, action: str) -> NbRow:
    """Return an ACL for the ICMP errors that leave an edge router with an internal source address."""
    group, family = names.edge_port_group_name(router.name), _ip(address)
    columns = {
        "direction": "from-lport",
        "priority": 1 if action == "drop" else 2,
        "match": f"inport == @{group} && {family}.src == {address} && {_ICMP_ERRORS[family]}",
        "action": action,
        "external_ids": {OWNER: str(declared.key)},
    }
    uuid = row_uuid("ACL", f"{declared.key} errors {address} {action}")
    return NbRow("ACL", uuid, columns, declared.key, Parent("Port_Group", names.edge_port_group(router.name), "acls"))


def target_address(port: Declared, inventory: InventoryView, *, ipv6: bool) -> str:
    """Return a port's IPv4 or IPv6 address, or "" if it has none."""
    if not ipv6:
        return port.assigned.address
    network = inventory.spec(Network, port.spec.network) if isinstance(port.spec, Port) else None
    return port_address6(port, network) if network else ""


def internal_traffic_policy(
    declared: Declared, router: Declared, cidr: str, outside: Sequence[str] = ()
) -> Iterator[NbRow]:
    """Yield the policy that exempts traffic to a prefix behind the router from pinning.

    `outside` has the parts of the prefix that are routed to the external network.
    """
    if _has_several_edge_routers(router):
        excluded = f" && {_ip(cidr)}.dst != {{{', '.join(outside)}}}" if outside else ""
        columns = {
            "priority": _INTERNAL_PRIORITY,
            "match": f"{_ip(cidr)}.dst == {cidr}{excluded}",
            "action": "allow",
            "nexthops": frozenset[str](),
        }
        yield _policy(declared, router.name, f"{router.name} inside {cidr}", columns)


def spreading_policies(router: Declared, *, is_ipv6: bool) -> Iterator[NbRow]:
    """Yield the policies that choose the edge router for outbound traffic, which decides its SNAT address.

    ECMP chooses by the datapath's hash, which is not a function of the packet. On Linux 6.1 it is the hash of a
    container's socket, which changes at a retransmission, and every kernel has its own key, so it changes when a
    virtual machine migrates. These policies override that choice with a few bits of both addresses. A server therefore
    sees one address of a workload, in all its connections, fragments and ICMP errors.

    A change to these matches would break the connections of existing routers.
    """
    family = "ip6" if is_ipv6 else "ip4"
    gateway_ports = tuple(gateway_ports_of(router))
    count = len(gateway_ports)
    for index, gateway_port in enumerate(gateway_ports):
        terms = []
        for source in range(_ADDRESS_VALUES):
            destinations = _value_set(range((index - source) % count, _ADDRESS_VALUES, count))
            terms.append(f"({family}.src{_ADDRESS_BITS} == {source} && {family}.dst{_ADDRESS_BITS} == {destinations})")
        next_hop = transit_address6(gateway_port.number) if is_ipv6 else transit_address(gateway_port.number)
        columns = _reroute(_BY_ADDRESS_PRIORITY, f"{_outbound(router)} && {family} && ({' || '.join(terms)})", next_hop)
        yield _policy(router, router.name, f"{gateway_port.name} spread {family} {_BY_ADDRESS_PRIORITY}", columns)


def _outbound(router: Declared) -> str:
    return f'outport == "{names.transit_port(router.name)}"'


def _reroute(priority: int, match: str, next_hop: str) -> dict[str, object]:
    return {"priority": priority, "match": match, "action": "reroute", "nexthops": frozenset((next_hop,))}


def _edge_address(gateway_port: GatewayPort, like: str) -> str:
    """Return an edge router's transit address in the family of another address."""
    return transit_address6(gateway_port.number) if ":" in like else transit_address(gateway_port.number)


def _value_set(values: Iterable[int]) -> str:
    return f"{{{', '.join(map(str, values))}}}"


def _has_several_edge_routers(router: Declared) -> bool:
    return isinstance(router.spec, Router) and has_edge_routers(router.spec) and gateway_port_count(router.spec) > 1


def _pin(declared: Declared, router: str, port: str, address: str, gateway_port: GatewayPort) -> NbRow:
    is_ipv6 = ":" in address
    columns = _reroute(_PIN_PRIORITY, f"{_ip(address)}.src == {address}", _edge_address(gateway_port, address))
    return _policy(declared, router, f"{declared.key} {port} IPv6" if is_ipv6 else f"{declared.key} {port}", columns)


def _ip(text: str) -> str:
    """Return the match field prefix for the family of an address or network (ovn-sb(5))."""
    return "ip6" if ":" in text else "ip4"


def _policy(declared: Declared, router: str, identity: str, columns: dict[str, object]) -> NbRow:
    return NbRow(
        "Logical_Router_Policy",
        row_uuid("Logical_Router_Policy", identity),
        {**columns, "external_ids": {OWNER: str(declared.key)}},
        declared.key,
        Parent("Logical_Router", names.logical_router(router), "policies"),
    )


_REROUTE_PRIORITY = 1000
"""Priority of the routing policy."""


def default_network(spec: Router, inventory: InventoryView, *, ipv6: bool = False) -> str | None:
    """Return the network of the default route: the router's first external network that has an upstream router."""
    for gateway_port in spec.externals:
        external = inventory.spec(ExternalNetwork, gateway_port.network)
        if external is not None and (external.gateway6 if ipv6 else external.gateway):
            return gateway_port.network
    return None


def reroute_policy(
    declared: Declared, spec: FloatingIP, router: Declared, inside: str, inventory: InventoryView
) -> Iterator[NbRow]:
    """Yield the routing policy for a floating IP whose network does not have the default route.

    `inside` is the address of its port.

    A floating IP on an additional network is translated only at that network's gateway port. The workload's packets
    would follow the default route to another gateway port, which does not know the connection. A routing policy
    therefore reroutes packets that are headed for the default gateway port to the upstream router of the floating IP's
    network. Other traffic is not affected.

    NAT rows do not set `gateway_port`, because ovn-northd finds the port by the subnet of the external address. Adding
    a second gateway port therefore leaves the rows of the first unchanged.
    """
    external = inventory.spec(ExternalNetwork, spec.network)
    if not isinstance(router.spec, Router) or not router.spec.further or external is None or not external.gateway:
        return
    default = default_network(router.spec, inventory)
    if default is None or default == spec.network:
        return
    yield NbRow(
        "Logical_Router_Policy",
        row_uuid("Logical_Router_Policy", f"{declared.key}"),
        {
            "priority": _REROUTE_PRIORITY,
            "match": f'ip4.src == {inside} && outport == "{names.router_port(router.name, default)}"',
            "action": "reroute",
            "nexthops": frozenset((external.gateway,)),
            "external_ids": {OWNER: str(declared.key)},
        },
        declared.key,
        Parent("Logical_Router", names.logical_router(router.name), "policies"),
    )
