"""Benchmark: cost of TLS on the databases, by applying the same manifests to a TLS lab and a plain TCP lab.

Each lab has only three central nodes. In each round both labs apply the same objects and then change one port
repeatedly. The medians are reported.

    .venv/bin/python -m bench.tls [--ports N] [--rounds N] [--changes N]        (needs root)

Prints two JSON lines: `ours` is with TLS, `peer` is without, and `ratio` is ours / peer.
"""

import argparse
import os
import statistics
import time

from bench.apply_many import manifest
from bench.line import Goal, print_line

from ovenbird_lab.drill.run.lab_api import LabApi
from ovenbird_lab.lab.lab import Lab, remove
from ovenbird_lab.lab.readiness import wait_ready
from ovenbird_lab.lab.spec import parse

PORTS_PER_NETWORK = 10
TIMEOUT_S = 300.0
GOAL = 1.3


def time_apply(api: LabApi, text: str) -> float:
    """Apply a manifest and return the seconds until it is in NB."""
    began = time.perf_counter()
    response = api.post("/v1/apply", {"documents": [{"file": "", "text": text}]}, timeout_s=TIMEOUT_S)
    waited = {"revision": response["revision"], "timeout_s": TIMEOUT_S}
    report = api.post("/v1/wait", waited, timeout_s=TIMEOUT_S)
    if report["state"] != "done":
        raise RuntimeError(f"not in NB within {TIMEOUT_S:.0f} s: {report['detail']}")
    return time.perf_counter() - began


def measure(ports: int, changes: int, *, encrypted: bool) -> tuple[float, float]:
    """Return the seconds to apply all ports, and the median seconds to change one."""
    name = f"tls-{os.getpid()}"
    nodes = [{"name": f"c{number}", "roles": ["central"]} for number in (1, 2, 3)]
    try:
        made = Lab.create(parse({"name": name, "nodes": nodes, "encrypted": encrypted, "cluster_file": True}))
        wait_ready(made, timeout_s=TIMEOUT_S, progress=lambda _line: None)
        api = LabApi(made)
        many = time_apply(api, manifest(ports // PORTS_PER_NETWORK, PORTS_PER_NETWORK))
        one = "{{kind: Port, name: n0-p0, spec: {{network: n0, address: 10.0.0.{}}}}}"
        times = [time_apply(api, one.format(100 + number)) for number in range(changes)]
        return many, statistics.median(times)
    finally:
        remove(name)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--ports", type=int, default=10_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--changes", type=int, default=30)
    args = parser.parse_args()
    rounds = [
        (measure(args.ports, args.changes, encrypted=True), measure(args.ports, args.changes, encrypted=False))
        for _ in range(args.rounds)
    ]
    objects = args.ports + args.ports // PORTS_PER_NETWORK
    for at, what in enumerate((f"apply {objects} objects", "change one port")):
        ours, peer = (statistics.median(each[side][at] for each in rounds) for side in (0, 1))
        line = {"name": f"{what}, databases with TLS beside plain TCP", "unit": "s", "limit": None}
        line |= {"ours": round(ours, 4), "peer": round(peer, 4), "ratio": round(ours / peer, 2)}
        print_line(line, Goal("ratio", "<=", GOAL))


if __name__ == "__main__":
    main()
