"""Checks how a change affects attached workloads: whether they still work, and what the user must do. Pure.

The agent reconfigures the interface of a namespace workload. A machine behind a host interface keeps its old settings
until the user changes them, so the user gets a warning.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass

from ovenbird.model.cluster import Host
from ovenbird.model.errors import Problem
from ovenbird.model.input.explain import did_you_mean
from ovenbird.model.manifests.documents import Document
from ovenbird.model.objects.kinds import Key, Port
from ovenbird.plan.objects.change import Change, new_underlay_mtu
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.port_settings import declared_settings, describe_differences, ports_in
from ovenbird.plan.objects.reachability import attachment_blocker

_SHOWN = 5


@dataclass(frozen=True, slots=True, kw_only=True)
class PortLocation:
    """Where a port is attached."""

    host: Host | None
    """None if the host is no longer in the cluster configuration."""
    node: str
    interface: str
    """"" if the workload is a namespace."""


LocatePort = Callable[[str], PortLocation | None]
"""Returns where a port is attached, or None if it is not attached."""


def misplaced_ports(
    changes: Iterable[Change], documents: Iterable[Document], where: LocatePort, new: InventoryView
) -> Iterator[Problem]:
    """Yield a problem for each changed port that would no longer work on the host that it is attached to."""
    by_key: dict[Key, Document] = {}
    for change in changes:
        there = where(change.key.name) if _moves(change) else None
        if there and there.host and (reason := attachment_blocker(there.host, change.key.name, new)):
            by_key = by_key or {document.key: document for document in documents}
            message = f"is attached to {there.node}, where it would no longer work: {reason[0]}; {reason[1]}"
            hint = f"run `ovenbird port detach {change.key.name}` first, then attach the port to a suitable host"
            yield by_key[change.key].problem(message, "network", hint=hint)


def unknown_hosts(changes: Iterable[Change], documents: Iterable[Document], hosts: frozenset[str]) -> Iterator[Problem]:
    """Yield a problem for each entry in a port's `hosts` that is not a host that runs workloads."""
    by_key: dict[Key, Document] = {}
    for change in changes:
        spec = change.new.spec if change.new else None
        for name in spec.hosts if isinstance(spec, Port) else ():
            if name not in hosts:
                by_key = by_key or {document.key: document for document in documents}
                hint = did_you_mean(name, hosts) or f"known: {', '.join(sorted(hosts))}"
                yield by_key[change.key].problem(f"{name} is not a host that runs workloads", "hosts", hint=hint)


def _moves(change: Change) -> bool:
    """Whether a port changes its network or its allowed hosts, or the port that carries its packets."""
    before, after = change.old and change.old.spec, change.new and change.new.spec
    if not isinstance(before, Port) or not isinstance(after, Port):
        return False
    old, new = ((each.network, each.hosts, bool(each.holders), each.parent) for each in (before, after))
    return old != new


def manual_change_warnings(
    changes: Sequence[Change], where: LocatePort, old: InventoryView, new: InventoryView, underlay_mtu: int
) -> Iterator[Problem]:
    """Yield a warning for each changed object whose attached machines must be reconfigured by the user."""
    new_mtu = new_underlay_mtu(changes, underlay_mtu)
    for change in changes:
        if change.old is None or change.new is None or (change.key.kind == "Cluster" and new_mtu == underlay_mtu):
            continue
        messages = []
        for port in _ports_of(change.key, new):
            if (there := where(port)) is None or not there.interface:
                continue
            has, wanted = declared_settings(port, old, underlay_mtu), declared_settings(port, new, new_mtu)
            if has is not None and wanted is not None and (what := describe_differences(has, wanted)):
                whose = "" if change.key.kind == "Port" else f" (Port/{port})"
                messages.append(f"the machine behind {there.interface} on {there.node}{whose} needs {what}")
        if messages:
            more = f"; and {len(messages) - _SHOWN} more machines" if len(messages) > _SHOWN else ""
            yield Problem(
                message="; ".join(sorted(messages)[:_SHOWN]) + more,
                kind=change.key.kind,
                name=change.key.name,
                hint="renew the DHCP lease or reconfigure the machine; Ovenbird cannot change its settings",
            )


def _ports_of(key: Key, view: InventoryView) -> Iterable[str]:
    if key.kind == "Port":
        return (key.name,)
    if key.kind == "Cluster":
        return view.of_kind("Port")
    return ports_in(key.name, view) if key.kind == "Network" else ()
