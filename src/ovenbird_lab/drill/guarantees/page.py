"""Renders the page "What survives what" from the measured cells. Labs with equal results share a row. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence

from ovenbird_lab.drill.benchmarks import tables
from ovenbird_lab.drill.guarantees import table
from ovenbird_lab.drill.guarantees.table import DISTRIBUTED, GATEWAY_ROUTER, Cell, Layout

TITLE = """\
# What survives what

**If any gateway can carry a router's IP traffic, one does.** This page shows that promise measured on every uplink and
layout, and the three cases in which OVN cannot keep it. [Gateway failover](explanation/failover.md) explains the
mechanisms, and [Ordinary events](#ordinary-events) shows that they cost nothing while no gateway is broken.
To reproduce the failures, run this as root. It takes about eight minutes for each of the twelve labs:

```sh
ovenbird drill guarantees --into results    # or one lab: ovenbird drill guarantees bgp-three
```

{passed} of {measured} measured cells meet their [expectation](#method). Each outage is that of the worst service, and a
range covers the labs of its row. The columns *Outage* and *Connections* cover the modes `active-standby`, `shared` and
`active-active`, and a foreign router with `manage_foreign_routers`. The connections of a `gateway-router` break in
every move.
"""
METHOD = """\
A lab is named after its uplink and its hosts. Every other lab has a separate tunnel network, so that each uplink and each
set of hosts is tested with one network and with two.

| Part | Values |
| --- | --- |
| Uplink | `plain`, `vlan`, `bond` (Open vSwitch, to two switches) and `bgp` |
| Hosts | `dedicated` (two gateways, a central host and a compute host), `three` with all roles, and `two` with all roles and active-backup databases |
| Services of each router | SNAT, a floating IP, a load balancer and IPv6. The lab also has a distributed floating IP. BGP supports neither of the last two. |
| Connections | Idle TCP connections through SNAT, IPv6 SNAT and the load balancer, with `connection_replication: continuous`. The server speaks first after the event. |

Each event hits the gateway that has all routers except one gateway port of the active-active router. The measured
workloads run on another host. "IP dropped" is a filter on the gateway's switch ports, or with BGP a forward chain on
the gateway. The labs have the default BFD timers, and a short hold-down and failback delay.

| A cell expects | Condition |
| --- | --- |
| Traffic | It resumes within 10 s, or 20 s for a `gateway-router` on a central host that loses power. The limit is 1 s for a drain, for a return with the databases, and for the distributed floating IP. |
| Connections | All survive, as far as [replication](explanation/connection-replication.md#what-is-covered) covers them. |
| A true status | Within 30 s, it reports the failed gateway, shows no working router as down or on that gateway, and after the return reports no fault. It is never HEALTHY while a router or the databases are down. |

Each cell is its latest run, with one packet every 0.2 s for each service. Hosts that are short of CPU
[can miss these expectations](reference/known-defects.md#hosts-that-are-short-of-cpu), and such cells are measured again.
[Benchmarks](reference/benchmarks.md) has finer timings. Labs with the userspace datapath have long conntrack timeouts, which avoid
[a crash of Open vSwitch 3.1.0](reference/userspace-datapath.md#connection-tracking).
The page is generated from `guarantees.jsonl`, which has the result of every router; do not edit it."""  # noqa: E501
LIMITS = """\
These routers stay down until the gateway or the databases return. If a cluster is affected, `ovenbird status` says so
beforehand, and `ovenbird check` warns with `gateway.cannot_yield`."""
_CONDITIONS = {
    table.NORMAL: "One event",
    table.OTHER_DRAINED: "While another gateway is drained",
    table.NO_DATABASES: "While the databases are down",
}
_EVENTS = dict(zip(table.EVENTS, ("Power loss", "Uplink down", "Tunnels cut", "IP dropped", "Drain"), strict=True))
_RETURN = "Return after each of these"
_HEADS = ("Event", "Labs", "Outage", "Connections", "`gateway-router`", "Distributed floating IP", "Status")
_BY_BFD = tuple(router for router in table.ROUTERS if router != GATEWAY_ROUTER)
_LIMITS = (table.PINNED, table.WORKLOADS, table.PAIR)


def markdown(cells: Collection[Cell], ordinary: str = "") -> str:
    """Return the page. `ordinary` is the section on ordinary events."""
    cells = sorted(cells, key=lambda cell: (table.HOSTS.index(cell.case.layout.hosts), cell.case.name))
    failed = [
        f"- `{cell.case.name}`: {tables.escaped(text)}." for cell in cells if (text := "; ".join(cell.failures()))
    ]
    parts = [TITLE.format(passed=len(cells) - len(failed), measured=len(cells))]
    for condition, title in _CONDITIONS.items():
        if rows := list(_rows([cell for cell in cells if cell.case.condition == condition])):
            parts.append(tables.section(title, tables.table(_HEADS, rows, text_columns=len(_HEADS))))
    reasons = "\n".join(f"{number}. {limit.reason}" for number, limit in enumerate(_LIMITS, 1))
    parts.append(tables.section("What needs the databases", LIMITS, reasons))
    if failed:
        parts.append(tables.section("Cells that failed", "\n".join(failed)))
    machines = "\n".join(f"- Measured on {tables.escaped(text)}." for text in sorted({cell.machine for cell in cells}))
    parts.append(tables.section("Method", METHOD, machines))
    return "\n".join([*parts, ordinary] if ordinary else parts)


def _rows(cells: Sequence[Cell]) -> Iterator[list[str]]:
    for title in (*_EVENTS.values(), _RETURN):
        groups: dict[object, list[Cell]] = {}
        for cell in cells:
            if title == (_RETURN if cell.case.is_return else _EVENTS[cell.case.event]):
                groups.setdefault(_kind(cell), []).append(cell)
        for group in groups.values():
            untrue = sum(bool(cell.status_error) for cell in group)
            yield [
                f"{title} (refused)" if group[0].was_refused else title,
                _labs({cell.case.layout for cell in group}),
                _outage(group, _BY_BFD),
                _connections(group),
                _outage(group, (GATEWAY_ROUTER,)),
                _outage(group, (DISTRIBUTED,)),
                f"**untrue** in {untrue}" if untrue else "true",
            ]


def _kind(cell: Cell) -> object:
    """Return what the cells of one row have in common. Two hosts lack a third BFD peer, so their times differ."""
    stopped = frozenset(router for router, impact in cell.routers.items() if impact.outage_ms is None)
    is_detected_by_bfd = cell.case.event in (table.POWER_LOSS, table.TUNNELS_CUT) and not cell.case.is_return
    return stopped, cell.was_refused, is_detected_by_bfd and cell.case.layout.hosts == table.TWO


def _labs(layouts: set[Layout]) -> str:
    if len(layouts) == len(table.LAYOUTS):
        return "all"
    names = []
    for hosts in table.HOSTS:
        members = sorted(layout.name for layout in layouts if layout.hosts == hosts)
        names += [f"*-{hosts}"] if len(members) == len(table.UPLINKS) else members
    return ", ".join(f"`{name}`" for name in names)


def _outage(cells: Iterable[Cell], routers: Collection[str]) -> str:
    worst_ms = []
    for cell in cells:
        outages_ms = [impact.outage_ms for router, impact in cell.routers.items() if router in routers]
        if None in outages_ms:
            return _no_failover(cell, routers)
        if outages_ms:
            worst_ms.append(max(outage_ms or 0 for outage_ms in outages_ms))
    return tables.outage_range(worst_ms)


def _no_failover(cell: Cell, routers: Collection[str]) -> str:
    limit = cell.case.limit
    if limit is None or cell.case.is_return or not all(map(cell.case.is_excused, routers)):
        return "**down**"
    number = 1 + _LIMITS.index(table.PINNED if GATEWAY_ROUTER in routers else limit)
    return f"**down** [({number})](#what-needs-the-databases)"


def _connections(cells: Iterable[Cell]) -> str:
    impacts = [cell.routers[router] for cell in cells for router in _BY_BFD]
    impacts = [impact for impact in impacts if impact.outage_ms is not None]
    survived, opened = sum(impact.survived for impact in impacts), sum(impact.connections for impact in impacts)
    return f"{survived} of {opened}" if opened else "-"
