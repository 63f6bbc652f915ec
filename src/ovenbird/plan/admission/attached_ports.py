"""What a change of what is declared means for workloads that are attached: where it cannot work, what people must do.

In namespaces the host's agent sets the interface anew. A machine behind an interface keeps what it has until somebody
changes it there, so that must be said. Pure.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass

from ovenbird.model.cluster import Host
from ovenbird.model.documents import Document
from ovenbird.model.errors import Problem
from ovenbird.model.explain import did_you_mean
from ovenbird.model.objects import Key, Port
from ovenbird.plan.declared.change import Change
from ovenbird.plan.declared.inventory import InventoryView
from ovenbird.plan.declared.port_settings import declared_settings, describe_differences
from ovenbird.plan.declared.reachability import attachment_blocker

_SHOWN = 5


@dataclass(frozen=True, slots=True, kw_only=True)
class PortLocation:
    """Where a port is attached."""

    host: Host | None
    """None when the cluster's description knows the host no longer."""
    node: str
    interface: str
    """"" when the workload is a namespace."""


LocatePort = Callable[[str], PortLocation | None]
"""Tells where a port is attached; None: nowhere."""


def misplaced_ports(
    changes: Iterable[Change], documents: Iterable[Document], where: LocatePort, new: InventoryView
) -> Iterator[Problem]:
    """Yield the ports that move to a network which does not reach the host that they are attached to."""
    asked: dict[Key, Document] = {}
    for change in changes:
        there = where(change.key.name) if _moves(change) else None
        if there and there.host and (reason := attachment_blocker(there.host, change.key.name, new)):
            asked = asked or {document.key: document for document in documents}
            message = f"is attached to {there.node} and cannot be there any more: {reason[0]}; {reason[1]}"
            hint = f"`ovenbird port detach {change.key.name}` first, and attach it where that network is"
            yield asked[change.key].problem(message, "network", hint=hint)


def unknown_hosts(changes: Iterable[Change], documents: Iterable[Document], hosts: frozenset[str]) -> Iterator[Problem]:
    """Yield the ports that may be on hosts which run no workloads."""
    asked: dict[Key, Document] = {}
    for change in changes:
        spec = change.new.spec if change.new else None
        for name in spec.hosts if isinstance(spec, Port) else ():
            if name not in hosts:
                asked = asked or {document.key: document for document in documents}
                hint = did_you_mean(name, hosts) or f"there are: {', '.join(sorted(hosts))}"
                yield asked[change.key].problem(f"{name} is not a host that runs workloads", "hosts", hint=hint)


def _moves(change: Change) -> bool:
    """Whether a port goes to another network, to other hosts, or to be an address of others."""
    before, after = change.old and change.old.spec, change.new and change.new.spec
    if not isinstance(before, Port) or not isinstance(after, Port):
        return False
    return (before.network, before.hosts, bool(before.holders)) != (after.network, after.hosts, bool(after.holders))


def manual_change_warnings(
    changes: Iterable[Change], where: LocatePort, old: InventoryView, new: InventoryView, underlay_mtu: int
) -> Iterator[Problem]:
    """Yield, per changed object, what machines behind interfaces must take over themselves."""
    for change in changes:
        if change.old is None or change.new is None:
            continue
        told = []
        for port in _ports_of(change.key, new):
            if (there := where(port)) is None or not there.interface:
                continue
            has, wanted = declared_settings(port, old, underlay_mtu), declared_settings(port, new, underlay_mtu)
            if has is not None and wanted is not None and (what := describe_differences(has, wanted)):
                whose = "" if change.key.kind == "Port" else f" (Port/{port})"
                told.append(f"the machine behind {there.interface} on {there.node}{whose} must take {what}")
        if told:
            more = f"; and {len(told) - _SHOWN} machines more" if len(told) > _SHOWN else ""
            yield Problem(
                message="; ".join(sorted(told)[:_SHOWN]) + more,
                kind=change.key.kind,
                name=change.key.name,
                hint="renew its DHCP lease or set it there; nobody else can",
            )


def _ports_of(key: Key, view: InventoryView) -> Iterable[str]:
    if key.kind == "Port":
        return (key.name,)
    return (user.name for user in view.users(key) if user.kind == "Port") if key.kind == "Network" else ()
