"""Renders the page "What survives what" from the measured cells. Labs with equal results share a row. Pure."""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence

from ovenbird_lab.drill.benchmarks import tables
from ovenbird_lab.drill.guarantees import table
from ovenbird_lab.drill.guarantees.table import DISTRIBUTED, GATEWAY_ROUTER, Cell, Layout, Result

TITLE = """\
# What survives what

This page shows what each failure of a gateway costs, measured on every uplink and layout. A *cell* is one event in one
lab. [Gateway failover](explanation/failover.md) explains the mechanisms, and [Ordinary events](#ordinary-events) shows
what they cost while no gateway is broken.

{counts}

{attempts}
"""
LEGEND = """\
| Term | Meaning |
| --- | --- |
| Survived | Every router had its traffic back within the [time limit](#method). |
| Down by a known limit | At least one router stayed down [for lack of the databases](#what-needs-the-databases), which the cluster had reported beforehand. |
| Failed | Anything else, including a wrong status, and broken connections that [should have survived](#method). |
| Dedicated hosts | Two gateways without workloads, a central host and a compute host. |
| Three hosts | Each has all roles, so there are three gateways, as in the [installation tutorial](tutorial/install.md). |
| Two hosts | Each has all roles, and the databases are active-backup. |
| Uplinks | A plain interface, a VLAN, a bond to two switches, and BGP. A row covers all four, unless it names some. |
| Outage | The longest loss of any service, as a range over the labs of the row. It covers the modes `active-standby`, `shared` and `active-active`, and a foreign router with `manage_foreign_routers`. A router in the mode `gateway-router` has its own column. |
| Connections kept | Idle TCP connections through NAT, of the same routers. Those of a `gateway-router` break in every move, and others can when a gateway returns without the databases. |
| Status | Whether `ovenbird status` agreed with the event and the traffic. |"""  # noqa: E501
METHOD = """\
To reproduce the tables, run this as root. It takes about ten minutes for each of the twelve labs:

```sh
ovenbird drill guarantees --into results    # or one lab: ovenbird drill guarantees bgp-three
```

Every other lab has a separate tunnel network, so that each uplink and each set of hosts is tested with one network and
with two. The labs have the default BFD timers, and a short hold-down and failback delay.

| Part | What is measured |
| --- | --- |
| Services of each router | SNAT, a floating IP, a load balancer and IPv6, with one packet every 0.2 s. The lab also has a distributed floating IP. BGP supports neither of the last two. |
| Connections | Those through SNAT, IPv6 SNAT and the load balancer, with `connection_replication: continuous`. The server speaks first after the event. |

Each event hits the gateway that has all routers except one gateway port of the active-active router. The measured
workloads run on another host.

| Event | What happens |
| --- | --- |
| Next hop dead | The uplink keeps its carrier, but does not reach the upstream router or the BGP neighbor. |
| Tunnels cut | Only the tunnels are dropped. The gateway still reaches the databases. |
| IP dropped | A filter on the gateway's switch ports drops IP packets, or with BGP a forward chain on the gateway does. |
| Uplink lossy | The uplink loses 20 % of its outbound frames, with `gateways.move_on_loss`. The outage is the time until the last lost packet. With BGP or without the databases, no router moves for partial loss, so there is no cell. |
| Databases down | They stop only after each gateway's relay has caught up. The cells therefore do not cover an outage that soon follows another one. |
| Return | The fault is repaired. For a router that has stayed down, the outage counts from the repair, and includes the boot. |

| A cell expects | Condition |
| --- | --- |
| Traffic | It resumes within 10 s. A `gateway-router` on a central host that loses power has 20 s, because ovn-northd may first have to reconnect. A lossy uplink is left within 45 s. The limit is 1 s for a drain, for a return with the databases, and for the distributed floating IP. |
| Connections | All survive, as far as [replication](explanation/connection-replication.md#what-is-covered) covers them. That excludes a return without the databases, in which the gateway preempts. |
| A correct status | It is read once the traffic has resumed, or 10 s after the event. From then on, it must not be HEALTHY while a router is down. Within 30 s, it must report the failed gateway, and show no working router as down or on that gateway. After the return, it must report no fault. Without the databases, it must not be HEALTHY, but need not answer. |

[Benchmarks](reference/benchmarks.md) has finer timings. Labs with the userspace datapath have long conntrack timeouts,
which avoid [a crash of Open vSwitch 3.1.0](reference/userspace-datapath.md#connection-tracking). The page is generated
from `guarantees.jsonl`, which has the result of every router and every attempt; do not edit it."""  # noqa: E501
LIMITS = """\
These routers stay down until the gateway or the databases return. If a cluster is affected, `ovenbird status` says so
beforehand, and `ovenbird check` warns with `gateway.cannot_yield`."""
_CONDITIONS = {
    table.NORMAL: "One event",
    table.OTHER_DRAINED: "While another gateway is drained",
    table.NO_DATABASES: "While the databases are down",
}
_EVENTS = {
    table.POWER_LOSS: "Power loss",
    table.UPLINK_DOWN: "Uplink down",
    table.NEXT_HOP_DEAD: "Next hop dead",
    table.TUNNELS_CUT: "Tunnels cut",
    table.IP_DROPPED: "IP dropped",
    table.UPLINK_LOSSY: "Uplink lossy",
    table.DRAIN: "Drain",
}
_UPLINKS = {table.PLAIN: "plain", table.VLAN: "VLAN", table.BOND: "bond", table.BGP: "BGP"}
_RETURN = "Return after each of these"
_HEADS = ("Event", "Layout", "Outage", "Connections kept", "`gateway-router`", "Distributed floating IP", "Status")
_BY_BFD = tuple(router for router in table.ROUTERS if router != GATEWAY_ROUTER)
_LIMITS = (table.PINNED, table.WORKLOADS, table.PAIR)


def markdown(cells: Collection[Cell], ordinary: str = "") -> str:
    """Return the page. `ordinary` is the section on ordinary events."""
    cells = sorted(cells, key=lambda cell: (table.HOSTS.index(cell.case.layout.hosts), cell.case.name))
    failed = [
        f"- `{cell.case.name}`: {tables.escaped(text)}." for cell in cells if (text := "; ".join(cell.failures()))
    ]
    retried = [
        f"- `{cell.case.name}` at {attempt.commit}: {tables.escaped('; '.join(attempt.failures))}."
        for cell in cells
        for attempt in cell.earlier
        if attempt.failures
    ]
    parts = [TITLE.format(counts=_counts(cells), attempts=_attempts(cells)), tables.section("Legend", LEGEND)]
    for condition, title in _CONDITIONS.items():
        if rows := list(_rows([cell for cell in cells if cell.case.condition == condition])):
            parts.append(tables.section(title, tables.table(_HEADS, rows, text_columns=len(_HEADS))))
    reasons = "\n".join(f"{number}. {limit.reason}" for number, limit in enumerate(_LIMITS, 1))
    parts.append(tables.section("What needs the databases", LIMITS, reasons))
    if failed:
        parts.append(tables.section("Cells that failed", "\n".join(failed)))
    if retried:
        parts.append(tables.section("Earlier attempts that failed", "\n".join(retried)))
    machines = "\n".join(f"- Measured on {tables.escaped(text)}." for text in sorted({cell.machine for cell in cells}))
    parts.append(tables.section("Method", METHOD, machines))
    return "\n".join([*parts, ordinary] if ordinary else parts)


def _counts(cells: Collection[Cell]) -> str:
    """Return the table that leads the page. Returns and drains are easier than faults, so they are counted apart."""
    events = [cell for cell in cells if not cell.case.is_return]
    kinds = {
        "Faults": [cell for cell in events if cell.case.event != table.DRAIN],
        "Drains, or their refusal": [cell for cell in events if cell.case.event == table.DRAIN],
        "Returns": [cell for cell in cells if cell.case.is_return],
    }
    counted = {kind: Counter(cell.result for cell in group) for kind, group in kinds.items()}
    rows = [[kind, *(str(counts[result]) for result in Result)] for kind, counts in counted.items()]
    return tables.table(("Cells", *(result.value.capitalize() for result in Result)), rows)


def _attempts(cells: Collection[Cell]) -> str:
    commits = sorted({cell.commit for cell in cells})
    if "" in commits:
        return "These results do not record their commit, nor how often a cell was measured before it passed."
    repeated = sum(any(attempt.failures for attempt in cell.earlier) for cell in cells)
    return f"Measured at commit {', '.join(commits) or '-'}. Cells that had failed in an earlier attempt: {repeated}."


def _rows(cells: Sequence[Cell]) -> Iterator[list[str]]:
    for title in (*_EVENTS.values(), _RETURN):
        groups: dict[object, list[Cell]] = {}
        for cell in cells:
            if title == (_RETURN if cell.case.is_return else _EVENTS[cell.case.event]):
                groups.setdefault(_kind(cell), []).append(cell)
        for group in groups.values():
            wrong = sum(bool(cell.status_error) for cell in group)
            yield [
                f"{title} (refused)" if group[0].was_refused else title,
                _labs({cell.case.layout for cell in group}),
                _outage(group, _BY_BFD),
                _connections(group),
                _outage(group, (GATEWAY_ROUTER,)),
                _outage(group, (DISTRIBUTED,)),
                f"**wrong** in {wrong}" if wrong else "correct",
            ]


def _kind(cell: Cell) -> object:
    """Return what the cells of one row have in common. Two hosts lack a third BFD peer, so their times differ."""
    stopped = frozenset(router for router, impact in cell.routers.items() if impact.outage_ms is None)
    is_detected_by_bfd = cell.case.event in (table.POWER_LOSS, table.TUNNELS_CUT) and not cell.case.is_return
    return stopped, cell.was_refused, is_detected_by_bfd and cell.case.layout.hosts == table.TWO


def _labs(layouts: set[Layout]) -> str:
    """Name layouts in words. Sets of hosts with the same uplinks are named together."""
    by_uplinks: dict[tuple[str, ...], list[str]] = {}
    for hosts in table.HOSTS:
        uplinks = tuple(name for uplink, name in _UPLINKS.items() if Layout(uplink=uplink, hosts=hosts) in layouts)
        if uplinks:
            by_uplinks.setdefault(uplinks, []).append(hosts)
    names = []
    for uplinks, sets in by_uplinks.items():
        name = "all" if len(sets) == len(table.HOSTS) else f"{' or '.join(sets)} hosts"
        names.append(name if len(uplinks) == len(_UPLINKS) else f"{name} ({', '.join(uplinks)})")
    return "; ".join(names)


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
