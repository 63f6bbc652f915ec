"""Renders the table of ordinary events for the page "What survives what". Pure."""

from collections.abc import Collection, Iterator, Sequence

from ovenbird_lab.drill.benchmarks import tables
from ovenbird_lab.drill.guarantees.ordinary.table import EVENTS, UPLINKS, Cell, Measurement

INTRODUCTION = """\
**When no gateway is broken, Ovenbird costs no packet and no connection that stock OVN would keep.** Each event below
runs with Ovenbird, and in the same lab with the agents stopped. A row covers two cells: with all routers on one
gateway, and with routers on both. {passed} of {measured} cells meet the expectation:

- No service stops for more than 0.3 s longer than with stock OVN.
- No connection breaks that stock OVN keeps.
- No router moves, and the controller blames no gateway.

To reproduce the table, run `ovenbird drill guarantees --ordinary` as root. It needs keepalived."""
METHOD = """\
The lab has default settings, two gateways, two compute hosts and four routers, one of them a `gateway-router`. Each
router's workload pings a server behind the upstream router ten times a second, and downloads from it. An outage is the
longest run of lost pings of any service, and a range covers the cells, repetitions and periods of its row.

Chance decides the outage after a pause of the tunnels, because BFD then sends only once a second. The same holds on a
full link. These events are therefore measured at least four times in each run, and Ovenbird's median is compared with
the longest outage of stock OVN. On a full link, chance also decides which service loses most, so those that lose
packets with stock OVN are compared with the worst of them. The BGP lab has a separate tunnel network.

One router also has ECMP routes through two firewalls. These are the upstream routers, so one of them is really down
when they fail over or reboot, and those rows leave out its connections. Ovenbird then
[withdraws the route](explanation/neighbors.md#ecmp-static-routes-with-several-next-hops), which breaks connections that
stock OVN would stall until the firewall returns."""
_HEADS = ("Event", "Uplink", "Outage", "Stock OVN", "Connections kept", "Stock OVN", "Result")


def section(cells: Collection[Cell]) -> str:
    """Return the section of the page."""
    failed = [
        f"- `{cell.case.name}`: {tables.escaped(text)}." for cell in cells if (text := "; ".join(cell.failures()))
    ]
    machines = [f"- Measured on {tables.escaped(text)}." for text in sorted({cell.machine for cell in cells})]
    parts = (
        INTRODUCTION.format(passed=len(cells) - len(failed), measured=len(cells)),
        tables.table(_HEADS, list(_rows(cells)), text_columns=len(_HEADS)),
        "\n".join(failed),
        METHOD,
        "\n".join(machines),
    )
    return tables.section("Ordinary events", *filter(None, parts))


def _rows(cells: Collection[Cell]) -> Iterator[list[str]]:
    for uplink in UPLINKS:
        for event in EVENTS.values():
            if row := [cell for cell in cells if (cell.case.uplink, cell.case.event) == (uplink, event.name)]:
                ours, stock = [cell.ours for cell in row], [cell.stock for cell in row]
                result = "**worse**" if any(any(cell.failures()) for cell in row) else "as expected"
                yield [event.title, f"`{uplink}`", _outage(ours), _outage(stock), _kept(ours), _kept(stock), result]


def _outage(runs: Sequence[Measurement]) -> str:
    worst_ms = [max(sample) for run in runs for sample in zip(*run.outages_ms.values(), strict=True)]
    return tables.outage_range(worst_ms)


def _kept(runs: Sequence[Measurement]) -> str:
    opened = sum(run.connections for run in runs)
    return f"{opened - sum(len(run.broken) for run in runs)} of {opened}"
