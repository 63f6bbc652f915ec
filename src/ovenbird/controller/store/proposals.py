"""Builds the transaction for each kind of change to the desired state. This module neither waits nor sends.

Every proposal states its preconditions as `wait` operations, and provides a check of whether it was committed. It must
never have more preconditions than it needs: for example, an attachment does not force an apply to retry.
"""

import json
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from ovenbird import __version__
from ovenbird.controller.store import batches, event_log, history
from ovenbird.controller.store.marks import require_same_operations
from ovenbird.controller.store.records import (
    CLUSTER_UUID,
    AttachmentRecord,
    attachment_uuid,
    object_row,
    object_uuid,
    preferred_gateway_uuid,
)
from ovenbird.controller.store.state import DeclaredState
from ovenbird.controller.store.unpacking import unpack_first
from ovenbird.controller.store.writer import Proposal
from ovenbird.model.cluster import Cluster, Role
from ovenbird.model.errors import Problem, Refused, UserError
from ovenbird.model.manifests.documents import Document, bad_input
from ovenbird.model.objects.kinds import Key, Router
from ovenbird.model.objects.metadata import set_of
from ovenbird.model.problems import first_few
from ovenbird.ovsdb import Transaction
from ovenbird.plan.admission.address_conflicts import ProbeResults
from ovenbird.plan.admission.admit import AdmissionContext, admit
from ovenbird.plan.admission.bgp import routed_physnets
from ovenbird.plan.admission.host_addresses import host_addresses
from ovenbird.plan.admission.hosts import HOST_KINDS, check_hosts
from ovenbird.plan.admission.ownership.limited_tokens import outside_sets
from ovenbird.plan.admission.ownership.sets import NO_CLAIM, Claim
from ovenbird.plan.admission.uplinks import HostLinks
from ovenbird.plan.admission.versions import require_versions
from ovenbird.plan.admission.workloads import PortLocation, manual_change_warnings, misplaced_ports, unknown_hosts
from ovenbird.plan.capabilities import BASELINE, Capabilities
from ovenbird.plan.chassis.attaching import why_not_interface
from ovenbird.plan.northbound.foreign_addresses import ForeignAddresses
from ovenbird.plan.objects.change import Admission, Change, Widening
from ovenbird.plan.objects.gateway_ports import gateway_port_names, router_of
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.port_settings import PortSettings, declared_settings, describe_differences
from ovenbird.plan.objects.reachability import require_attachable


def where_plugged(state: DeclaredState, cluster: Cluster, port: str) -> PortLocation | None:
    """Return where a port is attached, or None if it is not attached."""
    each = state.attachments.get(port)
    if each is None:
        return None
    interface = str(each.spec.get("interface", "")) if is_machine(each) else ""
    return PortLocation(host=cluster.host(each.node), node=each.node, interface=interface)


def is_machine(each: AttachmentRecord) -> bool:
    """Whether the port leads to a VM or another machine that configures its own interface."""
    return each.spec.get("type") == "interface"


def pending_settings(each: AttachmentRecord, view: InventoryView, underlay_mtu: int) -> str:
    """Describe the declared settings that have not been applied to a workload yet.

    Returns "" if all are applied, or if the port was never set up.
    """
    has, wanted = PortSettings.from_json(each.status.get("settings")), declared_settings(each.port, view, underlay_mtu)
    if has is None or wanted is None or has == wanted:
        return ""
    return (
        describe_differences(has, wanted)
        or f"the move to Network/{wanted.network} (it is configured for Network/{has.network})"
    )


Guard = Callable[[Admission, DeclaredState], Sequence[Problem] | None]
"""Inspects a change and the state against which it was admitted. It raises to reject the change, or returns warnings.

It runs on the event loop. If there is nothing to write, it may run in a forked child, so it must change nothing.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Observed:
    """Observed state that an apply is checked against. A field that is None skips its check."""

    probed: ProbeResults | None = None
    interfaces: Mapping[str, HostLinks] | None = None
    """By host."""
    foreign: ForeignAddresses = field(default_factory=dict)


NOTHING_OBSERVED = Observed()


@dataclass(frozen=True, slots=True, kw_only=True)
class Intent:
    """What a user has said about an apply, beside its documents."""

    claim: Claim = NO_CLAIM
    if_revision: int | None = None
    """The revision against which the change was planned."""
    message: str = ""
    detach: bool = False
    """Whether to detach pruned ports."""


NO_INTENT = Intent()


@dataclass(frozen=True, slots=True, kw_only=True)
class ApplyOutcome:
    """The result of a change to declared objects, or of its dry run."""

    revision: int
    """Revision of the desired state that contains the changes."""
    changes: tuple[Change, ...]
    warnings: tuple[Problem, ...] = ()
    widens: tuple[Widening, ...] = ()
    attached: tuple[AttachmentRecord, ...] = ()
    detached: tuple[AttachmentRecord, ...] = ()
    rollback_to: int | None = None
    """The revision to roll back to in order to undo the changes; None if a rollback cannot undo them."""
    rendered: Any = None
    """What a child process has made of the outcome (`controller.store.validation`). `changes` is then empty."""


def admitted(
    state: DeclaredState,
    cluster: Cluster,
    documents: Sequence[Document],
    *,
    deleted: Collection[Key] = (),
    joining: Collection[str] = (),
    capabilities: Capabilities = BASELINE,
    observed: Observed = NOTHING_OBSERVED,
    is_backup: bool = False,
) -> Admission:
    """Return the changes for these documents, once they have passed every check.

    `joining` names the hosts that may be new.
    """
    admission = admit(
        state.inventory,
        documents,
        deleted=deleted,
        physnets=cluster.physnets,
        underlay_mtu=cluster.underlay_mtu,
        revision=state.revision + 1,
        around=AdmissionContext(
            gateways=gateways_by_physnet(cluster),
            zones=cluster.gateway_zones,
            routed=routed_physnets(cluster),
            has_tls=bool(cluster.tls),
            capabilities=capabilities,
            probed=observed.probed,
            host_addresses=host_addresses(cluster, documents),
            host_vlans=host_vlans(state),
            foreign=observed.foreign,
            is_backup=is_backup,
        ),
    )
    if admission.view is not None:
        about_hosts = check_hosts(
            state.inventory, admission.view, documents, cluster=cluster, joining=joining, interfaces=observed.interfaces
        )
        admission = replace(admission, warnings=(*admission.warnings, *about_hosts))
    require_versions(admission.effective, _versions(state, joining), __version__)
    return _with_attached(state, cluster, documents, admission, is_backup=is_backup)


def host_vlans(state: DeclaredState) -> dict[str, str]:
    """Return each `PHYSNET:VLAN` in which hosts have interfaces of their own, with one of these."""
    return {
        segment: f"{interface} on {name}"
        for name in sorted(state.nodes, reverse=True)
        for segment, interface in state.nodes[name].facts.own_vlans.items()
    }


def _versions(state: DeclaredState, joining: Collection[str]) -> Iterator[tuple[str, str]]:
    """Yield each member's version of Ovenbird, as it has last reported it."""
    for name, node in sorted(state.nodes.items()):
        if name not in joining and state.inventory.get(Key("Host", name)):
            yield name, node.facts.versions.get("ovenbird", "")


def _with_attached(
    state: DeclaredState, cluster: Cluster, documents: Sequence[Document], admission: Admission, *, is_backup: bool
) -> Admission:
    """Add warnings about attached workloads to an admission. Raises UserError if a change conflicts with one."""
    if admission.view is None:
        return admission

    def where(port: str) -> PortLocation | None:
        return where_plugged(state, cluster, port)

    changes, view = admission.effective, admission.view
    problems = list(
        unknown_hosts(changes, documents, frozenset(host.name for host in cluster.hosts if host.is_chassis))
    )
    if is_backup:  # a host was removed after the port was accepted
        admission, problems = replace(admission, warnings=(*admission.warnings, *problems)), []
    if state.attachments:
        problems += misplaced_ports(changes, documents, where, view)
    if problems:
        files = {document.file for document in documents}
        raise bad_input(files.pop() if len(files) == 1 else "", problems)
    if not state.attachments:
        return admission
    left = manual_change_warnings(changes, where, state.inventory, view, cluster.underlay_mtu)
    return replace(admission, warnings=(*admission.warnings, *left))


def gateways_by_physnet(cluster: Cluster) -> Counter[str]:
    """Return the number of configured gateways on each physical network."""
    return Counter(physnet for host in cluster.hosts if Role.GATEWAY in host.roles for physnet in host.physnets)


def require_revision(state: DeclaredState, admission: Admission, planned: int | None) -> None:
    """Raise Refused if a change was planned against another revision. Repeating it when it is made is no error."""
    if planned not in (None, state.revision) and admission:
        raise Refused(
            f"the plan is for revision {planned}, but the cluster is at {state.revision}; nothing was changed",
            code="stale_plan",
            hint="`ovenbird events` shows what has changed; run `ovenbird plan` and review it again",
        )


def require_own_port(state: DeclaredState, port: str, spec: Mapping[str, Any]) -> None:
    """Raise Refused if a user who is limited to sets may not attach a port like this, or detach it."""
    declared = state.inventory.get(Key("Port", port))
    if not (sets := event_log.requester_sets()) or declared is None:
        return
    if set_of(declared.spec) not in sets:
        raise outside_sets(sets, [Problem(message="is in none of them", kind="Port", name=port)])
    if spec.get("type") == "interface":
        message = "only administrators attach the interfaces of hosts"
        raise outside_sets(sets, [Problem(message=message, kind="Port", name=port)])


def propose_request(
    state: DeclaredState, admission: Admission, *, dry_run: bool, detach: bool, cause: str = ""
) -> Proposal[ApplyOutcome]:
    """Propose an admitted apply or delete. The deletion of attached ports is refused without `detach`."""
    ports = [change.key.name for change in admission.changes if (change.action, change.key.kind) == ("delete", "Port")]
    if not detach and (attached := [state.attachments[port] for port in ports if port in state.attachments]):
        problems = [
            Problem(
                message=f"is attached to {each.node}",
                kind="Port",
                name=each.port,
                hint=f"run `ovenbird port detach {each.port}` first",
            )
            for each in attached
        ]
        names = first_few([f"Port/{each.port} (on {each.node})" for each in attached])
        raise Refused(
            f"cannot delete attached ports: {names}", code="attached", hint="detach them first", problems=problems
        )
    return propose_objects(state, admission, dry_run=dry_run, cause=cause)


def propose_objects(
    state: DeclaredState,
    admission: Admission,
    *,
    dry_run: bool,
    attach: Sequence[AttachmentRecord] = (),
    cause: str = "",
) -> Proposal[ApplyOutcome]:
    """Propose an admitted change with its history. It also detaches the deleted ports, and adds `attach`."""
    changes = admission.effective
    revision = state.revision + bool(changes)
    deleted = [change.key.name for change in changes if change.new is None and change.key.kind == "Port"]
    outcome = ApplyOutcome(
        revision=state.revision if dry_run else revision,
        changes=admission.changes,
        warnings=admission.warnings,
        widens=admission.widens,
        attached=tuple(attach),
        detached=tuple(state.attachments[port] for port in deleted if port in state.attachments),
    )
    if dry_run or not (changes or attach):
        return Proposal(outcome, None)
    if (first := unpack_first(state, outcome)) is not None:
        return first
    txn = Transaction(f"revision {revision}")
    txn.wait_exists("Cluster", uuid=CLUSTER_UUID, where=[("revision", "==", state.revision)])
    if any(change.key.kind in HOST_KINDS for change in changes):
        require_same_operations(txn, state)
    _write_attachments(txn, state, deleted, attach)
    summary = event_log.summarize(changes, revision, attached=[each.port for each in attach], cause=cause)
    if changes:
        _write_objects(txn, state, changes, revision)
        previous = history.of_revision(revision, changes, outcome.detached)
        summary, outcome = replace(summary, previous=previous), _with_rollback(outcome, changes, previous)

    def is_applied() -> bool:
        return _is_applied(state.live, changes, revision) and all(_is_attached(state.live, each) for each in attach)

    return Proposal(outcome, txn, is_applied, rows=len(changes) + len(attach), summary=summary)


def _with_rollback(outcome: ApplyOutcome, changes: Sequence[Change], previous: history.Previous) -> ApplyOutcome:
    if not previous.content:
        message = f"revision {previous.revision} is too large for the history, so it cannot be rolled back"
        return replace(outcome, warnings=(*outcome.warnings, Problem(message=message, hint=history.BACKUP_HINT)))
    if all(change.key.kind in HOST_KINDS for change in changes):
        return outcome
    return replace(outcome, rollback_to=previous.revision - 1)


def _write_attachments(
    txn: Transaction, state: DeclaredState, deleted: Sequence[str], attach: Sequence[AttachmentRecord]
) -> None:
    for port in deleted:
        if port in state.attachments:
            txn.delete("Attachment", uuid=attachment_uuid(port))
        else:
            txn.wait("Attachment", where=[("_uuid", "==", attachment_uuid(port))])
    for each in attach:
        txn.wait("Attachment", where=[("_uuid", "==", attachment_uuid(each.port))])
        row = {"port": each.port, "node": each.node, "spec": json.dumps(each.spec, separators=(",", ":"))}
        txn.insert("Attachment", row, uuid=attachment_uuid(each.port))


def _write_objects(txn: Transaction, state: DeclaredState, changes: Sequence[Change], revision: int) -> None:
    if len(changes) >= batches.MIN_OBJECTS:
        _write_batches(txn, state, changes, revision)
    else:
        _write_rows(txn, state, changes)
    for gateway_port in _deleted_gateway_ports(state, changes):
        txn.delete("Home", uuid=preferred_gateway_uuid(gateway_port))
    txn.update("Cluster", {"revision": revision}, uuid=CLUSTER_UUID)


def _write_rows(txn: Transaction, state: DeclaredState, changes: Sequence[Change]) -> None:
    writing = {change.key: (change.new, object_row(change.new)) for change in changes if change.new is not None}
    for change in changes:
        uuid = object_uuid(change.key)
        if change.new is None:
            txn.delete("Object", uuid=uuid)
        elif change.old is None:
            txn.insert("Object", writing[change.key][1], uuid=uuid)
        else:
            txn.update("Object", writing[change.key][1], uuid=uuid)
    state.expect(writing)


def _write_batches(txn: Transaction, state: DeclaredState, changes: Sequence[Change], revision: int) -> None:
    packed = batches.pack(changes, revision)
    for batch in packed:
        txn.insert("Batch", batch.columns(), uuid=batch.uuid)
    state.expect({}, packed)


def _deleted_gateway_ports(state: DeclaredState, changes: Sequence[Change]) -> list[str]:
    """Return the gateway ports that these changes delete and that have a preferred gateway."""
    routers = {change.key.name: change.new for change in changes if change.key.kind == "Router"}
    left = {
        gateway_port
        for name, new in routers.items()
        if new is not None and isinstance(new.spec, Router)
        for gateway_port in gateway_port_names(name, new.spec)
    }
    return sorted(
        gateway_port for gateway_port in state.homes if router_of(gateway_port) in routers and gateway_port not in left
    )


def _is_applied(state: DeclaredState, changes: Sequence[Change], revision: int) -> bool:
    """Whether the state contains these changes, made by exactly this revision."""
    if state.revision < revision:
        return False
    for change in changes:
        there = state.inventory.get(change.key)
        if there is change.new:
            continue  # the usual case: the state reuses the proposed object (`DeclaredState.expect`)
        if change.new is None:
            if there is not None:
                return False
        elif there is None or (there.revision, there.spec, there.assigned) != (
            revision,
            change.new.spec,
            change.new.assigned,
        ):
            return False
    return True


def check_attachable(
    inventory: InventoryView, cluster: Cluster, port: str, node: str, spec: Mapping[str, Any], underlay: str = ""
) -> None:
    """Raise UserError or Refused if a port cannot be attached to a node. `underlay` is the interface it reports."""
    host = cluster.host(node)
    if inventory.get(Key("Port", port)) is None:
        raise UserError(f"Port/{port} is not declared", code="not_found", hint="apply it first")
    if host is None or not host.is_chassis:
        chassis = ", ".join(host.name for host in cluster.hosts if host.is_chassis)
        raise UserError(
            f"{node} is not a host that runs workloads", code="not_found", hint=f"hosts that run workloads: {chassis}"
        )
    require_attachable(host, port, inventory)
    host = replace(host, underlay_interface=host.underlay_interface or underlay)  # `join` does not declare it
    if spec.get("type") == "interface" and (why := why_not_interface(spec.get("interface"), host)):
        raise UserError(why, code="bad_interface", subject=f"Port/{port}", hint="specify the workload's own interface")


def attach(
    state: DeclaredState, cluster: Cluster, port: str, node: str, spec: Mapping[str, Any]
) -> Proposal[AttachmentRecord]:
    """Propose to attach a port to a node."""
    require_own_port(state, port, spec)
    tunnels = state.nodes[node].facts.tunnels if node in state.nodes else None
    check_attachable(state.inventory, cluster, port, node, spec, tunnels.interface if tunnels else "")
    wanted = AttachmentRecord(port=port, node=node, spec=dict(spec))
    there = state.attachments.get(port)
    if there is not None:
        if (there.node, there.spec) == (node, wanted.spec):
            return Proposal(there, None)
        raise Refused(
            f"Port/{port} is attached to {there.node}" + (" with different settings" if there.node == node else ""),
            code="attached",
            subject=f"Port/{port}",
            evidence=json.dumps(there.to_json()),
            hint=f"run `ovenbird port detach {port}` first",
        )
    if (first := unpack_first(state, wanted, Key("Port", port))) is not None:
        return first
    txn = Transaction(f"attached Port/{port} to {node}")
    txn.wait_exists("Object", uuid=object_uuid(Key("Port", port)))
    _write_attachments(txn, state, (), [wanted])
    return Proposal(wanted, txn, lambda: _is_attached(state, wanted), rows=1)


def _is_attached(state: DeclaredState, wanted: AttachmentRecord) -> bool:
    there = state.attachments.get(wanted.port)
    return there is not None and (there.node, there.spec) == (wanted.node, wanted.spec)


def detach(state: DeclaredState, port: str) -> Proposal[None]:
    """Propose to detach a port."""
    require_own_port(state, port, {})
    if port not in state.attachments:
        raise UserError(f"Port/{port} is not attached", code="not_found")
    txn = Transaction(f"detached Port/{port}")
    txn.wait_exists("Cluster", uuid=CLUSTER_UUID, where=[("revision", "==", state.revision)])  # orders the history
    txn.delete("Attachment", uuid=attachment_uuid(port))
    previous = history.of_detachment(state.revision + 1, state.attachments[port])
    summary = event_log.ChangeSummary(text=txn.purpose, previous=previous)
    return Proposal(None, txn, lambda: port not in state.attachments, rows=1, summary=summary)
