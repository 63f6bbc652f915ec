"""Benchmark: the outage when a gateway loses power, with 1, 100 and 500 routers that are all active on it.

    ours  With the agents and the controller.
    peer  Stock OVN: the same lab with the agents stopped. Both have BFD at 200 ms x 3.

The outage is the longest gap in the pings of workloads behind a sample of the routers. The two take turns.

    .venv/bin/python -m bench.failover [--routers N...] [--runs N]        (needs root)

Prints one JSON line for each size, with medians in milliseconds.
"""

import argparse
import json
import os
import statistics
import time

from bench.changes_go_on import exit_on_sigterm
from bench.line import Goal, print_line
from tests.waiting import eventually_sync

from ovenbird.client.client import Client
from ovenbird_lab.drill.load.load import Load, Stream
from ovenbird_lab.drill.load.testbed import attach, wait_attached
from ovenbird_lab.drill.record.outage import largest
from ovenbird_lab.drill.run.baseline import Baseline
from ovenbird_lab.lab.lab import Lab, remove
from ovenbird_lab.lab.readiness import wait_ready
from ovenbird_lab.lab.spec import from_yaml

PER_NETWORK = 100
"""Routers on one external network. With many more, a broadcast exceeds Open vSwitch's limit of resubmits."""
SAMPLED = (0, 50, 99, 150, 250, 350, 499)
"""Each external network needs a workload. Without one, OVN leaves its routers on the failed gateway of a pair."""
READY_S = 300.0
LAB_FILE = """
bfd: {min_rx_ms: 200, min_tx_ms: 200, mult: 3}
gateways: {hold_down_s: 1, longest_hold_down_s: 1}
nodes:
  - {name: c1, roles: [central]}
  - {name: g1, roles: [gateway]}
  - {name: g2, roles: [gateway]}
  - {name: n1, roles: [compute]}
"""


def vlan_of(router: int) -> int:
    """Return the VLAN of a router's external network."""
    return 101 + router // PER_NETWORK


def lab_file(routers: int) -> str:
    """Return the file of a lab whose upstream router has the VLANs of this many routers."""
    outside = [{"address": f"10.{vlan}.0.1/24", "vlan": vlan} for vlan in sorted(set(map(vlan_of, range(routers))))]
    return f"{LAB_FILE}outside: {json.dumps(outside)}"


def declare(api: Client, count: int) -> list[Stream]:
    """Declare routers up to this number, and return the streams of the sampled ones."""
    objects: dict[tuple[str, str], object] = {}
    for number in range(count):
        vlan = vlan_of(number)
        external = {"physnet": "ext", "vlan": vlan, "cidr": f"10.{vlan}.0.0/24", "gateway": f"10.{vlan}.0.1"}
        objects["ExternalNetwork", f"v{vlan}"] = external
        objects["Router", f"r{number}"] = {"external": {"network": f"v{vlan}"}, "gateways": {"failback": "manual"}}
        if number in SAMPLED:
            objects["Network", f"n{number}"] = {"cidr": "192.168.1.0/24", "router": f"r{number}"}
            objects["Port", f"p{number}"] = {"network": f"n{number}"}
    text = "\n---\n".join(
        json.dumps({"kind": kind, "name": name, "spec": one}) for (kind, name), one in objects.items()
    )
    api.post("/v1/apply", {"documents": [{"file": "bench", "text": text}], "dry_run": False})
    ports = {f"p{number}": f"10.{vlan_of(number)}.0.1" for number in SAMPLED if number < count}
    for port in ports:
        attach(api, port, "n1")
    wait_attached(api, list(ports), READY_S)
    return [Stream(name=port, node="n1", workload=port, target=target) for port, target in ports.items()]


def gather_routers(lab: Lab) -> str:
    """Have all routers on one gateway of a healthy lab, and return it."""
    lab.up()
    wait_ready(lab, timeout_s=READY_S, progress=lambda _: None)
    api = Client(lab.central_sockets())

    def by_routers() -> list[tuple[int, str]]:
        return sorted((len(one["carries"]), one["name"]) for one in api.get("/v1/gateways")["gateways"])

    (count, other), (_, busiest) = by_routers()
    if count:
        api.post("/v1/gateways/drain", {"node": other, "force": True})
        eventually_sync(lambda: by_routers()[0] == (0, other), within_s=READY_S, every_s=2)
        api.post("/v1/gateways/undrain", {"node": other})
        wait_ready(lab, timeout_s=READY_S, progress=lambda _: None)
    return busiest


def await_traffic(lab: Lab, streams: list[Stream], seconds: int) -> None:
    """Wait until the last stream's workload has had replies for this long."""
    words = ["ping", "-q", f"-c{5 * seconds}", "-i0.2", "-w60", streams[-1].target]
    lab.node("n1").workload(streams[-1].workload).run(words, timeout_s=70).checked()


def outage_ms(lab: Lab, streams: list[Stream], *, is_stock: bool) -> float:
    """Measure one power loss."""
    active = gather_routers(lab)
    if is_stock:
        Baseline(lab, same_timers=True).begin()
    with Load(lab, streams, 0, interval_ms=20) as load:
        await_traffic(lab, streams, 2 if is_stock else 6)
        fault_ns = time.time_ns()
        lab.power_off(active)
        await_traffic(lab, streams, 3)
        ended_ns, records = time.time_ns(), load.stop()[0]
    return round(max(largest(one, fault_ns, ended_ns).ms for one in records))


def print_comparison(name: str, runs: list[list[float]]) -> None:
    """Print the medians of runs, each of which has our outage and that of stock OVN."""
    ours, peer = map(statistics.median, zip(*runs, strict=True))
    results = {"name": name, "unit": "ms", "ours": ours, "peer": peer, "runs": runs}
    print_line({**results, "ours_to_peer": round(ours / peer, 2)}, Goal("ours_to_peer", "<=", 1.1))


def main() -> None:
    """Measure each size in one lab."""
    exit_on_sigterm()
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--routers", type=int, nargs="+", default=[1, 100, 500])
    parser.add_argument("--runs", type=int, default=5)
    options, name = parser.parse_args(), f"failover{os.getpid()}"
    try:
        lab = Lab.create(from_yaml(lab_file(max(options.routers)), name=name))
        for count in sorted(options.routers):
            gather_routers(lab)
            streams = declare(Client(lab.central_sockets()), count)
            runs = [[outage_ms(lab, streams, is_stock=each) for each in (False, True)] for _ in range(options.runs)]
            print_comparison(f"failover of {count} routers", runs)
    finally:
        remove(name)


if __name__ == "__main__":
    main()
