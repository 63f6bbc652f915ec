"""Benchmark: time from declaring many ports until every chassis has their flows.

It uses a lab of 3 central, 2 gateway and 2 compute nodes.

    ours   `POST /v1/apply`, then `/v1/wait` until every chassis has confirmed the revision.
    peer   The same NB rows in one raw transaction, then `ovn-nbctl --wait=hv sync`. It runs in bench/lab_up_peer.sh:
           stock daemons in the same number of namespaces, with an election timer of 32 s from the start.

    .venv/bin/python -m bench.realise_many [--ports N] [--great N]        (needs root)

Prints one JSON line for `--ports` and one for `--great`. The latter has no peer; its goal is that the cluster is
healthy afterwards.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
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
PEER_TIMER_MS = 32_000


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


def realise(api: LabApi, ports: int) -> float:
    """Declare `ports` ports, wait until every chassis has realised them, and return the elapsed seconds."""
    text = manifest(ports // PORTS_PER_NETWORK, PORTS_PER_NETWORK).split("---")
    began = time.perf_counter()
    size = BATCH_PORTS // PORTS_PER_NETWORK * (PORTS_PER_NETWORK + 1)
    for start in range(0, len(text), size):
        part = {"file": "many.yaml", "text": "---".join(text[start : start + size])}
        revision = api.post("/v1/apply", {"documents": [part]}, timeout_s=REALISED_S)["revision"]
    report = api.post("/v1/wait", {"revision": revision, "timeout_s": REALISED_S}, timeout_s=REALISED_S + 60)
    if report["state"] != "done":
        raise RuntimeError(f"not realised within {REALISED_S:.0f} s: {report['detail']}")
    return time.perf_counter() - began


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


def measure_peer(request: bytes) -> float:
    """Return the seconds that the stock daemons take from the first byte sent until the last chassis is done."""
    with tempfile.NamedTemporaryFile(dir=Path(__file__).parent, suffix=".rows") as file:
        file.write(request)
        file.flush()
        command = ["unshare", "--net", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child", "sh", str(PEER)]
        command += [sys.executable, "-m", "bench.realise_many", "--rows", file.name]
        env = {**os.environ, "ELECTION_TIMER_MS": str(PEER_TIMER_MS)}
        done = subprocess.run(command, capture_output=True, text=True, timeout=REALISED_S + 120, check=False, env=env)
    if done.returncode != 0:
        raise RuntimeError(done.stderr)
    return float(done.stdout.split()[-1])


def write_rows(file: Path) -> None:
    """Act as the peer's client in its namespaces: write the rows, wait for all chassis, and print the seconds."""
    remotes = ",".join(f"tcp:10.99.0.{number}:6641" for number in (1, 2, 3))
    subprocess.run(["ovn-nbctl", f"--db={remotes}", "init"], check=True, timeout=60)
    began = time.perf_counter()
    # The script's first member created the databases and is their leader.
    with socket.create_connection(("10.99.0.1", 6641), timeout=REALISED_S) as connection:
        connection.sendall(file.read_bytes())
        failed = [each for each in read_reply(connection)["result"] if not each or "error" in each]
    if failed:
        raise RuntimeError(f"the transaction was rejected: {failed[:3]}")
    wait = ["ovn-nbctl", f"--db={remotes}", f"--timeout={REALISED_S:.0f}", "--wait=hv", "sync"]
    subprocess.run(wait, check=True, timeout=REALISED_S + 10)
    print(time.perf_counter() - began)


def measure(ports: int) -> None:
    """Measure Ovenbird and the peer, and print the result."""
    with lab() as made:
        api = LabApi(made)
        before = sum_of_terms(api)
        ours, elections = realise(api, ports), sum_of_terms(api) - before
        request = asyncio.run(encode_nb_rows([f"unix:{made.node('c1').path('/run/ovn/ovnnb_db.sock')}"]))
    peer = measure_peer(request)
    line: dict[str, Any] = {"name": f"{ports} ports declared until realised on every chassis", "unit": "s"}
    line |= {"ours": round(ours, 1), "peer": round(peer, 1), "limit": None, "ratio": round(ours / peer, 2)}
    print_line(line | {"elections": elections}, Goal("ratio", "<=", 1.2))


def measure_large(ports: int) -> None:
    """Measure Ovenbird alone with the number of ports of a large cluster, and print the result."""
    with lab() as made:
        api = LabApi(made)
        before = sum_of_terms(api)
        ours, healthy = realise(api, ports), int(is_healthy(made))
        line: dict[str, Any] = {"name": f"{ports} ports realised, and the cluster healthy", "unit": "s"}
        line |= {"ours": round(ours, 1), "peer": None, "limit": None, "ratio": None}
        print_line(line | {"elections": sum_of_terms(api) - before, "healthy": healthy}, Goal("healthy", ">=", 1))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--ports", type=int, default=10_000, help="ports in the comparison with the peer; 0 skips it")
    parser.add_argument("--great", type=int, default=60_000, help="ports in the large run without a peer; 0 skips it")
    parser.add_argument("--rows", type=Path, help=argparse.SUPPRESS)
    args = parser.parse_args()
    if args.rows:
        return write_rows(args.rows)
    if args.ports:
        measure(args.ports)
    if args.great:
        measure_large(args.great)


if __name__ == "__main__":
    main()
