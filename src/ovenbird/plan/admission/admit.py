"""Whether what somebody asks for may become what is declared: all of it or none, with every reason against it.

`admit` and `admit_delete` take the declared state and a request, and return every change, or raise with all problems.
They judge the state as it would be afterwards, so the order of documents does not matter, two ports may swap their
addresses in one file, and an object may be deleted together with what uses it.
They must never change the inventory that they are given: the caller stores the changes, then applies them.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from ovenbird.model.addresses import parse_subnet
from ovenbird.model.documents import Document, bad_input
from ovenbird.model.errors import Problem, Refused, UserError
from ovenbird.model.explain import did_you_mean
from ovenbird.model.objects import Declared, ExternalNetwork, Key, Network, Port, Router
from ovenbird.model.problems import first_few
from ovenbird.plan.admission.allocation import (
    allocate,
    allocation_ranges,
    kind_order,
    natural_order,
    pool_of,
    retained_assignment,
)
from ovenbird.plan.admission.findings import FieldRef, Findings
from ovenbird.plan.admission.gateways import GatewayChecks
from ovenbird.plan.admission.hosts import deletion_problems
from ovenbird.plan.admission.objects import ObjectChecks
from ovenbird.plan.admission.probed import ProbeResults, check, prepare
from ovenbird.plan.admission.routed import RoutedChecks, RoutedPhysnets
from ovenbird.plan.admission.topology import TopologyChecks
from ovenbird.plan.capabilities import BASELINE, Capabilities
from ovenbird.plan.declared.change import Admission, Change, change_of
from ovenbird.plan.declared.gateway_ports import gateway_port_networks, is_pinned
from ovenbird.plan.declared.health_checks import balancers_to_reassign
from ovenbird.plan.declared.index_terms import probe_sources
from ovenbird.plan.declared.inventory import Draft, Inventory

_SUGGESTIONS = 5
"""Objects that are gone for which a similar name is looked for: whoever deletes many has not mistyped them."""
_LINK_LOCAL = parse_subnet("169.254.0.0/16")


@dataclass(frozen=True, slots=True, kw_only=True)
class AdmissionContext:
    """What there is to realise what is declared. None: not known, and then not looked at."""

    gateways: Mapping[str, int] | None = None
    """Physical network -> how many gateways have an uplink to it."""
    zones: frozenset[str] | None = None
    """Availability zones that have a gateway."""
    routed: RoutedPhysnets | None = None
    capabilities: Capabilities = BASELINE
    probed: ProbeResults | None = None
    """Which external addresses other machines use."""


UNKNOWN = AdmissionContext()


def admit(
    base: Inventory,
    documents: Sequence[Document],
    *,
    physnets: frozenset[str],
    underlay_mtu: int,
    revision: int,
    around: AdmissionContext = UNKNOWN,
) -> Admission:
    """Return what applying the documents changes; changed objects carry `revision`.

    Objects whose spec is as it was are unchanged and keep their revision. Raises UserError (`bad_input`) with every
    problem, each at the line of the field that brought it about.
    """
    files = {document.file for document in documents}
    file = files.pop() if len(files) == 1 else ""
    asked = {document.key: document for document in documents}
    if len(asked) < len(documents):
        raise bad_input(file, _duplicate_problems(documents))
    draft = Draft(base)
    changing = {
        key: document for key, document in asked.items() if (old := base.get(key)) is None or old.spec != document.spec
    }
    # Networks come before what takes addresses from them, so that an address is kept only if it still fits.
    for key in sorted(changing, key=kind_order):
        spec, old = changing[key].spec, changing[key].was or base.get(key)
        assigned = retained_assignment(old, spec, draft)
        draft.put(Declared(kind=key.kind, name=key.name, spec=spec, assigned=assigned, revision=revision))
    followers = _release_stale_assignments(base, draft, changing, revision)
    found = Findings(draft, changing)
    objects = ObjectChecks(
        view=draft, found=found, physnets=physnets, underlay_mtu=underlay_mtu, capabilities=around.capabilities
    )
    topology = TopologyChecks(view=draft, found=found, underlay_mtu=underlay_mtu)
    _check(base, draft, changing, objects, topology)
    _check_link_local(base, changing, found)
    GatewayChecks(view=draft, found=found, gateways=around.gateways, zones=around.zones).check_all(base, changing)
    if around.routed is not None:
        RoutedChecks(view=draft, found=found, routed=around.routed).check_all(changing)
    if found.problems:
        raise bad_input(file, found.problems)
    allocated = _allocate(draft, (*changing, *followers), found, around.probed)
    if found.problems:
        raise bad_input(file, found.problems)
    changes = tuple(change_of(key, base.get(key), draft.get(key)) for key in (*asked, *followers))
    return Admission(changes=changes, warnings=(*found.warnings, *allocated), view=draft)


def _allocate(draft: Draft, keys: Sequence[Key], found: Findings, probed: ProbeResults | None) -> list[Problem]:
    """Give the objects their addresses and return warnings. Raises `Unprobed`."""
    lacking = prepare(draft, keys, probed) if probed else ()
    for key in allocate(draft, keys):
        found.problem(_exhaustion_message(key, draft, probed or ProbeResults()), FieldRef(key))
    return check(draft, lacking, probed) if probed and not found.problems else []


def admit_delete(base: Inventory, keys: Iterable[Key]) -> Admission:
    """Return what deleting the objects changes, users before what they use.

    Raises UserError (`not_found`) if one does not exist, and Refused (`in_use`) if something that stays uses one.
    """
    going = set(keys)
    unknown = sorted(key for key in going if base.get(key) is None)
    if unknown:
        problems = [_not_found(key, base if at < _SUGGESTIONS else None) for at, key in enumerate(unknown)]
        raise UserError(f"{first_few(unknown)} does not exist", code="not_found", problems=problems)
    if problems := deletion_problems(going):
        raise Refused("hosts are not deleted as other objects are", code="host", problems=problems)
    problems = [problem for key in sorted(going) if (problem := _in_use(key, going, base))]
    problems += _broken_routes(base, going)
    if problems:
        names = first_few(list(dict.fromkeys(f"{problem.kind}/{problem.name}" for problem in problems)))
        hint = "change what uses it, or delete that as well"
        raise Refused(f"{names} cannot be deleted: in use", code="in_use", hint=hint, problems=problems)
    ordered = sorted(going, key=natural_order, reverse=True)
    ordered.sort(key=lambda key: _DELETE_ORDER.index(key.kind))
    return Admission(changes=tuple(change_of(key, base.get(key), None) for key in ordered))


def _release_stale_assignments(
    base: Inventory, draft: Draft, changing: Mapping[Key, Document], revision: int
) -> tuple[Key, ...]:
    """Take away what other objects were assigned and cannot keep after this change; return those objects."""
    found = []
    for key in dict.fromkeys(balancers_to_reassign(base, draft, changing)):
        old = draft.get(key)
        if key in changing or old is None or (assigned := retained_assignment(old, old.spec, draft)) == old.assigned:
            continue
        draft.put(replace(old, assigned=assigned, revision=revision))
        found.append(key)
    return tuple(found)


_DELETE_ORDER = ("LoadBalancer", "FloatingIP", "Port", "Network", "SecurityGroup", "Router", "ExternalNetwork")


def _duplicate_problems(documents: Sequence[Document]) -> list[Problem]:
    first: dict[Key, Document] = {}
    problems = []
    for document in documents:
        before = first.setdefault(document.key, document)
        if before is not document:
            where = f"{before.file or 'the input'}:{before.line}"
            problems.append(document.problem(f"declared twice; first at {where}", hint="keep one of them"))
    return problems


def _check_link_local(base: Inventory, changing: Mapping[Key, Document], found: Findings) -> None:
    """Refuse new networks of link-local addresses (RFC 3927); one that an older version accepted stays as it is."""
    for key, document in changing.items():
        spec, old = document.spec, base.get(key)
        before = old.spec.cidr if old is not None and isinstance(old.spec, Network) else ""
        if isinstance(spec, Network) and spec.cidr != before and parse_subnet(spec.cidr).overlaps(_LINK_LOCAL):
            message = f"{spec.cidr} overlaps {_LINK_LOCAL}, addresses that hosts give themselves and no router leads to"
            hint = "use a part of 10.0.0.0/8, 172.16.0.0/12 or 192.168.0.0/16"
            found.problem(message, FieldRef(key, ("cidr",)), hint=hint)


def _check(
    base: Inventory, draft: Draft, changing: Iterable[Key], objects: ObjectChecks, topology: TopologyChecks
) -> None:
    """Check everything that changes, and everything that a change may break."""
    touched = dict.fromkeys(changing)
    routers, segments = _affected_topology(base, draft, touched)
    for key in tuple(touched):
        if base.get(key) is not None:
            touched.update(dict.fromkeys(sorted(_dependants(base, draft, key))))
    for key in touched:
        if declared := draft.get(key):
            objects.check(declared)
    for router in routers:
        topology.check_router(router)
    for physnet, vlan in segments:
        topology.check_segment(physnet, vlan)


def _affected_topology(
    base: Inventory, draft: Draft, changing: Iterable[Key]
) -> tuple[dict[str, None], dict[tuple[str, int | None], None]]:
    """Return the routers, and the physical networks with their VLANs, that changed objects are or were on."""
    routers, segments = dict[str, None](), dict[tuple[str, int | None], None]()
    for key in changing:
        if key.kind == "Port":
            continue  # on none of itself
        for declared in (base.get(key), draft.get(key)):
            if declared:
                routers.update(dict.fromkeys(_affected_routers(draft, declared)))
                if isinstance(declared.spec, ExternalNetwork | Network) and declared.spec.physnet is not None:
                    segments[declared.spec.physnet, declared.spec.vlan] = None
    return routers, segments


def _dependants(base: Inventory, draft: Draft, key: Key) -> set[Key]:
    """Return unchanged objects whose correctness depends on an object that existed and changes."""
    old, new = base.get(key), draft.get(key)
    if old is None or new is None:
        return set()
    match (old.spec, new.spec):
        case (ExternalNetwork(), ExternalNetwork()):
            return set(draft.users(key))
        case (Network() as before, Network() as after):
            ports = draft.users(key)
            moved = before.cidr != after.cidr or old.assigned.address != new.assigned.address
            found = set(ports) if moved else set()
            if (before.router, before.cidr6) != (after.router, after.cidr6):
                found |= {user for port in ports for user in draft.users(port)}
            return found
        case (Router() as before, Router() as after) if _external_settings(before) != _external_settings(after):
            return {each.key for each in (*draft.floating_ips_of(key.name), *draft.load_balancers_of(key.name))}
        case (Port() as before, Port() as after) if before.network != after.network:
            return set(draft.users(key))
    return set()


def _external_settings(spec: Router) -> tuple[object, ...]:
    """Return what leads inward depends on of a router."""
    return spec.externals, is_pinned(spec)


def _affected_routers(draft: Draft, declared: Declared) -> Iterable[str]:
    match declared.spec:
        case Router():
            return (declared.name,)
        case Network(router=str() as router):
            return (router,)
        case ExternalNetwork():
            return sorted(user.name for user in draft.users(declared.key) if user.kind == "Router")
    return ()


def _exhaustion_message(key: Key, draft: Draft, probed: ProbeResults) -> str:
    declared = draft.get(key)
    space, ranges = allocation_ranges(declared.spec, draft) if declared else (key, ())
    if declared and isinstance(declared.spec, Router) and declared.assigned.address:
        # The main leg has its address: it is a further one that found none.
        network = gateway_port_networks(declared.spec)[1 + declared.assigned.others.index("")]
        external = draft.spec(ExternalNetwork, network)
        space, ranges = Key("ExternalNetwork", network), pool_of(external) if external else ()
    if (
        declared
        and declared.assigned.address
        and (lacking := [n for n, at in probe_sources(declared).items() if not at])
    ):
        # It has its own address: there is none to ask its targets from.
        space = Key("Network", lacking[0])
        ranges = allocation_ranges(Port(network=lacking[0]), draft)[1]
    count = sum(last - first + 1 for first, last in ranges)
    taken = probed.taken(space.name) if space.kind == "ExternalNetwork" else ()
    foreign = f", {len(taken)} of them by other machines" if taken else ""
    return f"no address is free in {space}: all {count} of {', '.join(map(str, ranges))} are used{foreign}"


def _not_found(key: Key, base: Inventory | None) -> Problem:
    """Return the problem, with a similar name from `base` if one is to be looked for there."""
    if base is None:
        return Problem(message="does not exist", kind=key.kind, name=key.name)
    hint = did_you_mean(key.name, base.of_kind(key.kind)) or f"no {key.kind} is declared"
    return Problem(message="does not exist", kind=key.kind, name=key.name, hint=hint)


def _in_use(key: Key, going: set[Key], base: Inventory) -> Problem | None:
    users = sorted(base.users(key) - going, key=natural_order)
    if not users:
        return None
    hint = "delete that as well, or first" if len(users) == 1 else "delete those as well, or first"
    if key.kind == "SecurityGroup":
        hint = f"take the group out of {'that' if len(users) == 1 else 'those'} first"
    return Problem(message=f"is used by {first_few(users)}", kind=key.kind, name=key.name, hint=hint)


def _broken_routes(base: Inventory, going: set[Key]) -> list[Problem]:
    """Return the networks that routers' static routes lead through."""
    draft = Draft(base)
    for key in going:
        draft.remove(key)
    problems = []
    for key in sorted(going):
        network = base.spec(Network, key.name) if key.kind == "Network" else None
        if not network or not network.router or not draft.get(Key("Router", network.router)):
            continue
        found = Findings(draft, {})
        TopologyChecks(view=draft, found=found, underlay_mtu=0).check_router(network.router)
        problems += [
            replace(each, kind=key.kind, name=key.name, message=f"is used by {each.kind}/{each.name}: {each.message}")
            for each in found.problems
        ]
    return problems


__all__ = ["Admission", "Change", "admit", "admit_delete"]
