"""Workloads as their hosts' agents tell of them, beside what is declared of their ports."""

from __future__ import annotations

from ovenbird.controller.declared.records import AttachmentRecord
from ovenbird.controller.declared.state import DeclaredState
from ovenbird.model.cluster import Cluster
from ovenbird.plan.admission.attached_ports import PortLocation
from ovenbird.plan.declared.inventory import InventoryView
from ovenbird.plan.declared.port_settings import PortSettings, declared_settings, describe_differences


def where_plugged(state: DeclaredState, cluster: Cluster, port: str) -> PortLocation | None:
    """Return where a port is attached; None: nowhere."""
    each = state.attachments.get(port)
    if each is None:
        return None
    interface = str(each.spec.get("interface", "")) if is_machine(each) else ""
    return PortLocation(host=cluster.host(each.node), node=each.node, interface=interface)


def is_machine(each: AttachmentRecord) -> bool:
    """Whether a machine of its own is behind the port, and sets its interface itself."""
    return each.spec.get("type") == "interface"


def pending_settings(each: AttachmentRecord, view: InventoryView, underlay_mtu: int) -> str:
    """Return what a workload has not taken over yet of what is declared, in words.

    "" when it has everything, when its port has never been set up, or when an older agent does not tell.
    """
    has, wanted = PortSettings.from_json(each.status.get("settings")), declared_settings(each.port, view, underlay_mtu)
    if has is None or wanted is None or has == wanted:
        return ""
    return (
        describe_differences(has, wanted)
        or f"its place in Network/{wanted.network} (it is set up for Network/{has.network})"
    )
