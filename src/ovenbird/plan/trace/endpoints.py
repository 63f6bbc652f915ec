"""Resolves the source and destination of a traced packet against the desired state.

The user names ports, floating IPs, load balancers or routers, or gives addresses. An address that no declared object
has is external, unless it is routed to a workload. Ambiguous input is an error; this module never guesses.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from ipaddress import ip_address, ip_network

from ovenbird.model.errors import UserError
from ovenbird.model.input.explain import did_you_mean
from ovenbird.model.ipv6 import router_address6
from ovenbird.model.objects.kinds import Declared, ExternalNetwork, FloatingIP, Key, Network, Port, Route, Router, Spec
from ovenbird.plan.northbound.reply_routes import target_address
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.ipv6 import addresses6_of
from ovenbird.plan.objects.port_settings import next_hop_ports

SENDERS = ("Port", "FloatingIP")
RECEIVERS = ("Port", "FloatingIP", "LoadBalancer", "Router")
"""The kinds that have an address, most likely first. A port and its floating IP often have the same name."""


@dataclass(frozen=True, slots=True)
class Endpoint:
    """The sender or receiver of a packet."""

    key: Key | None
    """The declared object, or None for an external address."""
    address: str = ""
    """"" stands for the port's address in the same family as the other endpoint."""
    holder: str = ""
    """For a virtual IP, the port that holds it now."""

    def __str__(self) -> str:
        if self.key is None:
            return self.address
        return f"{self.key} ({self.address})" if self.address else str(self.key)


def resolve_source(text: str, view: InventoryView) -> Endpoint:
    """Resolve a source to a port or an external address. Raises UserError."""
    if not (address := _address(text)):
        found = _named(text, SENDERS, view)
        return Endpoint(_port_of(found))
    owners = dict(_owners(address, view))
    ports = sorted({owner for owner in owners.values() if owner.kind == "Port"})
    ports = ports if owners else _forwarders(address, view)
    if len(ports) > 1:
        raise _ambiguous(address, ports)
    if ports:
        return Endpoint(ports[0], address)
    for owner in owners.values():
        declared = view.get(owner)
        if declared is not None and owner.kind == "FloatingIP":
            return Endpoint(_port_of(declared))
        raise UserError(
            f"{address} is an address of {owner}, which does not originate packets",
            code="no_sender",
            subject=text,
            hint="the source must be a port or an external address",
        )
    _refuse_unused(address, view)
    return Endpoint(None, address)


def resolve_target(text: str, source: Endpoint, view: InventoryView) -> Endpoint:
    """Resolve a destination. Raises UserError."""
    if not (address := _address(text)):
        return _named_target(_named(text, RECEIVERS, view), source, view)
    owners = dict(_owners(address, view))
    near = _local_networks(source, view)
    found = sorted({owner for space, owner in owners.items() if space in near} or set(owners.values()))
    outside = [owner for space, owner in owners.items() if space.kind == "ExternalNetwork"]
    if len(found) > 1 and not outside:
        if source.key is None:
            raise _ambiguous(address, found)
        return Endpoint(None, address)  # unrelated networks use this address; the source's router decides
    if source.key is None and not owners:
        if ports := _forwarders(address, view):
            if len(ports) > 1:
                raise _ambiguous(address, ports)
            return Endpoint(ports[0], address)
        message = f"neither {source.address} nor {address} belongs to a declared object"
        raise UserError(
            message, code="both_outside", subject=address, hint="at least one endpoint must be a declared object"
        )
    return Endpoint((outside or found)[0] if owners else None, address)


def _named_target(found: Declared, source: Endpoint, view: InventoryView) -> Endpoint:
    """Return an object as a destination. A port behind another router is reached through its floating IP, if any."""
    ipv6 = ":" in source.address
    if isinstance(found.spec, Port):
        if Key("Network", found.spec.network) in _local_networks(source, view):
            return Endpoint(found.key, target_address(found, view, ipv6=ipv6))
        for user in sorted(view.users(found.key)):
            outer = view.get(user)
            if outer is not None and isinstance(outer.spec, FloatingIP) and (outer.spec.address6 or not ipv6):
                return Endpoint(user, (outer.spec.address6 or "") if ipv6 else outer.assigned.address)
        return Endpoint(found.key, target_address(found, view, ipv6=ipv6))
    address = (getattr(found.spec, "address6", None) or "") if ipv6 else found.assigned.address
    if not address:
        family = "IPv6" if ipv6 else "IPv4"
        raise UserError(f"{found.key} has no {family} address", code="no_address", subject=str(found.key))
    return Endpoint(found.key, address)


def _local_networks(source: Endpoint, view: InventoryView) -> frozenset[Key]:
    """Return the networks that a port reaches without leaving its router."""
    spec = view.spec(Port, source.key.name) if source.key is not None else None
    if spec is None:
        return frozenset()
    network = view.spec(Network, spec.network)
    others = (each.key for each in view.networks_of(network.router)) if network and network.router else ()
    return frozenset((Key("Network", spec.network), *others))


def owner_in(network: str, address: str, view: InventoryView) -> Key | None:
    """Return the owner of an address in a Network. The router's address is owned by the network itself."""
    number, space = int(ip_address(address)), Key("Network", network)
    if owners := view.address_owners(space, number):
        return min(owners)
    return next(_owners6(space, address, view), None) if ":" in address else None


def _owners(address: str, view: InventoryView) -> Iterator[tuple[Key, Key]]:
    """Yield (network, owner) for each declared object with this address. Upstream routers count as external."""
    number = int(ip_address(address))
    for kind in ("Network", "ExternalNetwork"):
        for name, declared in view.of_kind(kind).items():
            space = Key(kind, name)
            is_upstream = kind == "ExternalNetwork" or _is_untagged(declared.spec)
            owners = [each for each in view.address_owners(space, number) if not (is_upstream and each == space)]
            if not owners and ":" in address and is_in(address, declared.spec):
                owners = list(_owners6(space, address, view))
            if owners:
                yield space, min(owners)


def _owners6(space: Key, address: str, view: InventoryView) -> Iterator[Key]:
    """Yield the owners of a derived IPv6 address in a network. Such addresses are not indexed."""
    network = view.spec(Network, space.name) if space.kind == "Network" else None
    if network and network.router and network.cidr6 and router_address6(network.cidr6) == address:
        yield space
    for user in view.users(space):
        if (found := view.get(user)) is not None and address in addresses6_of(found, view):
            yield user


def is_in(address: str, spec: Spec) -> bool:
    """Whether an address is in a Network or an ExternalNetwork."""
    if not isinstance(spec, Network | ExternalNetwork):
        return False
    cidr = spec.cidr6 if ":" in address else spec.cidr
    return cidr is not None and ip_address(address) in ip_network(cidr)


def external_of(address: str, view: InventoryView) -> str:
    """Return the ExternalNetwork that contains an address, or ""."""
    return next((name for name, each in view.of_kind("ExternalNetwork").items() if is_in(address, each.spec)), "")


def _network_with(address: str, view: InventoryView) -> str:
    """Return the network whose ports are the only possible owners of an address, or ""."""
    networks = (each for each in view.of_kind("Network").values() if not _is_untagged(each.spec))
    return next((each.name for each in networks if is_in(address, each.spec)), "")


def _is_untagged(spec: Spec) -> bool:
    return isinstance(spec, Network) and spec.untagged


def _refuse_unused(address: str, view: InventoryView) -> None:
    """Raise UserError if a source address is in a Network but unused. Such an address is not external."""
    if name := _network_with(address, view):
        raise UserError(
            f"no port of Network/{name} has the address {address}",
            code="not_found",
            subject=address,
            hint="`ovenbird port list` shows the addresses in use",
        )


def route_to(address: str, router: Router) -> Route | None:
    """Return the most specific static route to an address, ignoring default routes."""
    found = {ip_network(route.to): route for route in router.routes}
    matching = [prefix for prefix in found if prefix.prefixlen and ip_address(address) in prefix]
    return found[max(matching, key=lambda prefix: prefix.prefixlen)] if matching else None


def _forwarder(address: str, router: Declared, view: InventoryView) -> Key | None:
    """Return the port to which a router routes an address of a prefix behind a workload."""
    route = route_to(address, router.spec) if isinstance(router.spec, Router) else None
    networks = [each.key for each in view.networks_of(router.name)] if route else []
    return next(next_hop_ports((route,), networks, view), None) if route else None


def _forwarders(address: str, view: InventoryView) -> list[Key]:
    if _network_with(address, view) or external_of(address, view):
        return []
    return sorted(filter(None, (_forwarder(address, router, view) for router in view.of_kind("Router").values())))


def _port_of(declared: Declared) -> Key:
    return Key("Port", declared.spec.port) if isinstance(declared.spec, FloatingIP) else declared.key


def _address(text: str) -> str:
    """Return an address in canonical form, or "" if the text is a name."""
    try:
        return str(ip_address(text))
    except ValueError:
        return ""


def _named(text: str, kinds: tuple[str, ...], view: InventoryView) -> Declared:
    """Return the object with this name. `Kind/name` selects the kind."""
    kind, slash, name = text.partition("/")
    chosen, name = ((kind,), name) if slash else (kinds, text)
    if slash and kind not in kinds:
        raise UserError(
            f"{text} cannot be used as this endpoint",
            code="wrong_kind",
            subject=text,
            hint=f"known: {', '.join(kinds)}",
        )
    for each in chosen:
        if found := view.get(Key(each, name)):
            return found
    known = [other for each in chosen for other in view.of_kind(each)]
    raise UserError(
        f"no {' or '.join(chosen)} is named {name}",
        code="not_found",
        subject=text,
        hint=did_you_mean(name, known) or "for an external endpoint, give its IP address",
    )


def _ambiguous(address: str, owners: list[Key]) -> UserError:
    return UserError(
        f"the address {address} is used in {len(owners)} networks",
        code="ambiguous",
        subject=address,
        evidence=", ".join(map(str, owners[:8])),
        hint="give the name of the port instead",
    )
