"""Warns about running workloads that get a security group in a network without connection tracking. Pure.

OVN then cannot know who opened their connections, and treats the next packet of each as its first. Accepting such
packets would accept any packet, and tracking all networks would break asymmetric routing (ADR 0032).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from ovenbird.model.errors import Problem
from ovenbird.model.objects.kinds import Network, Port
from ovenbird.model.problems import first_few
from ovenbird.plan.objects.change import Admission
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.port_settings import ports_in
from ovenbird.plan.objects.reachability import groups_of
from ovenbird.plan.workloads.inventory import WorkloadInventory


def newly_tracked(admission: Admission, old: InventoryView) -> dict[str, str]:
    """Return the existing ports that get the first security groups of their network, each with that network."""
    new, candidates = admission.view, list[str]()
    if new is None:
        return {}
    for change in admission.effective:
        before, after = change.old and change.old.spec, change.new and change.new.spec
        if isinstance(before, Port) and isinstance(after, Port):
            candidates.append(change.key.name)
        elif isinstance(before, Network) and isinstance(after, Network):
            candidates += ports_in(change.key.name, old) if after.security_groups and not before.security_groups else ()
    networks = {
        port: spec.network
        for port in candidates
        if (spec := old.spec(Port, port)) and _has_groups(port, new) and not _has_groups(port, old)
    }
    untracked = {network for network in set(networks.values()) if not _is_tracked(network, old)}
    return {port: network for port, network in networks.items() if network in untracked}


def tracking_warnings(ports: Mapping[str, str], running: WorkloadInventory) -> Iterator[Problem]:
    """Yield a warning for each network in which ports from `newly_tracked` have a running workload."""
    affected: dict[str, set[str]] = {}
    for workload in running.workloads():
        if workload.port in ports:
            affected.setdefault(ports[workload.port], set()).add(workload.port)
    for network, names in sorted(affected.items()):
        yield Problem(
            message=f"running connections of {first_few(sorted(names))} can stall: the network gets its first security "
            "group, so OVN has not tracked who opened them, and drops inbound packets that no 'in' rule allows until "
            "the workload sends one",
            kind="Network",
            name=network,
            hint="reconnect those that stall; see `ovenbird docs security-groups#established-connections`",
        )


def _is_tracked(name: str, view: InventoryView) -> bool:
    network = view.spec(Network, name)
    if network and network.router and view.load_balancers_of(network.router):
        return True
    return any(_has_groups(port, view) for port in ports_in(name, view))


def _has_groups(port: str, view: InventoryView) -> bool:
    spec = view.spec(Port, port)
    network = view.spec(Network, spec.network) if spec else None
    return bool(spec and network and groups_of(spec, network))
