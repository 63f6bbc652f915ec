"""The web UI's tables of workloads, floating IPs, load balancers and foreign gateway ports, worst rows first."""

from __future__ import annotations

import heapq
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from ovenbird.api.monitoring.web_ui_schemas import PageTable
from ovenbird.model.objects.kinds import FloatingIP
from ovenbird.model.problems import first_few
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.reachability import router_between
from ovenbird.plan.status.conditions import WORST_FIRST, Condition, Conditions
from ovenbird.plan.status.rules.load_balancers import load_balancer_health

MAX_ROWS = 50


class _Row(NamedTuple):
    name: str
    where: str
    condition: Condition


def tables(conditions: Conditions, view: InventoryView) -> list[PageTable]:
    """Return the tables that have rows."""
    running = conditions.snapshot.running
    workloads = (
        _Row(one.port, f"{one.kind.value} on {one.host}", conditions.workload(one)) for one in running.workloads()
    )
    balancers = (
        _Row(one.view.name, first_few([each.socket for each in one.view.listeners]), conditions.load_balancer(one))
        for one in load_balancer_health(conditions.snapshot)
    )
    ports = (
        _Row(one.router or one.port, f"on {one.host}" if one.host else "", conditions.gateway_port(one))
        for one in running.gateway_ports
    )
    found = (
        _table("Workloads", "ovenbird port list", workloads),
        _table("Floating IPs", "ovenbird get floatingip", _floating_ips(conditions, view)),
        _table("Load balancers", "ovenbird get loadbalancer", balancers),
        _table("Routers of other systems", "ovenbird gateway list", ports),
    )
    return [table for table in found if table["count"]]


def _floating_ips(conditions: Conditions, view: InventoryView) -> Iterator[_Row]:
    for name, declared in view.of_kind("FloatingIP").items():
        if isinstance(spec := declared.spec, FloatingIP):
            router = router_between(spec.network, spec.port, view) or ""
            yield _Row(name, f"{declared.assigned.address} → {spec.port}", conditions.floating_ip(name, spec, router))


def _table(title: str, command: str, rows: Iterable[_Row]) -> PageTable:
    found = list(rows)
    shown = heapq.nsmallest(MAX_ROWS, found, key=lambda row: (WORST_FIRST.index(row.condition.state), row.name))
    return {
        "title": title,
        "command": command,
        "count": len(found),
        "shown": [
            {"name": row.name, "where": row.where, "state": row.condition.state, "note": row.condition.note}
            for row in shown
        ],
    }
