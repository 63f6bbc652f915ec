"""Accepts or rejects a change to the desired state as a whole.

`admit` and `admit_delete` take the desired state and a request, and either return all changes or raise an error with
all problems. They validate the resulting state, so the order of documents does not matter, two ports can swap addresses
in one file, and an object can be deleted together with the objects that use it.

They never modify the inventory that they are given. The caller stores the changes and then applies them.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from ovenbird.model.addresses import parse_address, parse_subnet
from ovenbird.model.errors import Problem, Refused, UserError
from ovenbird.model.input.explain import did_you_mean
from ovenbird.model.manifests.documents import Document, bad_input
from ovenbird.model.objects.kinds import Declared, ExternalNetwork, Key, Network, Port, Router
from ovenbird.model.problems import collapse_similar, first_few
from ovenbird.plan.admission.address_conflicts import ProbeResults, check, prepare
from ovenbird.plan.admission.allocation import (
    allocate,
    allocation_ranges,
    kind_order,
    natural_order,
    pool_of,
    retained_assignment,
)
from ovenbird.plan.admission.bgp import RoutedChecks, RoutedPhysnets
from ovenbird.plan.admission.broken_connections import warn_of_broken_connections
from ovenbird.plan.admission.findings import FieldRef, Findings
from ovenbird.plan.admission.gateways import GatewayChecks
from ovenbird.plan.admission.host_addresses import HostAddresses, check_new_host_addresses, reserve_host_addresses
from ovenbird.plan.admission.hosts import deletion_problems
from ovenbird.plan.admission.layouts.dns_names import check_dns_names
from ovenbird.plan.admission.layouts.untagged import check_untagged_networks
from ovenbird.plan.admission.mistakes import check_empty_lists, check_split_rules
from ovenbird.plan.admission.objects import ObjectChecks
from ovenbird.plan.admission.pool_usage import NETWORK_KINDS
from ovenbird.plan.admission.review.concerns import Site
from ovenbird.plan.admission.review.rules import review
from ovenbird.plan.admission.topology import TopologyChecks
from ovenbird.plan.capabilities import BASELINE, Capabilities
from ovenbird.plan.northbound.foreign_addresses import ForeignAddresses
from ovenbird.plan.objects.change import Admission, Change, change_of
from ovenbird.plan.objects.gateway_ports import gateway_port_networks, has_edge_routers
from ovenbird.plan.objects.index_terms import probe_sources
from ovenbird.plan.objects.inventory import Draft, Inventory
from ovenbird.plan.objects.load_balancers import balancers_to_reassign
from ovenbird.plan.objects.security_groups import widenings

_SUGGESTIONS = 5
"""Number of missing objects for which a similar name is suggested. A long list of names is unlikely to be typos."""
_LINK_LOCAL = parse_subnet("169.254.0.0/16")


@dataclass(frozen=True, slots=True, kw_only=True)
class AdmissionContext:
    """The cluster resources that admission checks against. A field that is None is unknown and is not checked."""

    gateways: Mapping[str, int] | None = None
    """Physical network -> number of gateways with an uplink to it."""
    zones: frozenset[str] | None = None
    """Availability zones that have a gateway."""
    routed: RoutedPhysnets | None = None
    capabilities: Capabilities = BASELINE
    probed: ProbeResults | None = None
    """Which external addresses other machines use."""
    has_tls: bool = True
    host_addresses: HostAddresses = field(default_factory=dict)
    host_vlans: Mapping[str, str] = field(default_factory=dict)
    """See `Site.host_vlans`."""
    foreign: ForeignAddresses = field(default_factory=dict)
    is_backup: bool = False
    """Whether the objects are from a backup, which must not be refused for what the hosts lack."""
    is_offline: bool = False
    """Whether there is no cluster, which may have the hosts and the further objects that the documents need."""


UNKNOWN = AdmissionContext()


def admit(
    base: Inventory,
    documents: Sequence[Document],
    *,
    physnets: frozenset[str],
    underlay_mtu: int,
    revision: int,
    deleted: Collection[Key] = (),
    around: AdmissionContext = UNKNOWN,
) -> Admission:
    """Return the changes that applying the documents would make. Changed objects get `revision`.

    Objects with an unchanged spec keep their revision. Raises UserError (`bad_input`) with all problems, each at the
    line of the field that caused it. Raises Refused (`in_use`) if a remaining object uses one of `deleted`.
    """
    files = {document.file for document in documents}
    file = files.pop() if len(files) == 1 else ""
    requested = {document.key: document for document in documents}
    if len(requested) < len(documents):
        raise bad_input(file, _duplicate_problems(documents))
    draft = Draft(base)
    for key in deleted:
        draft.remove(key)
    changing = {
        key: document
        for key, document in requested.items()
        if (old := base.get(key)) is None
        or old.spec != document.spec
        or (document.was is not None and document.was.assigned != old.assigned)
    }
    # Process networks before the objects that take addresses from them, so that an address is kept only if it still
    # fits.
    for key in sorted(changing, key=kind_order):
        spec, old = changing[key].spec, changing[key].was or base.get(key)
        assigned = retained_assignment(old, spec, draft)
        draft.put(Declared(kind=key.kind, name=key.name, spec=spec, assigned=assigned, revision=revision))
    _require_unused(base, draft, deleted)
    reassigned = _release_stale_assignments(base, draft, changing, revision)
    found = Findings(draft, changing, is_backup=around.is_backup, is_offline=around.is_offline)
    check_empty_lists(base, draft, changing, found)
    check_split_rules(base, changing, found)
    objects = ObjectChecks(
        view=draft, found=found, physnets=physnets, underlay_mtu=underlay_mtu, capabilities=around.capabilities
    )
    topology = TopologyChecks(view=draft, found=found, underlay_mtu=underlay_mtu)
    _check(base, draft, changing, objects, topology)
    _check_addressing(base, draft, changing, found)
    GatewayChecks(view=draft, found=found, gateways=around.gateways, zones=around.zones).check_all(base, changing)
    if around.routed is not None:
        RoutedChecks(view=draft, found=found, routed=around.routed).check_all(changing)
    if found.problems:
        raise bad_input(file, found.problems)
    as_written = [warning for document in documents for warning in document.warnings]
    if found.undeclared:  # the rest needs those objects
        return Admission(warnings=tuple(collapse_similar((*as_written, *found.undeclared))))
    reserve_host_addresses(draft, (*changing, *reassigned), around.host_addresses)
    _reserve_foreign_addresses(draft, around.foreign)
    allocated = _allocate(draft, (*changing, *reassigned), found, around.probed)
    if not found.problems:
        review(base, _site(draft, underlay_mtu, around), changing, found)
        warn_of_broken_connections(base, draft, (*changing, *reassigned), around.capabilities, found)
    if found.problems:
        raise bad_input(file, found.problems)
    keys = dict.fromkeys((*requested, *reassigned, *_in_deletion_order(deleted)))
    changes = tuple(change_of(key, base.get(key), draft.get(key)) for key in keys)
    allocated += _renumbering_warnings(base, draft, reassigned)
    warnings = (*collapse_similar((*as_written, *found.warnings)), *allocated)  # a template repeats its mistakes
    return Admission(changes=changes, warnings=warnings, widens=widenings(changes, base, draft), view=draft)


def _site(draft: Draft, underlay_mtu: int, around: AdmissionContext) -> Site:
    return Site(
        view=draft,
        capabilities=around.capabilities,
        underlay_mtu=underlay_mtu,
        has_tls=around.has_tls,
        host_addresses=around.host_addresses,
        host_vlans=around.host_vlans,
        foreign=around.foreign,
    )


def _reserve_foreign_addresses(draft: Draft, foreign: ForeignAddresses) -> None:
    for network, addresses in foreign.items():
        for address in addresses:
            if isinstance(address, int):
                draft.reserve(network, address)


def _allocate(draft: Draft, keys: Sequence[Key], found: Findings, probed: ProbeResults | None) -> list[Problem]:
    """Allocate addresses to the objects and return warnings. Raises `ProbeRequired`."""
    lacking = prepare(draft, keys, probed) if probed else ()
    for key in allocate(draft, keys):
        found.problem(_exhaustion_message(key, draft, probed or ProbeResults()), FieldRef(key))
    return check(draft, lacking, probed) if probed and not found.problems else []


def admit_delete(base: Inventory, keys: Iterable[Key]) -> Admission:
    """Return the changes that delete the objects, with dependent objects first.

    Raises UserError (`not_found`) if an object does not exist, and Refused (`in_use`) if a remaining object uses one.
    """
    deleted = set(keys)
    unknown = sorted(key for key in deleted if base.get(key) is None)
    if unknown:
        problems = [_not_found(key, base if at < _SUGGESTIONS else None) for at, key in enumerate(unknown)]
        verb = "does" if len(unknown) == 1 else "do"
        raise UserError(f"{first_few(unknown)} {verb} not exist", code="not_found", problems=problems)
    if problems := deletion_problems(deleted):
        raise Refused("Host and Cluster objects cannot be deleted with this command", code="host", problems=problems)
    draft = Draft(base)
    for key in deleted:
        draft.remove(key)
    _require_unused(base, draft, deleted)
    return Admission(changes=tuple(change_of(key, base.get(key), None) for key in _in_deletion_order(deleted)))


def _require_unused(base: Inventory, draft: Draft, deleted: Collection[Key]) -> None:
    problems = [problem for key in sorted(deleted) if (problem := _in_use(key, draft))]
    problems += _broken_routes(base, draft, deleted)
    if problems:
        names = first_few(list(dict.fromkeys(f"{problem.kind}/{problem.name}" for problem in problems)))
        hint = "change or delete the dependent objects first"
        raise Refused(f"{names} cannot be deleted: in use", code="in_use", hint=hint, problems=problems)


def _in_deletion_order(keys: Iterable[Key]) -> list[Key]:
    return sorted(sorted(keys, key=natural_order, reverse=True), key=lambda key: _DELETE_ORDER.index(key.kind))


def _release_stale_assignments(
    base: Inventory, draft: Draft, changing: Mapping[Key, Document], revision: int
) -> tuple[Key, ...]:
    """Release the assignments of other objects that this change invalidates, and return those objects."""
    found = []
    affected = {*balancers_to_reassign(base, draft, changing), *_possibly_displaced(base, draft, changing)}
    for key in sorted(affected, key=natural_order):
        old = draft.get(key)
        if key in changing or old is None or (assigned := retained_assignment(old, old.spec, draft)) == old.assigned:
            continue
        draft.put(replace(old, assigned=assigned, revision=revision))
        found.append(key)
    return tuple(found)


def _possibly_displaced(base: Inventory, draft: Draft, changing: Mapping[Key, Document]) -> Iterator[Key]:
    """Yield the objects whose allocated addresses a change may make unusable.

    An address that is in use is not given up for another object, except the source address of health checks, on which
    nothing depends.
    """
    for key, document in changing.items():
        match document.spec:
            case Port(network=network, address=str() as address):
                owners = draft.address_owners(Key("Network", network), parse_address(address))
                yield from (owner for owner in owners if owner.kind == "LoadBalancer")
            case ExternalNetwork() | Network() as after:
                before = base.spec(type(after), key.name)
                if before is not None and (before.cidr, before.gateway) != (after.cidr, after.gateway):
                    yield from draft.users(key) | draft.probing_balancers(key)


def _renumbering_warnings(base: Inventory, draft: Draft, reassigned: Iterable[Key]) -> list[Problem]:
    """Return a warning about the objects that get another address although their specs do not change."""
    renumbered = []
    for key in reassigned:
        old, new = base.get(key), draft.get(key)
        if old and new and (old.assigned.address != new.assigned.address or key.kind == "Router"):
            renumbered.append(key)
    if not renumbered:
        return []
    message = f"the allocated addresses of {first_few(renumbered)} no longer fit their networks, and change"
    return [
        Problem(message=message, hint="`ovenbird plan` shows the old and new addresses, and `ovenbird get` the new")
    ]


_DELETE_ORDER = ("LoadBalancer", "FloatingIP", "Port", "Network", "SecurityGroup", "Router", "ExternalNetwork")


def _duplicate_problems(documents: Sequence[Document]) -> list[Problem]:
    first: dict[Key, Document] = {}
    problems = []
    for document in documents:
        before = first.setdefault(document.key, document)
        if before is not document:
            where = f"{before.file or 'the input'}:{before.line}"
            problems.append(document.problem(f"declared twice; first at {where}", hint="remove the duplicate"))
    return problems


def _check_addressing(base: Inventory, draft: Draft, changing: Mapping[Key, Document], found: Findings) -> None:
    _check_link_local(base, changing, found)
    check_untagged_networks(draft, changing, found)
    check_dns_names(base, draft, changing, found)
    check_new_host_addresses(base, draft, changing, found)


def _check_link_local(base: Inventory, changing: Mapping[Key, Document], found: Findings) -> None:
    """Reject new networks in the link-local range (RFC 3927). One that an older version accepted is left alone."""
    for key, document in changing.items():
        spec, old = document.spec, base.get(key)
        before = old.spec.cidr if old is not None and isinstance(old.spec, Network) else ""
        if isinstance(spec, Network) and spec.cidr != before and parse_subnet(spec.cidr).overlaps(_LINK_LOCAL):
            message = f"{spec.cidr} overlaps the link-local range {_LINK_LOCAL}, which is not routable"
            hint = "use a subnet of 10.0.0.0/8, 172.16.0.0/12 or 192.168.0.0/16"
            found.unmet(message, FieldRef(key, ("cidr",)), hint=hint)


def _check(
    base: Inventory, draft: Draft, changing: Iterable[Key], objects: ObjectChecks, topology: TopologyChecks
) -> None:
    """Check every object that changes, and every object that a change could invalidate."""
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
    """Return the routers and the (physical network, VLAN) pairs that the changed objects are or were on."""
    routers, segments = dict[str, None](), dict[tuple[str, int | None], None]()
    for key in changing:
        if key.kind == "Port":
            continue  # a port is not directly on either
        for declared in (base.get(key), draft.get(key)):
            if declared:
                routers.update(dict.fromkeys(_affected_routers(draft, declared)))
                if isinstance(declared.spec, ExternalNetwork | Network) and declared.spec.physnet is not None:
                    segments[declared.spec.physnet, declared.spec.vlan] = None
    return routers, segments


def _dependants(base: Inventory, draft: Draft, key: Key) -> set[Key]:
    """Return the objects whose validity depends on an existing object that changes."""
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
            found |= {user for user in ports if user.kind == "LoadBalancer"}
            if (before.router, before.cidr6) != (after.router, after.cidr6):
                found |= {user for port in ports for user in draft.users(port)}
            return found
        case (Router() as before, Router() as after) if _external_settings(before) != _external_settings(after):
            return {each.key for each in (*draft.floating_ips_of(key.name), *draft.load_balancers_of(key.name))}
        case (Port() as before, Port() as after) if before.network != after.network:
            return set(draft.users(key))
    return set()


def _external_settings(spec: Router) -> tuple[object, ...]:
    """Return the router settings that its floating IPs and load balancers depend on."""
    return spec.externals, has_edge_routers(spec)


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
        # The first gateway port has an address, so allocation failed for an additional one.
        network = gateway_port_networks(declared.spec)[1 + declared.assigned.others.index("")]
        external = draft.spec(ExternalNetwork, network)
        space, ranges = Key("ExternalNetwork", network), pool_of(external) if external else ()
    if (
        declared
        and declared.assigned.address
        and (unallocated := [n for n, at in probe_sources(declared).items() if not at])
    ):
        # The load balancer has its own address, so allocation failed for a health check source address.
        space = Key("Network", unallocated[0])
        ranges = allocation_ranges(Port(network=unallocated[0]), draft)[1]
    count = sum(last - first + 1 for first, last in ranges)
    taken = probed.taken(space.name) if space.kind == "ExternalNetwork" else ()
    foreign = f", {len(taken)} of them by other machines" if taken else ""
    return f"{space} has no free address: all {count} in {', '.join(map(str, ranges))} are in use{foreign}"


def _not_found(key: Key, base: Inventory | None) -> Problem:
    """Return the problem for a missing object. If `base` is given, suggest a similar name from it."""
    if base is None:
        return Problem(message="does not exist", kind=key.kind, name=key.name)
    hint = did_you_mean(key.name, base.of_kind(key.kind)) or f"no {key.kind} is declared"
    return Problem(message="does not exist", kind=key.kind, name=key.name, hint=hint)


def _in_use(key: Key, draft: Draft) -> Problem | None:
    users = sorted(draft.users(key), key=natural_order)
    if key.kind in NETWORK_KINDS and any(draft.get(Key(kind, key.name)) for kind in NETWORK_KINDS):
        users = [user for user in users if user.kind != "LoadBalancer"]  # it refers to either kind
    if not users:
        return None
    hint = (
        "delete that object first, or together with this one"
        if len(users) == 1
        else "delete those objects first, or together with this one"
    )
    if key.kind == "SecurityGroup":
        hint = f"remove the group from {'that object' if len(users) == 1 else 'those objects'} first"
    return Problem(message=f"is used by {first_few(users)}", kind=key.kind, name=key.name, hint=hint)


def _broken_routes(base: Inventory, draft: Draft, deleted: Collection[Key]) -> list[Problem]:
    """Return a problem for each deleted network that contains the next hop of a static route."""
    problems = []
    for key in sorted(deleted):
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
