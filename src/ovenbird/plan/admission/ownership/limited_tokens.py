"""What a token that is limited to sets may change (ADR 0071). Pure.

Using an object is a way to change it: a port joins a group's peers, and a floating IP exposes a port. So the objects
that a changed object refers to, and those that depend on it, must be in the token's sets too.
"""

from collections.abc import Collection, Iterator

from ovenbird.model.addresses import is_outside_ranges, parse_address
from ovenbird.model.errors import Problem, Refused
from ovenbird.model.objects.kinds import Declared, ExternalNetwork, Key, Network, Router, RouterExternal, Spec
from ovenbird.model.objects.metadata import METADATA, NetworkObject, set_of
from ovenbird.model.problems import collapse_similar
from ovenbird.plan.admission.allocation import pool_of
from ovenbird.plan.objects.change import Admission, Change
from ovenbird.plan.objects.index_terms import references
from ovenbird.plan.objects.inventory import InventoryView


def outside_sets(sets: Collection[str], problems: list[Problem]) -> Refused:
    """Return the error for a request that goes beyond a token's sets."""
    return Refused(
        f"your token is limited to the sets {', '.join(sorted(sets))}; nothing was changed",
        code="outside_sets",
        hint="pass one of them with --set, or ask an administrator to make this change",
        problems=collapse_similar(problems),
    )


def require_within(admission: Admission, base: InventoryView, sets: Collection[str]) -> None:
    """Raise Refused unless a change stays within these sets."""
    view = admission.view or base
    problems = [
        Problem(message=why, kind=change.key.kind, name=change.key.name)
        for change in admission.effective
        if (why := next(_violations(change, view, sets), ""))
    ]
    if problems:
        raise outside_sets(sets, problems)


def _violations(change: Change, view: InventoryView, sets: Collection[str]) -> Iterator[str]:
    old, new = change.old, change.new
    for verb, each in (("is", old), ("would be", new)):
        if each is not None and set_of(each.spec) not in sets:
            yield f"{verb} {_place(each.spec)}"
    if old and new and _effective(old) == _effective(new):
        return
    if change.key.kind == "ExternalNetwork":
        yield "only administrators change external networks"
    for claim in sorted({*_physical_claims(new, view)} - {*_physical_claims(old, view)}):
        yield f"only administrators may give it {claim}"
    if new is not None:
        yield from _foreign_neighbors(new, view, sets)


def _foreign_neighbors(new: Declared, view: InventoryView, sets: Collection[str]) -> Iterator[str]:
    for used in filter(None, map(view.get, _used_by(new))):
        if _is_binding(new.key, used.key) and set_of(used.spec) not in sets:
            yield f"uses {used.key}, which is {_place(used.spec)}"
    for user in _dependents(new.key, view):
        if set_of(user.spec) not in sets:
            yield f"would also change {user.key}, which is {_place(user.spec)}"


def _place(spec: Spec) -> str:
    if not isinstance(spec, NetworkObject):
        return "a setting of the cluster"
    return f"in the set {spec.set}" if spec.set else "in no set"


def _effective(declared: Declared) -> object:
    return declared.spec.model_dump(exclude=set(METADATA)), declared.assigned


def _physical_claims(declared: Declared | None, view: InventoryView) -> Iterator[str]:
    """Yield what an object takes of the physical networks, apart from addresses in their pools."""
    match declared.spec if declared else None:
        case Network() as network:
            if network.physnet:
                yield f"{network.cidr} on {network.segment}"
            router = view.spec(Router, network.router)
            routed = (each.network for each in (router.externals if router else ()) if not each.snat)
            yield from (f"{network.cidr} without SNAT on ExternalNetwork/{name}" for name in routed)
        case Router() as router:
            for port in router.externals:
                yield from _claims_of_gateway_port(port, view)


def _claims_of_gateway_port(port: RouterExternal, view: InventoryView) -> Iterator[str]:
    if not port.snat:  # BGP would advertise the prefixes of its networks
        yield f"a gateway port without SNAT on ExternalNetwork/{port.network}"
    external = view.spec(ExternalNetwork, port.network)
    for address in filter(None, (port.address, *(each.address for each in port.outgoing))):
        if external and is_outside_ranges(pool_of(external), parse_address(address)):
            yield f"{address}, which is outside the pool of ExternalNetwork/{port.network}"


def _used_by(declared: Declared) -> Iterator[Key]:
    yield from references(declared)
    for gateway_port in declared.spec.externals if isinstance(declared.spec, Router) else ():
        for each in gateway_port.outgoing:
            yield from (Key("Network", name) for name in each.networks)
            yield from (Key("Port", name) for name in each.ports)


def _is_binding(user: Key, used: Key) -> bool:
    """Whether a reference lets one object affect the other. Anyone may use an external network, or name a peer."""
    return used.kind != "ExternalNetwork" and user.kind != "SecurityGroup"


def _dependents(key: Key, view: InventoryView) -> Iterator[Declared]:
    """Yield the objects that use one, directly or through others."""
    seen, pending = {key}, [key]
    while pending:
        used = pending.pop()
        for user in sorted(view.users(used) - seen):
            if _is_binding(user, used) and (declared := view.get(user)):
                seen.add(user)
                pending.append(user)
                yield declared
