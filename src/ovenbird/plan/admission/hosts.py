"""Admission checks for Host and Cluster objects: which may be created, changed or deleted.

The resulting configuration must also be valid as a cluster file. This module does not check networks.
"""

from collections.abc import Collection, Iterable, Mapping

from ovenbird.model.cluster import Cluster, Role
from ovenbird.model.errors import Problem, Refused, UserError
from ovenbird.model.manifests.declared_cluster import cluster_from_objects
from ovenbird.model.manifests.documents import Document, bad_input
from ovenbird.model.objects.kinds import CLUSTER_KINDS, Host, Key
from ovenbird.model.objects.kinds import Cluster as Settings
from ovenbird.plan.admission.findings import FieldRef, Findings
from ovenbird.plan.admission.uplinks import HostLinks, uplink_problem
from ovenbird.plan.objects.change import Change
from ovenbird.plan.objects.inventory import Inventory, InventoryView
from ovenbird.plan.pacemaker.site import site_of, site_problems

CENTRAL = Role.CENTRAL.value
HOST_KINDS = frozenset(kind.__name__ for kind in CLUSTER_KINDS)


def check_hosts(
    base: Inventory,
    view: InventoryView,
    documents: Iterable[Document],
    *,
    cluster: Cluster,
    joining: Collection[str],
    interfaces: Mapping[str, HostLinks] | None = None,
) -> tuple[Problem, ...]:
    """Check the Host and Cluster objects of a request and return warnings. Raises UserError with all problems.

    `joining` names the hosts that may be new. `interfaces` has the hosts that report theirs; if it is None, uplinks
    and passwords are not checked.
    """
    ours = {each.key: each for each in documents if each.kind in HOST_KINDS}
    if not ours:
        return ()
    found = Findings(view, ours)
    for key in ours:
        _check_change(key, base, view, found, cluster, joining)
        if interfaces is not None and key.kind == "Host" and key.name not in joining:
            links = interfaces.get(key.name, HostLinks(usable=None))
            _check_uplinks(key, base.spec(Host, key.name), view.spec(Host, key.name), links, found)
            _check_passwords(key, base.spec(Host, key.name), view.spec(Host, key.name), found)
    if not found.problems:
        _check_cluster(view, found, cluster)
    if found.problems:
        raise bad_input(next(iter(ours.values())).file, found.problems)
    return tuple(found.warnings)


def _check_cluster(view: InventoryView, found: Findings, cluster: Cluster) -> None:
    settings, hosts = view.spec(Settings, cluster.name), view.of_kind("Host")
    try:
        described = cluster_from_objects(cluster.name, settings, {name: host.spec for name, host in hosts.items()})
    except UserError as error:
        for problem in error.problems:
            found.problem(problem.message, _place(problem, hosts, cluster), hint=problem.hint)
    else:
        for problem in described.warnings:
            found.warn(problem.message, _place(problem, hosts, cluster), hint=problem.hint)
        if described.cluster.is_active_backup:
            for problem in site_problems(site_of(described.cluster)):
                found.problem(problem.message, FieldRef(Key("Cluster", cluster.name)), hint=problem.hint)


def deletion_problems(keys: Iterable[Key]) -> list[Problem]:
    """Return a problem for each Host or Cluster object, because these cannot be deleted like other objects."""
    hints = {
        "Host": "run `ovenbird host remove {}` to remove the host from the cluster",
        "Cluster": "the Cluster object exists for as long as the cluster has hosts",
    }
    return [
        Problem(message="cannot be deleted", kind=key.kind, name=key.name, hint=hints[key.kind].format(key.name))
        for key in sorted(keys)
        if key.kind in HOST_KINDS
    ]


def check_remote(changes: Iterable[Change]) -> None:
    """Raise Refused for changes that must be made locally on a central host, because they could expose the CA key."""
    problems = [
        Problem(message=what, kind=change.key.kind, name=change.key.name)
        for change in changes
        if change.old is not None and change.new is not None
        if (what := _privilege_reason(change.old.spec, change.new.spec))
    ]
    if problems:
        message = "this change can only be made locally on a central host; nothing was changed"
        raise Refused(message, code="central_only", problems=problems, hint="run the command on a central host as root")


def _privilege_reason(before: object, after: object) -> str:
    match before, after:
        case (Host() as old, Host() as new) if CENTRAL in new.roles and CENTRAL not in old.roles:
            return "would get the role central, which includes access to the CA key"
        case (Host() as old, Host() as new) if CENTRAL in new.roles and new.address != old.address:
            return f"{new.address} would get a central host's access to the databases"
        case (Settings() as old, Settings() as new) if new.databases != old.databases:
            return "the database mode determines the write permissions of every host"
    return ""


def _check_change(
    key: Key, base: Inventory, view: InventoryView, found: Findings, cluster: Cluster, joining: Collection[str]
) -> None:
    before, after = base.get(key), view.get(key)
    if not cluster.declared:
        hint = "edit that file on every host, then restart the agents"
        found.problem("this cluster is configured by the file /etc/ovenbird/cluster.yaml", FieldRef(key), hint=hint)
    elif key.kind == "Cluster" and key.name != cluster.name:
        found.problem("is not the name of this cluster", FieldRef(key), hint=f"the cluster is named {cluster.name}")
    elif key.kind == "Host" and before is None and key.name not in joining:
        hint = f"`ovenbird host add {key.name}` prints the command to run on the host"
        found.problem("has not joined the cluster", FieldRef(key), hint=hint)
    if before is None or after is None:
        return
    match before.spec, after.spec:
        case (Host(chassis=old), Host(chassis=new)) if (old or key.name) != (new or key.name):
            hint = f"run `ovenbird host remove {key.name}`, then join the host again with --chassis"
            message = f"the chassis name cannot be changed; it is {old or key.name}"
            found.problem(message, FieldRef(key, ("chassis",)), hint=hint)
        case (Host(address=old) as host, Host(address=new)) if old != new and CENTRAL in host.roles:
            _check_address_change(key, old, base, view, found)
        case (Host(address=old), Host(address=new)) if old != new:
            hint = f"run `ovenbird host remove {key.name}`, then join the host again with its new address"
            found.problem(
                f"the address of a host that is not central cannot be changed; it is {old}",
                FieldRef(key, ("address",)),
                hint=hint,
            )
        case (Settings() as old, Settings() as new):
            _check_settings(key, old, new, found, len(_centrals(base)))


def _check_passwords(key: Key, before: Host | None, after: Host | None, found: Findings) -> None:
    """Reject a new BGP password. Stored ones never block other changes."""
    stored = {each.password for each in before.bgp.neighbors} if before and before.bgp else set()
    for number, neighbor in enumerate(after.bgp.neighbors if after and after.bgp else ()):
        if neighbor.password and neighbor.password not in stored:
            found.problem(
                "every host and every backup would get this password",
                FieldRef(key, ("bgp", "neighbors", number, "password")),
                hint=f"remove it, and write it to /etc/ovenbird/bgp-passwords/{neighbor.address} on {key.name}",
            )


def _check_uplinks(key: Key, before: Host | None, after: Host | None, links: HostLinks, found: Findings) -> None:
    """Reject a new uplink that the host cannot use. Existing uplinks never block other changes."""
    if before is None or after is None:
        return
    for physnet, interface in after.uplinks.items():
        if before.uplinks.get(physnet) == interface:
            continue
        place = FieldRef(key, ("uplinks", physnet))
        if problem := uplink_problem(key.name, physnet, interface, links):
            override = "" if interface in links.bond_of else " (`--force` accepts an interface that will exist later)"
            found.problem(problem.message, place, hint=f"{problem.hint}{override}".strip())
        elif links.usable is None:
            hint = "if the interface does not exist, `ovenbird status` will show it once the host reports"
            found.warn(f"{key.name} does not report its interfaces, so {interface} was not checked", place, hint=hint)


def _check_settings(key: Key, old: Settings, new: Settings, found: Findings, centrals: int) -> None:
    """Reject changes to cluster-wide settings that running hosts cannot follow."""
    if old.tls != new.tls:
        found.problem("'tls' cannot be changed after the cluster has been created", FieldRef(key, ("tls",)))
    if old.databases != new.databases and centrals > 1:
        hint = f"run `ovenbird db convert {new.databases}` to convert them step by step"
        found.problem(
            "the database mode cannot be changed directly while there are several central hosts",
            FieldRef(key, ("databases",)),
            hint=hint,
        )
    if set(new.unencrypted) - set(old.unencrypted) or len(old.unencrypted) - len(new.unencrypted) > 1:
        hint = "`ovenbird cert encrypt` converts the hosts one after another"
        found.problem(
            "hosts can only be removed from 'unencrypted', and only one at a time",
            FieldRef(key, ("unencrypted",)),
            hint=hint,
        )


def _check_address_change(key: Key, old: str, base: Inventory, view: InventoryView, found: Findings) -> None:
    """Allow a central host to change its address only if it can leave the databases and rejoin them."""
    place = FieldRef(key, ("address",))
    before, centrals = base.of_kind("Host"), _centrals(base)
    after = {name: view.spec(Host, name) for name in centrals}
    moved = [name for name, spec in after.items() if spec is not None and spec.address != _address(before[name].spec)]
    if len(centrals) == 1:
        hint = "first add another central host with `ovenbird host add NAME`"
        found.problem(f"the only central host cannot change its address, which is {old}", place, hint=hint)
    elif len(moved) > 1:
        hint = (
            "the databases would lose quorum; change one host, and wait until `ovenbird db members` shows it "
            "before the next"
        )
        found.problem(f"{', '.join(sorted(moved))} cannot change their addresses at the same time", place, hint=hint)


def _centrals(base: Inventory) -> list[str]:
    specs = {name: each.spec for name, each in base.of_kind("Host").items()}
    return [name for name, spec in specs.items() if isinstance(spec, Host) and CENTRAL in spec.roles]


def _address(spec: object) -> str:
    return spec.address if isinstance(spec, Host) else ""


def _place(problem: Problem, hosts: Mapping[str, object], cluster: Cluster) -> FieldRef:
    """Return the object that a problem refers to. `cluster_from_objects` uses the line to number the hosts."""
    return FieldRef(Key("Host", sorted(hosts)[problem.line - 1]) if problem.line else Key("Cluster", cluster.name))
