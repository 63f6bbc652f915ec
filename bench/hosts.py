"""Benchmark: what a cluster costs as its hosts grow.

    .venv/bin/python -m bench.hosts [--real 3,50] [--simulated 50,100,500] [--plot FILE]     (needs root; 20 minutes)

`--real` builds labs in which every host has its agent and daemons. `--simulated` adds simulated compute hosts
(`bench.simulated_hosts`) to a lab of three central hosts, two gateways and one compute host.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from bench.growth_plot import growth_plot
from bench.host_costs import declare_port, idle_costs, latencies, median_ms, wait_realised
from bench.line import Goal, print_line
from bench.simulated_hosts import simulated

from ovenbird.agent.main import AGENT_STARTED
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.heartbeat_locks import LARGE_CLUSTER
from ovenbird.model.layout import Layout
from ovenbird.pki import ca, key_files
from ovenbird_lab.drill.load.testbed import attach, document, wait_attached
from ovenbird_lab.drill.run.lab_api import LabApi
from ovenbird_lab.lab.lab import Lab, remove
from ovenbird_lab.lab.spec import from_yaml, sized

ROLES = {"central": ["c1", "c2", "c3"], "gateway": ["g1", "g2"], "compute": ["n1"]}
REAL_HOSTS, SIMULATOR, DIRECTORY = 6, "n2", "/run/simulated"
READY_S, STARTUP_S, AFTER_KILL_S = 450.0, 32.0, 40.0
THREE = "nodes: [" + ", ".join(f"{{name: h{n}, roles: [central, gateway, compute]}}" for n in (1, 2, 3)) + "]"
PLOTTED = {
    "central_daemons_cpu": ("databases, ovn-northd", "#d95f02", None),
    "central_agent_cpu": ("central agent", "#1f77b4", None),
    "gateway_agent_cpu": ("gateway agent", "#1b9e77", None),
    "compute_agent_cpu": ("compute agent", "#7570b3", None),
}


def wait_for(what: str, condition: Callable[[], object], timeout_s: float = READY_S) -> None:
    """Poll until a condition holds. Raises TimeoutError."""
    deadline_s = time.monotonic() + timeout_s
    while time.monotonic() < deadline_s:
        with contextlib.suppress(OvenbirdError):
            if condition():
                return
        time.sleep(1)
    raise TimeoutError(what)


def wait_healthy(api: LabApi) -> None:
    """Wait until the cluster is healthy. Raises TimeoutError with the first reasons."""
    try:
        wait_for("healthy", lambda: api.get("/v1/status")["verdict"] == "healthy", READY_S / 2)
    except TimeoutError:
        raise TimeoutError([each["message"] for each in api.get("/v1/status")["reasons"][:5]]) from None


def declare_network(api: LabApi, compute: str) -> None:
    """Declare a router with one running workload."""
    public = {"physnet": "ext", "cidr": "172.16.0.0/24", "gateway": "172.16.0.254", "pool": ["172.16.0.1-172.16.0.9"]}
    documents = (
        document("ExternalNetwork", "public", public),
        document("Router", "r1", {"external": {"network": "public"}}),
        document("Network", "blue", {"cidr": "192.168.0.0/22", "router": "r1"}),
        document("Port", "vm1", {"network": "blue"}),
    )
    api.post("/v1/apply", {"documents": [{"file": "bench", "text": "\n---\n".join(map(json.dumps, documents))}]})
    attach(api, "vm1", compute)
    wait_attached(api, ["vm1"], READY_S)
    wait_healthy(api)


def measure_real(count: int) -> None:
    """Measure a lab of real hosts: three with all roles, or more with separate roles."""
    name, computes = f"bench-{os.getpid()}", [f"n{number + 1}" for number in range(count - 5)]
    roles = ROLES | {"compute": computes} if computes else {"central": ["h1", "h2", "h3"]}
    try:
        lab = Lab.create(sized(name, computes=len(computes)) if computes else from_yaml(THREE, name=name))
        api, central, numbers = LabApi(lab), lab.node(roles["central"][0]), itertools.count()
        wait_healthy(api)
        declare_network(api, computes[0] if computes else "h1")
        time.sleep(STARTUP_S)
        line: dict[str, Any] = {"name": f"{count} real hosts: ms until one port is realised everywhere"}
        line |= idle_costs(lab, roles)
        ours = median_ms(lambda: wait_realised(api, declare_port(api)[1]))
        nbctl = ["ovn-nbctl", "--no-leader-only", "--timeout=60"]
        central.run([*nbctl, "ls-add", "peer"]).checked()
        peer = median_ms(lambda: central.run([*nbctl, "--wait=hv", "lsp-add", "peer", f"p{next(numbers)}"]).checked())
        peer = round(peer - median_ms(lambda: central.run([*nbctl, "--version"])), 1)
        print_line(line | {"ours": ours, "peer": peer, "ratio": round(ours / peer, 2)}, Goal("ratio", "<=", 1.5))
    finally:
        remove(name)


def prepare_simulator(lab: Lab) -> None:
    """Give the simulator the report and the chassis settings of the real compute host, which has no workload yet."""
    directory, central = lab.node(SIMULATOR).path(DIRECTORY), lab.node("c1")
    directory.mkdir()

    def select(socket: str, database: str, table: str, column: str) -> Any:
        query = [database, {"op": "select", "table": table, "where": [["name", "==", "n1"]], "columns": [column]}]
        done = central.run(["ovsdb-client", "query", f"unix:{socket}", json.dumps(query)]).checked()
        return json.loads(done.stdout)[0]["rows"][0][column]

    (directory / "facts").write_text(select("/run/ovenbird/db.sock", "Ovenbird", "Node", "facts"))
    config = select("/run/ovn/ovnsb_db.sock", "OVN_Southbound", "Chassis", "other_config")
    (directory / "config").write_text(json.dumps(dict(config[1])))


@contextlib.contextmanager
def simulating(lab: Lab, total: int) -> Iterator[None]:
    """Run as many simulated hosts as the cluster needs to have `total` hosts."""
    count, central, node = total - REAL_HOSTS, lab.node("c1"), lab.node(SIMULATOR)
    directory, cached = node.path(DIRECTORY), central.path(str(Layout().cached_cluster_file))
    authority = key_files.read_ca(central.disk("/etc/ovenbird/tls"))
    assert authority is not None
    for host in (host for host in simulated(count) if not (directory / host.name).exists()):
        key = ca.new_key()
        certificate = authority.sign(ca.request(key, host.name), host.name, host.address)
        key_files.write_host(directory / host.name, key=key, certificate=certificate, trusted=authority.certificate)
    # A node has its own /tmp, so it may not see this checkout.
    program = [sys.executable, "-c", Path(__file__).with_name("simulated_hosts.py").read_text()]
    central.run([*program, "declare", DIRECTORY, str(count)], timeout_s=READY_S).checked(subject="declare")
    wait_for("the hosts are declared", lambda: simulated(count)[-1].address in cached.read_text())
    (directory / "cluster.yaml").write_text(cached.read_text())
    (directory / "ready").unlink(missing_ok=True)
    # It stands for many machines, so the database servers must not be able to starve it.
    argv = ["nice", "-n", "-15", *program, "run", DIRECTORY, str(count)]
    process = node.popen(argv, start_new_session=True, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        with contextlib.suppress(OSError):
            Path(f"/proc/{process.pid}/autogroup").write_text("-15")
        wait_for("the simulated hosts run", lambda: (directory / "ready").exists() or process.poll() is not None)
        wait_healthy(LabApi(lab))
        yield
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def kill_leaders(lab: Lab, total: int) -> None:
    """Kill the leader of each database at once, and watch the hosts reconnect."""
    api = LabApi(lab)
    before, changes = api.get("/v1/status")["databases"], len(api.get("/v1/gateways/history")["changes"])
    name = f"{total} hosts (simulated) reconnect after the leaders are killed"
    if not all(each["leader"] for each in before.values()):
        print_line({"name": name, "leaders_known": 0}, Goal("leaders_known", ">=", 1))
        return
    for database, daemon in (("nb", "ovnnb_db"), ("sb", "ovnsb_db"), ("ovenbird", "db")):
        lab.node(before[database]["leader"]).pids()[daemon].signal(signal.SIGKILL)
    began_s, down, terms, unhealthy_s = time.monotonic(), set[str](), dict[str, int](), 0.0
    while time.monotonic() - began_s < AFTER_KILL_S:
        time.sleep(2)
        try:
            seen = api.get("/v1/status")
        except OvenbirdError:
            unhealthy_s = time.monotonic() - began_s
            continue
        unhealthy_s = unhealthy_s if seen["verdict"] == "healthy" else time.monotonic() - began_s
        down |= {each["name"] for each in seen["chassis"] if (each["heartbeat_age_s"] or 0) > 15}
        terms |= {name: each["term"] - before[name]["term"] for name, each in seen["databases"].items() if each["term"]}
    line = {
        "name": name,
        "unhealthy_s": round(unhealthy_s),
        "recovered": int(unhealthy_s < AFTER_KILL_S - 4),
        "elections": max(terms.values(), default=0),
        "hosts_down": len(down),
    }
    with contextlib.suppress(OvenbirdError):
        line["moves"] = len(api.get("/v1/gateways/history")["changes"]) - changes
    goals = [Goal("recovered", ">=", 1), Goal("elections", "<=", 1), Goal("hosts_down", "<=", 0)]
    print_line(line, *goals, *([Goal("moves", "<=", 0)] if "moves" in line else []))


def agent_starts(lab: Lab) -> int:
    """Return how often the real hosts' agents have started their tasks."""
    logs = (lab.node(name).disk("/var/log/ovenbird/agent.log") for name in itertools.chain(*ROLES.values()))
    return sum(log.read_text().count(AGENT_STARTED) for log in logs)


def measure_simulated(sizes: list[int], plot: Path | None) -> None:
    """Measure the real hosts of one lab while simulated hosts are added."""
    name = f"bench-{os.getpid()}"
    try:
        lab = Lab.create(sized(name), agents=False)
        lab.start_cluster(without={SIMULATOR})
        wait_healthy(LabApi(lab))
        prepare_simulator(lab)
        declare_network(LabApi(lab), "n1")
        time.sleep(STARTUP_S)
        starts, found = agent_starts(lab), {REAL_HOSTS: idle_costs(lab, ROLES) | latencies(lab)}
        small = found[REAL_HOSTS]
        ratio = round(small["compute_agent_cpu"] / small["compute_daemons_cpu"], 2)
        line = {"name": f"{REAL_HOSTS} hosts: idle CPU of a compute agent against its daemons", "ratio": ratio}
        print_line(line | small, Goal("ratio", "<=", 0.5), Goal("compute_agent_mb", "<=", 65))
        for total in sizes:
            with simulating(lab, total):
                time.sleep(STARTUP_S if total >= LARGE_CLUSTER else 0)
                found[total] = large = idle_costs(lab, ROLES) | latencies(lab)
                growth = {
                    f"{key}_growth": round(large[key] / small[key], 2)
                    for key in ("change_ms", "status_ms", "gb_per_day")
                }
                goals = map(Goal, growth, itertools.repeat("<="), (2, 3, 5))
                line = {"name": f"{total} hosts (simulated)", "restarts": agent_starts(lab) - starts}
                print_line(line | growth | large, *goals, Goal("restarts", "<=", 0))
                if plot is not None:
                    values = {size: {key: each[key] for key in PLOTTED} for size, each in found.items()}
                    plot.write_text(
                        growth_plot(values, PLOTTED, ("hosts, simulated above 6", "idle CPU, % of one core"))
                    )
                kill_leaders(lab, total)
    finally:
        remove(name)


def main() -> None:
    """Run the benchmark."""

    def numbers(text: str) -> list[int]:
        return sorted(int(each) for each in text.split(",") if each)

    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--real", type=numbers, default="3,50")
    parser.add_argument("--simulated", type=numbers, default="50,100,500")
    parser.add_argument("--plot", type=Path)
    args = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if args.simulated:
        measure_simulated(args.simulated, args.plot)
    for count in args.real:
        measure_real(count)


if __name__ == "__main__":
    main()
