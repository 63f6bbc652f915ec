"""Benchmark: what a cluster costs as its hosts grow.

    .venv/bin/python -m bench.hosts [--simulated 100,500] [--only storm costs messages] [--real 3,50]

It needs root. `--simulated` adds simulated compute hosts (`bench.simulated_hosts`) to a lab of three central hosts, two
gateways and one compute host, up to 500 hosts by default. `--real` builds labs in which every host has its daemons.
"""

import argparse
import contextlib
import itertools
import json
import os
import select
import signal
import sys
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping
from pathlib import Path
from subprocess import PIPE
from typing import Any

from bench.host_costs import cpu_meter, declare_port, idle_costs, latencies, median_ms, wait_realised
from bench.line import Goal, print_line
from bench.simulated_hosts import HOSTS_PER_NETWORK, port_of, simulated

from ovenbird.agent.main import AGENT_STARTED
from ovenbird.model.cluster import Database
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.model.reports.heartbeat import HEARTBEAT_STALE_S
from ovenbird.pki import ca, key_files
from ovenbird.process.waiting import attempts
from ovenbird_lab.drill.load.testbed import attach, document, wait_attached
from ovenbird_lab.drill.run.lab_api import LabApi
from ovenbird_lab.lab.lab import Lab, remove
from ovenbird_lab.lab.spec import from_yaml, sized

ROLES = {"central": ["c1", "c2", "c3"], "gateway": ["g1", "g2"], "compute": ["n1"]}
REAL_HOSTS, SIMULATOR, DIRECTORY = 6, "n2", "/run/simulated"
PARTS = ("storm", "costs", "messages")
READY_S, STARTUP_S, QUIET_S, RECOVERY_S = 300.0, 30.0, 1.5, 60.0
STABLE_S = 35.0
"""How long the cluster must stay healthy after a storm: longer than it takes to report a host down."""
THREE = "nodes: [" + ", ".join(f"{{name: h{n}, roles: [central, gateway, compute]}}" for n in (1, 2, 3)) + "]"
Traffic = Callable[[], Counter[str]]
"""Returns what the simulated hosts have received so far."""
_numbers = itertools.count()


def wait_for(what: str, condition: Callable[[], object], timeout_s: float = READY_S) -> None:
    """Poll until a condition holds. Raises TimeoutError."""
    for _ in attempts(timeout_s, 1):
        with contextlib.suppress(OvenbirdError):
            if condition():
                return
    raise TimeoutError(what)


def wait_healthy(api: LabApi) -> None:
    """Wait until the cluster is healthy. Raises TimeoutError with the first reasons."""
    try:
        wait_for("healthy", lambda: api.get("/v1/status")["verdict"] == "healthy", READY_S / 2)
    except TimeoutError:
        raise TimeoutError([each["message"] for each in api.get("/v1/status")["reasons"][:5]]) from None


def apply(api: LabApi, *documents: object) -> None:
    """Apply some objects as one change."""
    api.post("/v1/apply", {"documents": [{"file": "bench", "text": "\n---\n".join(map(json.dumps, documents))}]})


def declare_network(api: LabApi, compute: str) -> None:
    """Declare a router with one running workload."""
    public = {"physnet": "ext", "cidr": "172.16.0.0/24", "gateway": "172.16.0.254", "pool": ["172.16.0.1-172.16.0.9"]}
    apply(
        api,
        document("ExternalNetwork", "public", public),
        document("Router", "r1", {"external": {"network": "public"}}),
        document("Network", "blue", {"cidr": "192.168.0.0/22", "router": "r1"}),
        document("Port", "vm1", {"network": "blue"}),
    )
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

    def read(socket: str, database: str, table: str, column: str) -> Any:
        query = [database, {"op": "select", "table": table, "where": [["name", "==", "n1"]], "columns": [column]}]
        done = central.run(["ovsdb-client", "query", f"unix:{socket}", json.dumps(query)]).checked()
        return json.loads(done.stdout)[0]["rows"][0][column]

    (directory / "facts").write_text(read("/run/ovenbird/db.sock", "Ovenbird", "Node", "facts"))
    config = read("/run/ovn/ovnsb_db.sock", "OVN_Southbound", "Chassis", "other_config")
    (directory / "config").write_text(json.dumps(dict(config[1])))


def declare_hosts(lab: Lab, count: int, program: list[str]) -> None:
    """Declare the simulated hosts, each with a certificate and one attached port. No router connects their networks."""
    api, central, directory = LabApi(lab), lab.node("c1"), lab.node(SIMULATOR).path(DIRECTORY)
    authority, cached = (
        key_files.read_ca(central.disk("/etc/ovenbird/tls")),
        central.path(str(Layout().cached_cluster_file)),
    )
    assert authority is not None
    new = {number: host for number, host in enumerate(simulated(count)) if not (directory / host.name).exists()}
    for host in new.values():
        key, layout = ca.new_key(), Layout(directory / host.name)
        certificate = authority.sign(ca.request(key, host.name), host.name, host.address)
        layout.state_dir.mkdir(parents=True)
        key_files.write_host(layout.keys, key=key, certificate=certificate, trusted=authority.certificate)
    networks = {port_of(host): number // HOSTS_PER_NETWORK for number, host in new.items()}
    if networks:
        apply(
            api,
            *(document("Network", f"net{each}", {"cidr": f"10.200.{each}.0/24"}) for each in set(networks.values())),
            *(document("Port", port, {"network": f"net{each}"}) for port, each in networks.items()),
        )
        central.run([*program, "declare", DIRECTORY, str(count)], timeout_s=READY_S).checked(subject="declare")
    wait_for("the hosts are declared", lambda: simulated(count)[-1].address in cached.read_text())
    (directory / "cluster.yaml").write_text(cached.read_text())


@contextlib.contextmanager
def simulating(lab: Lab, total: int) -> Iterator[Traffic]:
    """Run as many simulated hosts as the cluster needs to have `total` hosts."""
    # A node has its own /tmp, so it may not see this checkout.
    program = [sys.executable, "-c", Path(__file__).with_name("simulated_hosts.py").read_text()]
    declare_hosts(lab, total - REAL_HOSTS, program)
    # It stands for many machines, so the database servers must not be able to starve it.
    argv = ["nice", "-n", "-15", *program, "run", DIRECTORY, str(total - REAL_HOSTS)]
    log = lab.node(SIMULATOR).path(DIRECTORY) / "log"
    with log.open("w") as errors:
        process = lab.node(SIMULATOR).popen(argv, start_new_session=True, stdin=PIPE, stdout=PIPE, stderr=errors)

    def traffic() -> Counter[str]:
        assert process.stdin is not None
        assert process.stdout is not None
        with contextlib.suppress(BrokenPipeError):
            os.write(process.stdin.fileno(), b"\n")
        if not select.select([process.stdout], [], [], READY_S)[0] or not (line := process.stdout.readline()):
            raise TimeoutError(f"the simulator does not answer: {log.read_text()[-3000:]}")
        return Counter(json.loads(line))

    try:
        with contextlib.suppress(OSError):
            Path(f"/proc/{process.pid}/autogroup").write_text("-15")
        traffic()
        wait_healthy(LabApi(lab))
        yield traffic
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.communicate()


def wait_quiet(traffic: Traffic, database: Database) -> Counter[str]:
    """Return the counts once a database has sent the simulated hosts nothing for `QUIET_S`, or after ten tries."""
    key, latest = f"{database.short}_messages", traffic()
    for _ in range(10):
        time.sleep(QUIET_S)
        before, latest = latest, traffic()
        if before[key] == latest[key]:
            break
    return latest


def count_messages(lab: Lab, total: int, traffic: Traffic) -> None:
    """Make changes that concern no simulated host, and count what the Ovenbird database sends to those hosts."""
    api, name = LabApi(lab), f"other{next(_numbers)}"
    cidr = f"10.201.{next(_numbers)}.0/24"
    changes: dict[str, Callable[[], object]] = {
        "add_router": lambda: apply(api, document("Router", name, {})),
        "add_network": lambda: apply(api, document("Network", name, {"cidr": cidr, "router": name})),
        "add_port": lambda: apply(api, document("Port", name, {"network": name})),
        "attach": lambda: (attach(api, name, "n1"), wait_attached(api, [name], READY_S)),
        "detach": lambda: api.delete(f"/v1/attachments/{name}"),
    }
    messages, size, before = {}, {}, wait_quiet(traffic, Database.OVENBIRD)
    for what, change in changes.items():
        change()
        after = wait_quiet(traffic, Database.OVENBIRD)
        messages[what], size[what] = (after[key] - before[key] for key in ("ovenbird_messages", "ovenbird_bytes"))
        before = after
    line = {
        "name": f"{total} hosts: messages to uninvolved hosts per change in the Ovenbird database",
        "ours": max(messages.values()),
        "messages": messages,
        "bytes": size,
    }
    print_line(line, Goal("ours", "<=", 0))


def kill_leaders(lab: Lab, total: int, traffic: Traffic) -> None:
    """Kill the leader of each database at once, and watch the hosts reconnect."""
    api, received = LabApi(lab), wait_quiet(traffic, Database.SB)
    wait_healthy(api)
    before, changes = api.get("/v1/status")["databases"], len(api.get("/v1/gateways/history")["changes"])
    used_ms = cpu_meter(lab, ROLES["central"])
    for database, daemon in (("nb", "ovnnb_db"), ("sb", "ovnsb_db"), ("ovenbird", "db")):
        lab.node(before[database]["leader"]).pids()[daemon].signal(signal.SIGKILL)
    began_s, down, terms, unhealthy_s, reasons = time.monotonic(), set[str](), dict[str, int](), 0.0, []
    while (now_s := time.monotonic() - began_s) < min(unhealthy_s + STABLE_S, 2 * RECOVERY_S):
        time.sleep(2)
        try:
            seen = api.get("/v1/status")
        except OvenbirdError as error:
            unhealthy_s, reasons = time.monotonic() - began_s, [str(error)]
            continue
        if seen["verdict"] != "healthy":
            unhealthy_s, reasons = time.monotonic() - began_s, [each["message"] for each in seen["reasons"][:3]]
        down |= {each["name"] for each in seen["chassis"] if (each["heartbeat_age_s"] or 0) > HEARTBEAT_STALE_S}
        terms |= {name: each["term"] - before[name]["term"] for name, each in seen["databases"].items() if each["term"]}
    after = traffic()
    line = {
        "name": f"{total} hosts: running hosts reported down after the leaders are killed",
        "ours": len(down),
        "healthy_after_s": round(unhealthy_s),
        "watched_s": round(now_s),
        "last_reasons": reasons,
        "elections": terms,
        "moves": len(api.get("/v1/gateways/history")["changes"]) - changes,
        "cpu_ms": used_ms(),
        "per_host": {key: round((after[key] - received[key]) / (total - REAL_HOSTS), 3) for key in sorted(after)},
    }
    print_line(line, Goal("ours", "<=", 0), Goal("healthy_after_s", "<=", RECOVERY_S), Goal("moves", "<=", 0))


def agent_starts(lab: Lab) -> int:
    """Return how often the real hosts' agents have started their tasks."""
    logs = (lab.node(name).disk("/var/log/ovenbird/agent.log") for name in itertools.chain(*ROLES.values()))
    return sum(log.read_text().count(AGENT_STARTED) for log in logs)


def print_growth(total: int, large: Mapping[str, Any], small: Mapping[str, Any]) -> None:
    """Print the figures of a large cluster beside those of the real hosts alone."""
    for key, what, bound in (
        ("change_ms", "ms until one change is in NB", 2),
        ("status_ms", "ms for `ovenbird status`", 3),
        ("gb_per_day", "idle disk writes in GB per day", 5),
    ):
        line = {"name": f"{total} hosts against {REAL_HOSTS}: {what}", "ours": large[key], "peer": small[key]}
        print_line(line | {"ratio": round(large[key] / small[key], 2)}, Goal("ratio", "<=", bound))


def print_idle(total: int, costs: Mapping[str, Any]) -> None:
    """Print what the real hosts use."""
    ours, peer = costs["compute_agent_cpu"], costs["compute_daemons_cpu"]
    line = {"name": f"{total} hosts: idle CPU of a compute agent against its daemons", "ours": ours, "peer": peer}
    print_line(line | {"ratio": round(ours / peer, 2), **costs}, Goal("ratio", "<=", 0.5))


def create_lab(name: str) -> Lab:
    """Create the lab of six real hosts, with a node for the simulator."""
    lab = Lab.create(sized(name), agents=False)
    lab.start_cluster(without={SIMULATOR})
    wait_healthy(LabApi(lab))
    prepare_simulator(lab)
    declare_network(LabApi(lab), "n1")
    return lab


def measure_simulated(sizes: list[int], parts: Collection[str]) -> None:
    """Measure the real hosts of one lab while simulated hosts are added."""
    name, found = f"bench-{os.getpid()}", {}
    try:
        lab = create_lab(name)
        if "costs" in parts:
            time.sleep(STARTUP_S)
            found[REAL_HOSTS] = idle_costs(lab, ROLES) | latencies(lab, ROLES["central"])
            print_idle(REAL_HOSTS, found[REAL_HOSTS])
        starts = agent_starts(lab)
        for total in sizes:
            with simulating(lab, total) as traffic:
                line = {
                    "name": f"{total} hosts: restarts of agents when hosts are added",
                    "ours": agent_starts(lab) - starts,
                }
                print_line(line, Goal("ours", "<=", 0))
                # Changes come last, because all chassis confirm them, which takes long.
                if "storm" in parts:
                    kill_leaders(lab, total, traffic)
                if "costs" in parts:
                    wait_quiet(traffic, Database.SB)
                    found[total] = idle_costs(lab, ROLES) | latencies(lab, ROLES["central"])
                    print_idle(total, found[total])
                    print_growth(total, found[total], found[REAL_HOSTS])
                if "messages" in parts:
                    count_messages(lab, total, traffic)
    finally:
        remove(name)


def main() -> None:
    """Run the benchmark."""

    def numbers(text: str) -> list[int]:
        return sorted(int(each) for each in text.split(",") if each)

    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--real", type=numbers, default="")
    parser.add_argument("--simulated", type=numbers, default="500")
    parser.add_argument("--only", nargs="+", choices=PARTS, default=PARTS)
    args = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if args.simulated:
        measure_simulated(args.simulated, args.only)
    for count in args.real:
        measure_real(count)


if __name__ == "__main__":
    main()
