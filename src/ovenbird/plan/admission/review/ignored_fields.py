"""Review rules for fields that are valid, but have no effect in their context.

They are warnings, because such objects work and older versions accepted them.
`tests/core/admission/test_field_effects.py` changes every field in many contexts, and fails if a change has no effect
and gets no warning.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import reduce
from typing import Any

from ovenbird.model.addresses import format_address, parse_subnet
from ovenbird.model.objects.kinds import (
    Declared,
    ExternalNetwork,
    FloatingIP,
    Key,
    Network,
    Port,
    Router,
    RouterExternal,
)
from ovenbird.plan.admission.findings import FieldRef
from ovenbird.plan.admission.review.concerns import Concern, Site
from ovenbird.plan.northbound.reply_routes import default_network
from ovenbird.plan.objects.gateway_ports import SHARED, SHARED_FIELDS
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.mtu import IPV6_MIN_MTU
from ovenbird.plan.objects.reachability import floating_ip_of, router_between

RULE = "field.ignored"


@dataclass(frozen=True, slots=True, kw_only=True)
class _Ignored:
    """Fields that have no effect under a condition. They are reported if they differ from their defaults."""

    fields: tuple[str, ...]
    when: Callable[[Any], object]
    """The condition, on the spec."""
    why: str
    instead: str
    """The alternative to removing the field."""


_TOO_SMALL_FOR_IPV6 = _Ignored(
    fields=("cidr6",),
    when=lambda spec: spec.mtu and spec.mtu < IPV6_MIN_MTU,
    why=f"IPv6 needs an MTU of at least {IPV6_MIN_MTU}",
    instead="raise 'mtu'",
)
_IGNORED: Mapping[str, tuple[_Ignored, ...]] = {
    "ExternalNetwork": (_TOO_SMALL_FOR_IPV6,),
    "Network": (
        _TOO_SMALL_FOR_IPV6,
        _Ignored(
            fields=("dns",),
            when=lambda spec: not spec.dhcp and (spec.dns6 or not spec.domain),  # a domain requires a server
            why="only DHCP advertises these servers, and 'dhcp' is false",
            instead="set 'dhcp: true'",
        ),
        _Ignored(
            fields=("cidr6", "dhcp6", "dns6"),
            when=lambda spec: spec.router is None and not spec.untagged,
            why="without a router, no router advertisements configure IPv6 in workloads",
            instead="set 'router', or configure the workloads by hand",
        ),
    ),
    "Router": (
        _Ignored(
            fields=("gateways.count", "gateways.zones", "gateways.failback", "gateways.failback_delay_s"),
            when=lambda spec: spec.external is None,
            why="a router without an external network uses no gateways",
            instead="add 'external'",
        ),
    ),
}


def ignored_fields(declared: Declared, site: Site) -> Iterator[Concern]:
    """Yield a concern for each field of an object that has no effect."""
    key, spec = declared.key, declared.spec
    for each in _IGNORED.get(declared.kind, ()):
        for field in each.fields if each.when(spec) else ():
            *parents, name = path = tuple(field.split("."))
            owner = reduce(getattr, parents, spec)
            if getattr(owner, name) != type(owner).model_fields[name].default:
                yield _concern(f"'{field}'", each.why, f"remove it, or {each.instead}", FieldRef(key, path))
    # These depend on other objects.
    match spec:
        case Network():
            yield from _gateway(key, spec, site.view)
        case Router():
            yield from _outgoing(key, spec, site.view)
            yield from _shared_settings(key, spec, site.view)


def _concern(what: str, why: str, hint: str, *places: FieldRef) -> Concern:
    return Concern(rule=RULE, message=f"{what} has no effect: {why}", places=places, hint=hint)


def _gateway(key: Key, spec: Network, view: InventoryView) -> Iterator[Concern]:
    """Report a gateway without a router, unless its purpose is to free the first address for a port."""
    if spec.gateway is None or spec.default_gateway:
        return
    first = parse_subnet(spec.cidr).first
    ports = (view.spec(Port, owner.name) for owner in view.address_owners(key, first) if owner.kind == "Port")
    if not any(port and port.address == format_address(first) for port in ports):
        why = "it is the address of the network's router, and without one workloads get no default route"
        yield _concern("'gateway'", why, "remove it, or set 'router'", FieldRef(key, ("gateway",)))


def _outgoing(key: Key, spec: Router, view: InventoryView) -> Iterator[Concern]:
    for position, external in enumerate(spec.externals):
        path = ("external",) if position == 0 else ("further", position - 1)
        for at, chosen in enumerate(external.outgoing):
            users = (*(Key("Network", name) for name in chosen.networks), *(Key("Port", name) for name in chosen.ports))
            for user in dict.fromkeys(users):
                if cause := _overridden(key.name, spec, external, chosen.address, user, view):
                    place = FieldRef(key, (*path, "outgoing", at))
                    what, hint = (
                        f"the outgoing address {chosen.address} of {user}",
                        f"remove {user.name} from the entry",
                    )
                    yield _concern(what, cause[0], hint, place, FieldRef(cause[1]))


def _overridden(
    router: str, spec: Router, external: RouterExternal, address: str, user: Key, view: InventoryView
) -> tuple[str, Key] | None:
    """Return why a network or port does not use an outgoing address, and the object that causes it."""
    if view.get(user) is None:
        return f"{user} does not exist", user
    port = view.spec(Port, user.name) if user.kind == "Port" else None
    network = view.spec(Network, port.network if port else user.name)
    if network is None or network.router != router:
        return f"{user} is not behind this router", Key("Network", port.network) if port else user
    if (first := external.outgoing_address(*user)) != address:
        return f"an earlier entry gives it {first}", user
    floating = floating_ip_of(user.name, view) if port else None
    if floating and isinstance(floating.spec, FloatingIP) and router_between(floating.spec.network, user.name, view):
        other = view.spec(ExternalNetwork, floating.spec.network)
        is_rerouted = other and other.gateway and default_network(spec, view) == external.network
        if floating.spec.network == external.network or is_rerouted:
            return f"its traffic uses {floating.key}", floating.key
    return None


def _shared_settings(key: Key, spec: Router, view: InventoryView) -> Iterator[Concern]:
    """Report additional gateway ports that share a list of gateways with routers that have other settings."""
    if spec.gateways.mode != SHARED or not spec.further:
        return

    def physnets(router: Router) -> set[str]:
        return {found.physnet for each in router.externals if (found := view.spec(ExternalNetwork, each.network))}

    for name, other in sorted(view.of_kind("Router").items()):
        theirs = other.spec
        if not isinstance(theirs, Router) or theirs.gateways.mode != SHARED:
            continue
        differing = [each for each in SHARED_FIELDS if getattr(spec.gateways, each) != getattr(theirs.gateways, each)]
        if differing and (common := physnets(spec) & physnets(theirs)):
            yield Concern(
                rule=RULE,
                message=f"'gateways.{differing[0]}' differs from that of Router/{name}, but shared routers on physnet "
                f"{min(common)!r} use one list of gateways",
                places=(FieldRef(key, ("gateways", differing[0])), FieldRef(other.key, ("gateways", differing[0]))),
                hint="use the same value for all shared routers, or use another mode for this router",
            )
            return
