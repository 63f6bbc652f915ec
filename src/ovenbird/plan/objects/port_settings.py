"""Computes the interface settings and the routed prefixes that a workload needs for a declared port. Pure.

The agent applies these settings, and controllers compare them with the settings that the agent reports.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import asdict, dataclass, fields
from ipaddress import IPv4Network, IPv6Network
from typing import Any, Self

from ovenbird.model.addresses import parse_address, parse_subnet
from ovenbird.model.ipv6 import address6_to_int, is_within
from ovenbird.model.objects.kinds import Declared, Key, Network, Port, Route, Router
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.mtu import CompileContext, network_mtu


@dataclass(frozen=True, slots=True, kw_only=True)
class PortSettings:
    """The interface settings of a declared port."""

    network: str
    mac: str
    address: str
    """The IPv4 address with its prefix length."""
    gateway: str
    """"" if the network has no default gateway."""
    mtu: int
    """0 while the agent is changing the interface."""
    prefix6: str
    """The prefix for the workload's SLAAC address, or ""."""

    def to_json(self) -> dict[str, Any]:
        """Return the settings in the form that agents report and store."""
        return asdict(self)

    @classmethod
    def from_json(cls, stored: object) -> Self | None:
        """Parse reported or stored settings. Return None if they are absent or incomplete."""
        if not isinstance(stored, Mapping):
            return None
        known = {field.name: stored.get(field.name) for field in fields(cls)}
        mtu, texts = known.pop("mtu"), known.values()
        if not isinstance(mtu, int) or not all(isinstance(text, str) for text in texts):
            return None
        return cls(mtu=mtu, **{name: str(text) for name, text in known.items()})


def describe_differences(has: PortSettings, wanted: PortSettings) -> str:
    """Describe the settings that an interface must change to match the desired state, or return ""."""
    pairs = [
        ("the MAC address", has.mac, wanted.mac),
        ("the address", has.address, wanted.address),
        ("the gateway", has.gateway or "none", wanted.gateway or "none"),
        ("the MTU", has.mtu or "unknown", wanted.mtu),
        ("the IPv6 prefix", has.prefix6 or "none", wanted.prefix6 or "none"),
    ]
    return ", ".join(f"{what} {new} (currently {old})" for what, old, new in pairs if old != new)


def settings_for(port: Declared, network: Declared, router: Router | None, underlay_mtu: int) -> PortSettings:
    """Return the settings of a port, given its Network and, if known, that network's Router."""
    spec = network.spec
    assert isinstance(spec, Network)
    return PortSettings(
        network=network.name,
        mac=port.assigned.mac,
        address=f"{port.assigned.address}/{spec.cidr.partition('/')[2]}",
        gateway=spec.default_gateway,
        mtu=network_mtu(spec, router, CompileContext(underlay_mtu=underlay_mtu)),
        prefix6=spec.cidr6 or "",
    )


def ports_in(network: str, view: InventoryView) -> list[str]:
    """Return the names of a network's ports."""
    return [user.name for user in view.users(Key("Network", network)) if user.kind == "Port"]


def declared_settings(port: str, view: InventoryView, underlay_mtu: int) -> PortSettings | None:
    """Return the settings of a declared port, or None if the port or its network does not exist."""
    declared = view.get(Key("Port", port))
    if declared is None or not isinstance(declared.spec, Port) or not declared.assigned.address:
        return None
    network = view.get(Key("Network", declared.spec.network))
    if network is None or not isinstance(network.spec, Network):
        return None
    return settings_for(declared, network, view.spec(Router, network.spec.router), underlay_mtu)


_LINK_LOCAL = IPv6Network("fe80::/10")


def routed_prefixes(network: Network, own: Iterable[str], inventory: InventoryView) -> list[str]:
    """Return the prefixes that a network's router routes to the port with the addresses `own`.

    Its workload forwards traffic for the route's destination. OVN's port security drops packets from and to these
    addresses unless they are listed (ovn-nb(5), `port_security`).
    """
    router = inventory.spec(Router, network.router)
    if router is None or not router.routes:
        return []
    hops = frozenset(own)
    found = dict.fromkeys(route.to for route in router.routes if route.via in hops)
    return [prefix for to in found for prefix in _without_local_subnet(to, network)]


def _without_local_subnet(to: str, network: Network) -> list[str]:
    """Return a prefix minus the next hop's own subnet, which a router never sends to that next hop.

    Otherwise the next hop of a default route could impersonate its neighbors or their router.
    """
    if ":" in to:
        whole6 = IPv6Network(to)
        excluded = [_LINK_LOCAL, *([IPv6Network(network.cidr6)] if network.cidr6 else [])]
        parts6 = [whole6]
        for each in excluded:
            parts6 = [part for one in parts6 for part in (one.address_exclude(each) if each.subnet_of(one) else (one,))]
        return [str(part) for part in sorted(parts6)]
    whole, own = IPv4Network(to), IPv4Network(network.cidr)
    return [str(part) for part in sorted(whole.address_exclude(own))] if own.subnet_of(whole) else [to]


def next_hop_ports(routes: Iterable[Route], networks: Iterable[Key], view: InventoryView) -> Iterator[Key]:
    """Yield the ports in these networks that are next hops of these routes."""
    found = [(key, spec) for key in networks if (spec := view.spec(Network, key.name)) is not None]
    for route in routes:
        for key, network in found:
            if not route.is_ipv6:
                number = parse_address(route.via)
                owners = view.address_owners(key, number) if number in parse_subnet(network.cidr) else ()
            elif network.cidr6 and is_within(route.via, network.cidr6):
                owners = view.mac_owners(mac_from_eui64(route.via))
            else:
                continue
            for owner in owners:
                if port := view.spec(Port, owner.name) if owner.kind == "Port" else None:
                    yield from (owner, *(Key("Port", holder) for holder in port.holders))


def mac_from_eui64(address: str) -> str:
    """Return the MAC address from which an EUI-64 IPv6 address is derived (RFC 4291 appendix A)."""
    octets = (address6_to_int(address) & 0xFFFFFFFFFFFFFFFF).to_bytes(8)
    return (bytes((octets[0] ^ 0x02,)) + octets[1:3] + octets[5:]).hex(":")
