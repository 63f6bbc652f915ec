"""What a token that is limited to sets may change (ADR 0071). Pure.

Using an object is a way to change it: a port joins a group's peers, and a floating IP exposes a port. So the objects
that a changed object refers to, and those that depend on it, must be in the token's sets too.
"""

from collections.abc import Collection, Iterator

from ovenbird.model.errors import Problem, Refused
from ovenbird.model.objects.kinds import Declared, Key, Network, Router, Spec
from ovenbird.model.objects.metadata import METADATA, NetworkObject, set_of
from ovenbird.model.problems import collapse_similar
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
    if change.key.kind == "ExternalNetwork" or (new and _segment(new) != _segment(old)):
        yield "only administrators connect networks to physical networks"
    if new is None:
        return
    for used in filter(None, map(view.get, _used_by(new))):
        if _is_binding(new.key, used.key) and set_of(used.spec) not in sets:
            yield f"uses {used.key}, which is {_place(used.spec)}"
    for user in _dependents(change.key, view) if old else ():
        if set_of(user.spec) not in sets:
            yield f"would also change {user.key}, which is {_place(user.spec)}"


def _place(spec: Spec) -> str:
    if not isinstance(spec, NetworkObject):
        return "a setting of the cluster"
    return f"in the set {spec.set}" if spec.set else "in no set"


def _effective(declared: Declared) -> object:
    return declared.spec.model_dump(exclude=set(METADATA)), declared.assigned


def _segment(declared: Declared | None) -> tuple[object, ...]:
    spec = declared.spec if declared else None
    return (spec.physnet, spec.vlan, spec.cidr) if isinstance(spec, Network) and spec.physnet else ()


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
