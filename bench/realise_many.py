"""Benchmark: time from declaring many ports until every chassis has their flows.

It uses a lab of 3 central, 2 gateway and 2 compute nodes.

    ours   `POST /v1/apply`, then `/v1/wait` until every chassis has confirmed the revision.
    peer   The same NB rows in one raw transaction, then `ovn-nbctl --wait=hv sync`. It runs in bench/lab_up_peer.sh:
           stock daemons in the same number of namespaces, with an election timer and probes of 64 s from the start.
    limit  The peer with gateways that monitor everything and run an SB relay, as Ovenbird's do.

    .venv/bin/python -m bench.realise_many [--ports N] [--great N]        (needs root)

Prints one JSON line for `--ports` and one for `--great`. The latter has no peer; its goal is that the cluster is
healthy afterwards. `cpu_s` has the CPU time of each kind of process, which depends little on other load.
"""

import argparse
import asyncio
import json
import os
import socket
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any

from bench.apply_many import encode_nb_rows, manifest, read_reply
from bench.line import Goal, print_line

from ovenbird.model.errors import OvenbirdError
from ovenbird_lab.drill.run.lab_api import LabApi
from ovenbird_lab.lab.lab import Lab, remove
from ovenbird_lab.lab.readiness import wait_ready
from ovenbird_lab.lab.spec import sized

PORTS_PER_NETWORK = 10
BATCH_PORTS = 10_000
"""Ports per apply request."""
REALISED_S = 1200.0
HEALTHY_S = 120.0
PEER = Path(__file__).with_name("lab_up_peer.sh")
PEER_PATIENCE_MS = 64_000
"""With OVN's default probes, the peer's ovn-northd never finishes on a busy machine."""
KINDS = (
    *(("relay:", "SB relay"), ("nb.db", "NB"), ("nb_db.db", "NB"), ("sb.db", "SB"), ("sb_db.db", "SB")),
    *(("ovenbird.db", "Ovenbird database"), ("ovenbird\0agent", "agent")),
    *((name + "\0", name) for name in ("ovn-northd", "ovn-controller", "ovs-vswitchd")),
)
"""A part of a command line, and the kind of process that it identifies."""


@dataclass(frozen=True, slots=True)
class Run:
    """One contender's results."""

    took_s: float
    cpu_s: dict[str, float]

    @classmethod
    def from_ticks(cls, took_s: float, ticks: dict[str, int]) -> Run:
        return cls(took_s, {kind: round(count / os.sysconf("SC_CLK_TCK"), 1) for kind, count in ticks.items()})


def cpu_by_kind(pids: Iterable[int]) -> Counter[str]:
    """Return the CPU time that these processes have used so far, in clock ticks."""
    used = Counter[str]()
    for pid in pids:
        with suppress(OSError):  # it has exited
            command = Path(f"/proc/{pid}/cmdline").read_text()
            fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
            if kind := next((kind for part, kind in KINDS if part in command), ""):
                used[kind] += int(fields[11]) + int(fields[12])
    return used


def timed(work: Callable[[], object], pids: Callable[[], Iterable[int]]) -> Run:
    """Do the work, and return its duration and the CPU time that the processes used meanwhile."""
    before, began = cpu_by_kind(pids()), time.perf_counter()
    work()
    took_s, used = time.perf_counter() - began, cpu_by_kind(pids()) - before
    return Run.from_ticks(took_s, {"all": used.total(), **dict(used.most_common())})


@contextmanager
def lab() -> Iterator[Lab]:
    """Create a lab, wait until it is healthy, and remove it afterwards."""
    name = f"bench-{os.getpid()}"
    try:
        made = Lab.create(replace(sized(name), encrypted=False))  # no TLS, like the peer; see bench/tls.py
        wait_ready(made, timeout_s=HEALTHY_S, progress=quiet)
        yield made
    finally:
        remove(name)


def measure_ours(made: Lab, ports: int) -> Run:
    """Declare `ports` ports in a lab, and wait until every chassis has realised them."""
    text = manifest(ports // PORTS_PER_NETWORK, PORTS_PER_NETWORK).split("---")
    return timed(
        lambda: realise(LabApi(made), text),
        lambda: (each.pid for node in made.nodes.values() for each in node.processes()),
    )


def realise(api: LabApi, text: list[str]) -> None:
    """Apply documents, and wait until every chassis has realised them."""
    size = BATCH_PORTS // PORTS_PER_NETWORK * (PORTS_PER_NETWORK + 1)
    for start in range(0, len(text), size):
        part = {"file": "many.yaml", "text": "---".join(text[start : start + size])}
        revision = api.post("/v1/apply", {"documents": [part]}, timeout_s=REALISED_S)["revision"]
    report = api.post("/v1/wait", {"revision": revision, "timeout_s": REALISED_S}, timeout_s=REALISED_S + 60)
    if report["state"] != "done":
        raise RuntimeError(f"not realised within {REALISED_S:.0f} s: {report['detail']}")


def sum_of_terms(api: LabApi) -> int:
    """Return the sum of the databases' Raft terms, which each election increases by one."""
    databases = api.get("/v1/status")["databases"].values()
    return sum(database["term"] or 0 for database in databases)


def is_healthy(made: Lab) -> bool:
    """Return whether the cluster reports healthy within `HEALTHY_S`."""
    try:
        wait_ready(made, timeout_s=HEALTHY_S, progress=quiet)
    except OvenbirdError as error:
        print(error, error.evidence, file=sys.stderr)
        return False
    return True


def quiet(_line: str) -> None:
    """Discard a progress message."""


def measure_peer(request: bytes, *, gateways_hold_sb: bool) -> Run:
    """Measure the stock daemons from the first byte sent until the last chassis is done."""
    with tempfile.NamedTemporaryFile(dir=Path(__file__).parent, suffix=".rows") as file:
        file.write(request)
        file.flush()
        command = ["unshare", "--net", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child", "sh", str(PEER)]
        command += [sys.executable, "-m", "bench.realise_many", "--rows", file.name]
        env = {
            **os.environ,
            "PATIENCE_MS": str(PEER_PATIENCE_MS),
            "GATEWAYS_HOLD_SB": "yes" if gateways_hold_sb else "",
        }
        done = subprocess.run(command, capture_output=True, text=True, timeout=REALISED_S + 120, check=False, env=env)
    if done.returncode != 0:
        raise RuntimeError(done.stderr)
    return Run(**json.loads(done.stdout.splitlines()[-1]))


def run_peer(file: Path) -> None:
    """Act as the peer's client in its namespaces, and print the result."""
    request = file.read_bytes()
    run = timed(lambda: write_rows(request), lambda: (int(each.name) for each in Path("/proc").glob("[0-9]*")))
    print(json.dumps(asdict(run)))


def write_rows(request: bytes) -> None:
    """Write the rows to the peer's NB, and wait for all chassis."""
    remotes = ",".join(f"tcp:10.99.0.{number}:6641" for number in (1, 2, 3))
    # The script's first member created the databases and is their leader.
    with socket.create_connection(("10.99.0.1", 6641), timeout=REALISED_S) as connection:
        connection.sendall(request)
        failed = [each for each in read_reply(connection)["result"] if not each or "error" in each]
    if failed:
        raise RuntimeError(f"the transaction was rejected: {failed[:3]}")
    wait = ["ovn-nbctl", f"--db={remotes}", f"--timeout={REALISED_S:.0f}", "--wait=hv", "sync"]
    subprocess.run(wait, check=True, timeout=REALISED_S + 10)


def measure(ports: int) -> None:
    """Measure Ovenbird and the peer, and print the result."""
    with lab() as made:
        api = LabApi(made)
        before = sum_of_terms(api)
        ours, elections = measure_ours(made, ports), sum_of_terms(api) - before
        request = asyncio.run(encode_nb_rows([f"unix:{made.node('c1').path('/run/ovn/ovnnb_db.sock')}"]))
    peer, limit = (measure_peer(request, gateways_hold_sb=each) for each in (False, True))
    runs = {"ours": ours, "peer": peer, "limit": limit}
    line: dict[str, Any] = {"name": f"{ports} ports declared until realised on every chassis", "unit": "s"}
    line |= {name: round(run.took_s, 1) for name, run in runs.items()}
    line |= {"ratio": round(ours.took_s / peer.took_s, 2), "ours_to_limit": round(ours.took_s / limit.took_s, 2)}
    line |= {"cpu_s": {name: run.cpu_s for name, run in runs.items()}}
    print_line(line | {"elections": elections}, Goal("ratio", "<=", 1.2))


def measure_large(ports: int) -> None:
    """Measure Ovenbird alone with the number of ports of a large cluster, and print the result."""
    with lab() as made:
        api = LabApi(made)
        before = sum_of_terms(api)
        ours, healthy = measure_ours(made, ports), int(is_healthy(made))
        line: dict[str, Any] = {"name": f"{ports} ports realised, and the cluster healthy", "unit": "s"}
        line |= {"ours": round(ours.took_s, 1), "peer": None, "limit": None, "ratio": None, "cpu_s": ours.cpu_s}
        print_line(line | {"elections": sum_of_terms(api) - before, "healthy": healthy}, Goal("healthy", ">=", 1))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--ports", type=int, default=10_000, help="ports in the comparison with the peer; 0 skips it")
    parser.add_argument("--great", type=int, default=60_000, help="ports in the large run without a peer; 0 skips it")
    parser.add_argument("--rows", type=Path, help=argparse.SUPPRESS)
    args = parser.parse_args()
    if args.rows:
        return run_peer(args.rows)
    if args.ports:
        measure(args.ports)
    if args.great:
        measure_large(args.great)


if __name__ == "__main__":
    main()
