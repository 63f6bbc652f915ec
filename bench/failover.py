"""Benchmark: the outage when the gateway that has all routers of a site fails or is drained.

    ours  With the agents and the controller.
    peer  Stock OVN: the same lab with the agents stopped. Both have BFD at 200 ms x 3. It fails over only
          after a power loss. Its drain is one transaction that lowers the gateway's priorities.

The outage is the longest gap in the pings from and to workloads behind a sample of the routers. The events take turns.
The pauses of a switch are no fault of the gateway, and must cost no more than with stock OVN.
`stock-bystanders` moves only the routers without traffic. Its gaps are the lab's own, which no drain can avoid.

    .venv/bin/python -m bench.failover [--sites NAME...] [--hosts NAME...] [--events NAME...] [--runs N] [--unprepared]

It needs root, and prints one JSON line for each site, layout and event, in milliseconds.
`bench.sites` describes the sites.
"""

import argparse
import json
import os
import statistics
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from functools import partial
from itertools import chain
from typing import NamedTuple

from bench.changes_go_on import exit_on_sigterm
from bench.line import Goal, print_line
from bench.sites import SITES, Site, port_name, upstream_of
from bench.withheld import overlap_ns, withheld_periods
from tests.lab.gateways.takeover_support import events
from tests.waiting import eventually_sync

from ovenbird.client.client import Client
from ovenbird.host.gateways.takeover.standby import PREPARED
from ovenbird.model.cluster import Database, Role
from ovenbird.plan.objects.rows import OWNER
from ovenbird.process.procfs import main_ticks
from ovenbird.process.system.keys import command_options
from ovenbird_lab.drill.guarantees.ordinary.events import external_pause, underlay_pause
from ovenbird_lab.drill.load.load import Load, Stream
from ovenbird_lab.drill.load.testbed import OUTSIDE_NODE, assigned, attach, wait_attached
from ovenbird_lab.drill.record.outage import NS_PER_MS, gaps, largest, loss
from ovenbird_lab.drill.run.baseline import Baseline
from ovenbird_lab.lab.database import ovenbird_rows
from ovenbird_lab.lab.faults import FlowsLost, LinkDown, NextHopCut, Partition, heal
from ovenbird_lab.lab.lab import Lab, remove
from ovenbird_lab.lab.readiness import wait_ready
from ovenbird_lab.lab.spec import from_yaml

READY_S = 300.0
PAUSE_S = 2.0
INTERVAL_MS = 20
AFTERMATH_S = 8
"""How long traffic is watched after it has resumed, because a later recompute may interrupt it again."""
TIMERS = """
bfd: {min_rx_ms: 200, min_tx_ms: 200, mult: 3}
gateways: {hold_down_s: 1, longest_hold_down_s: 1}
"""


class Outage(NamedTuple):
    """The longest gap that an event causes in any stream."""

    ms: int
    """Without the time in which the hypervisor withheld a CPU, if packets were only late. That never excuses a loss."""
    seen_ms: int
    """With that time."""


type Outages = dict[str, list[Outage]]
"""Case -> the result of each run."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Layout:
    """The hosts of a lab."""

    roles: Mapping[str, Sequence[str]]
    measured: Sequence[str]
    """The hosts of the workloads whose traffic is measured. They do not fail."""

    def lab_file(self, site: Site, *, prepares: bool = True) -> str:
        """Return the file of a lab for a site."""
        nodes = [{"name": name, "roles": roles} for name, roles in self.roles.items()]
        timers = TIMERS if prepares else TIMERS.replace("gateways: {", "gateways: {prepare_takeover: false, ")
        return f"{timers}nodes: {json.dumps(nodes)}\noutside: {json.dumps(site.outside)}"


DEDICATED = Layout(roles={"c1": ["central"], "g1": ["gateway"], "g2": ["gateway"], "n1": ["compute"]}, measured=["n1"])
THREE = Layout(roles=dict.fromkeys(("h1", "h2", "h3"), ("central", "gateway", "compute")), measured=["h2", "h3"])
LAYOUTS = {"dedicated": DEDICATED, "three": THREE}


def declare(lab: Lab, site: Site, layout: Layout = DEDICATED) -> list[Stream]:
    """Declare a site, and return an inbound and an outbound stream for each sampled router."""
    wait_ready(lab, timeout_s=READY_S, progress=lambda _: None)
    api = Client(lab.central_sockets())
    body = {"documents": [{"file": "site", "text": site.manifest()}], "dry_run": False}
    api.post("/v1/apply", body, timeout_s=READY_S)
    await_confirmed(lab)
    hosts, streams = {}, []
    for turn, router in enumerate(site.sampled):
        server, client = port_name(router, 0), port_name(router, 1)
        hosts[server], hosts[client] = (layout.measured[at % len(layout.measured)] for at in (turn, turn + 1))
        streams += [
            Stream(name=server, node=OUTSIDE_NODE, workload="", target=assigned(api, "FloatingIP", server)),
            Stream(name=client, node=hosts[client], workload=client, target=str(upstream_of(router))),
        ]
    # A gateway with workloads cannot yield, so the one that fails must have some too.
    hosts |= {port_name(0, 2): name for name in _may_fail(layout) if "compute" in layout.roles[name]}
    for port, host in hosts.items():
        attach(api, port, host)
    wait_attached(api, list(hosts), READY_S)
    return streams


def await_confirmed(lab: Lab) -> None:
    """Wait until every chassis has confirmed the latest change."""
    Client(lab.central_sockets()).post("/v1/wait", {"timeout_s": READY_S}, timeout_s=2 * READY_S)


def _may_fail(layout: Layout) -> list[str]:
    return [name for name, roles in layout.roles.items() if "gateway" in roles and name not in layout.measured]


def carried(lab: Lab) -> dict[str, int]:
    """Return the number of routers on each gateway."""
    return {one["name"]: len(one["carries"]) for one in Client(lab.central_sockets()).get("/v1/gateways")["gateways"]}


def drain(lab: Lab, gateway: str) -> None:
    """Return when the gateway has no routers."""
    Client(lab.central_sockets()).post("/v1/gateways/drain", {"node": gateway})
    eventually_sync(lambda: not carried(lab)[gateway], within_s=READY_S, every_s=2)


def undrain(lab: Lab, gateway: str) -> None:
    """Return a gateway to service."""
    Client(lab.central_sockets()).post("/v1/gateways/undrain", {"node": gateway})


def cut_uplink(lab: Lab, gateway: str) -> None:
    """Take the carrier from a gateway's uplink."""
    LinkDown(lab=lab, node=gateway, interface="eth1").inject()


def gather_routers(lab: Lab, layout: Layout = DEDICATED) -> str:
    """Have all routers on one gateway of a healthy lab, and return it."""
    heal(lab)
    lab.up()
    wait_ready(lab, timeout_s=READY_S, progress=lambda _: None)
    counts = carried(lab)
    busiest = max(_may_fail(layout), key=counts.__getitem__)
    if counts[busiest] < sum(counts.values()):
        for other in counts.keys() - {busiest}:  # drains would take minutes
            cut_uplink(lab, other)
        eventually_sync(lambda: carried(lab)[busiest] == sum(counts.values()), within_s=READY_S, every_s=1)
        heal(lab)
        wait_ready(lab, timeout_s=READY_S, progress=lambda _: None)
    return busiest


def await_rest(lab: Lab) -> None:
    """Wait until OVN's daemons and databases together use less than a fifth of a core."""
    daemons = [each for node in lab.nodes.values() for each in node.pids().items()]
    pids = [process.pid for name, process in daemons if name not in ("agent", "ovs-vswitchd")]
    readings = []

    def is_at_rest() -> bool:
        readings.append(sum(map(main_ticks, pids)) / os.sysconf("SC_CLK_TCK"))
        return len(readings) > 2 and readings[-1] - readings[-3] < 0.4

    eventually_sync(is_at_rest, within_s=READY_S, every_s=1)


def await_prepared(lab: Lab, active: str) -> None:
    """Wait until the standbys have prepared the takeover of all routers."""
    routers = carried(lab)

    def is_prepared() -> bool:
        ports = {name: report["ports"] for name in routers for report in events(lab.node(name), PREPARED)[-1:]}
        return ports.get(active) == 0 and sum(ports.values()) == routers[active]

    eventually_sync(is_prepared, within_s=READY_S / 5, every_s=1)


def outage(lab: Lab, streams: Sequence[Stream], event: Callable[[], object]) -> Outage:
    """Return the outage that an event causes."""
    with Load(lab, streams, 0, interval_ms=INTERVAL_MS, responds=False) as load, withheld_periods() as withheld:

        def is_flowing_since(since_ns: int) -> bool:
            replies_ns = load.last_replies_ns()
            return all(replies_ns.get(stream.name, 0) > since_ns for stream in streams)

        await_rest(lab)
        ready_ns = time.time_ns()
        eventually_sync(lambda: is_flowing_since(ready_ns), within_s=60)
        event_ns = time.time_ns()
        event()
        done_ns = time.time_ns() + 10**9
        eventually_sync(lambda: is_flowing_since(done_ns), within_s=120)
        watched_ns = time.time_ns() + AFTERMATH_S * 10**9
        eventually_sync(lambda: is_flowing_since(watched_ns), within_s=120)
        ended_ns, records = time.time_ns(), load.stop()[0]
    lost_ms = max(loss(one, event_ns, ended_ns - 10**9).ms for one in records)
    long = [gap for one in records for gap in gaps(one, event_ns, ended_ns) if gap.ms > 1.5 * INTERVAL_MS]
    late_ms = max((gap.ms - overlap_ns(withheld, gap.start_ns, gap.end_ns) / NS_PER_MS for gap in long), default=0)
    seen_ms = max(largest(one, event_ns, ended_ns).ms for one in records)
    return Outage(round(max(lost_ms + INTERVAL_MS, late_ms)), round(seen_ms))


@dataclass(frozen=True, slots=True, kw_only=True)
class Event:
    """What happens to the gateway that has all routers. Each step gets the lab and that gateway."""

    before: Callable[[Lab, str], object] = lambda _lab, _gateway: None
    happen: Callable[[Lab, str], object] = Lab.power_off
    after: Callable[[Lab, str], object] = lambda _lab, _gateway: None


def _cut_from_hosts(lab: Lab, gateway: str) -> None:
    computes = tuple(node.name for node in lab.spec.nodes if Role.COMPUTE in node.roles and node.name != gateway)
    Partition(lab=lab, nodes=(gateway,), peers=computes, direction="out", plane="data").inject()


def _pause(switch: Callable[[Lab], AbstractContextManager[None]], lab: Lab, _gateway: str) -> None:
    with switch(lab):
        time.sleep(PAUSE_S)


def _require_all_routers(lab: Lab, gateway: str) -> None:
    counts = carried(lab)
    assert counts[gateway] == sum(counts.values()), f"routers have left {gateway}: {counts}"


def _lower_priorities(lab: Lab, gateway: str, *, only_unused: bool = False) -> None:
    nbctl = ["ovn-nbctl", *command_options(lab.spec.cluster(), Database.NB)]
    central = next(node for node in lab.nodes.values() if node.spec and Role.CENTRAL in node.spec.roles)
    conditions = [f"chassis_name={gateway}"]
    if only_unused:
        used = {row["port"].partition("-")[0] for row in ovenbird_rows(central, "Attachment", "port")}
        conditions += (f"external_ids:{OWNER}!=Router/{router}" for router in used)
    found = central.run([*nbctl, "--bare", "--columns=_uuid", "find", "HA_Chassis", *conditions])
    commands = (("--", "set", "HA_Chassis", row, "priority=0") for row in found.stdout.split())
    done = central.run([*nbctl, *chain.from_iterable(commands)])
    assert done.ok, found.stderr + done.stderr


def _stop_agents(lab: Lab, _gateway: str) -> None:
    Baseline(lab, same_timers=True).begin()


_PAUSES = {"tunnel-pause": partial(_pause, underlay_pause), "external-pause": partial(_pause, external_pause)}
EVENTS = {
    "power": Event(),
    "stock-power": Event(before=_stop_agents),
    "uplink": Event(happen=cut_uplink),
    "drain": Event(happen=drain, after=undrain),
    "stock-drain": Event(before=_stop_agents, happen=_lower_priorities),
    "stock-bystanders": Event(before=_stop_agents, happen=partial(_lower_priorities, only_unused=True)),
    "next-hop": Event(happen=lambda lab, gateway: NextHopCut(lab=lab, node=gateway).inject()),
    "cut-from-hosts": Event(happen=_cut_from_hosts),
    "flows": Event(happen=lambda lab, gateway: FlowsLost(lab=lab, node=gateway).inject()),
    **{name: Event(happen=pause, after=_require_all_routers) for name, pause in _PAUSES.items()},
    **{f"stock-{name}": Event(before=_stop_agents, happen=pause) for name, pause in _PAUSES.items()},
}
"""An event of stock OVN is compared with the one whose name lacks the prefix."""
USUAL_EVENTS = ("power", "stock-power", "uplink", "drain")


def measure(lab: Lab, layout: Layout, streams: Sequence[Stream], event: Event) -> Outage:
    """Return the outage of one event."""
    gateway = gather_routers(lab, layout)
    await_rest(lab)
    if lab.spec.gateways.prepare_takeover:
        await_prepared(lab, gateway)
    _require_all_routers(lab, gateway)
    event.before(lab, gateway)
    found = outage(lab, streams, lambda: event.happen(lab, gateway))
    event.after(lab, gateway)
    return found


def series(site: Site, layout: Layout, cases: Mapping[str, Event], runs: int, *, prepares: bool) -> Outages:
    """Return the outages of each event in a new lab."""
    name, outages = f"failover{os.getpid()}", {case: list[Outage]() for case in cases}
    try:
        lab = Lab.create(from_yaml(layout.lab_file(site, prepares=prepares), name=name))
        streams = declare(lab, site, layout)
        for case in list(cases) * runs:
            outages[case].append(measure(lab, layout, streams, cases[case]))
            print(f"{case}: {outages[case][-1]}", file=sys.stderr)
    finally:
        remove(name)
    return outages


def print_series(name: str, outages: Outages, one_router_ms: float | None, *, is_large: bool) -> None:
    """Print the results of a series. `one_router_ms` is the outage of a power loss at the smallest site, if known."""
    for event, found in outages.items():
        if event.startswith("stock-") and event.removeprefix("stock-") in outages:
            continue
        runs = [each.ms for each in found]
        ours, goals = statistics.median(runs), []
        results: dict[str, object] = {"name": f"{event}, {name}", "unit": "ms", "ours": ours, "runs": runs}
        results["runs_with_steal_time"] = [each.seen_ms for each in found]
        if peer_runs := [each.ms for each in outages.get(f"stock-{event}", ())]:
            peer = statistics.median(peer_runs)
            results |= {"peer": peer, "peer_runs": peer_runs, "ours_to_peer": round(ours / peer, 2)}
            # With one router, the outage is BFD's detection time, which both have in common.
            goals.append(Goal("ours_to_peer", "<=", 0.33 if is_large and event == "power" else 1.1))
        if one_router_ms and event in ("power", "uplink"):
            results["to_one_router"] = round(ours / one_router_ms, 2)
            goals.append(Goal("to_one_router", "<=", 2))
        if event == "drain":
            results["longest"] = max(runs)
            goals.append(Goal("longest", "<=", 200))
        print_line(results, *goals)


def main() -> None:
    """Measure each site in each layout."""
    exit_on_sigterm()
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--sites", nargs="+", choices=SITES, default=["one", "reference", "many"])
    parser.add_argument("--events", nargs="+", choices=EVENTS, default=USUAL_EVENTS)
    parser.add_argument("--hosts", nargs="+", choices=LAYOUTS, default=list(LAYOUTS))
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--unprepared", action="store_true", help="turn off gateways.prepare_takeover")
    options = parser.parse_args()
    cases = {name: EVENTS[name] for name in options.events}
    for hosts in options.hosts:
        one_router_ms = None
        for site in options.sites:
            found = series(SITES[site], LAYOUTS[hosts], cases, options.runs, prepares=not options.unprepared)
            if site == "one" and "power" in found:
                one_router_ms = statistics.median(each.ms for each in found["power"])
            print_series(f"site {site}, {hosts} hosts", found, one_router_ms, is_large=site != "one")


if __name__ == "__main__":
    main()
