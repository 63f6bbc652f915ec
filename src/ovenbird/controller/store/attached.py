"""Compares attached workloads, as their agents report them, with the desired state of their ports."""

from __future__ import annotations

from ovenbird.controller.store.records import AttachmentRecord
from ovenbird.controller.store.state import DeclaredState
from ovenbird.model.cluster import Cluster
from ovenbird.plan.admission.workloads import PortLocation
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.port_settings import PortSettings, declared_settings, describe_differences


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

    Returns "" if all are applied, if the port was never set up, or if the agent is too old to report its settings.
    """
    has, wanted = PortSettings.from_json(each.status.get("settings")), declared_settings(each.port, view, underlay_mtu)
    if has is None or wanted is None or has == wanted:
        return ""
    return (
        describe_differences(has, wanted)
        or f"the move to Network/{wanted.network} (it is configured for Network/{has.network})"
    )
