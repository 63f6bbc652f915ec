"""Benchmark: cost of one metrics scrape on a central host, with 100 hosts and 1,000 routers.

The databases, the controller and the API are real. One machine cannot run 100 switches, so the benchmark itself writes
the hosts' rows (with BFD sessions between each host and each of four gateways) and the routers' SB bindings. Every host
has workloads behind every router, which is how SB represents routers that share an external network.

    ours   `GET /metrics`, each time with a fresh snapshot.
    peer   `ovsdb-client dump` of the tables that an exporter needs for the same metrics, without evaluating or
           formatting them.

    .venv/bin/python -m bench.scrape [--hosts N] [--routers N] [--rounds N]

Prints one JSON line with medians in milliseconds. `share` is ours as a fraction of the 15 s scrape interval.
"""

import argparse
import asyncio
import statistics
import subprocess
import tempfile
import time
from dataclasses import replace
from pathlib import Path
from typing import Any

from bench.line import Goal, print_line
from tests.gateway_bench import Chassis
from tests.interfaces.central import Central, describe
from tests.waiting import eventually

from ovenbird.api.status.status import CACHE_S
from ovenbird.cli.main import tune_collector
from ovenbird.client.client import Client
from ovenbird.model.cluster import Cluster, Database, Host, Role

GATEWAYS = ("g1", "g2", "g3", "g4")
INTERVAL_MS = 15_000
TIMEOUT_S = 120.0
PUBLIC = (
    "{kind: ExternalNetwork, name: public, spec: {physnet: ext, cidr: 172.16.0.0/16, pool: [172.16.1.1-172.16.99.1]}}"
)
READ = {
    Database.NB: ("NB_Global",),
    Database.SB: ("Chassis", "Chassis_Private", "Port_Binding", "HA_Chassis_Group", "HA_Chassis"),
    Database.OVENBIRD: ("Node",),
}


def cluster_of(count: int) -> Cluster:
    """Return a cluster of `count` hosts: three central hosts, the gateways, and compute hosts for the rest."""
    cluster = describe(3)
    hosts = list(cluster.centrals)
    for number in range(1, count - len(hosts) + 1):
        host = Host(name=f"n{number}", address=f"127.251.0.{number}", roles=frozenset({Role.COMPUTE}))
        if number <= len(GATEWAYS):
            host = replace(host, name=f"g{number}", roles=frozenset({Role.GATEWAY}), uplinks={"ext": "eth1"})
        hosts.append(host)
    return replace(cluster, hosts=tuple(hosts))


def dump(tier: Central) -> None:
    for database, tables in READ.items():
        for table in tables:
            words = ["ovsdb-client", "--format=json", "dump", tier.remotes[database][0], database.value, table]
            subprocess.run(words, check=True, capture_output=True, timeout=TIMEOUT_S)


async def report(chassis: Chassis, names: list[str]) -> None:
    for name in names:
        peers = [peer for peer in (names if name in GATEWAYS else GATEWAYS) if peer != name]
        await chassis.report(name, bfd=[{"chassis": peer, "state": "up"} for peer in peers])


async def measure(tier: Central, count: int, rounds: int) -> dict[str, Any]:
    api, names = Client([tier.socket()]), [host.name for host in tier.cluster.hosts if host.is_chassis]
    routers = [f"{{kind: Router, name: r{each}, spec: {{external: {{network: public}}}}}}" for each in range(count)]
    bindings = [f"cr-r{each}_public" for each in range(count)]

    def scrape() -> str:
        return str(api.get("/metrics")["text"])

    ours, peer = [], []
    async with Chassis(tier, *bindings) as chassis:
        await chassis.register(*names)
        await report(chassis, names)
        body = {"documents": [{"text": "\n---\n".join((PUBLIC, *routers))}]}
        await asyncio.to_thread(api.post, "/v1/apply", body, timeout_s=TIMEOUT_S)
        for number, binding in enumerate(bindings):
            await chassis.group(binding, GATEWAYS, names[len(GATEWAYS) :])
            await chassis.claim(binding, GATEWAYS[number % len(GATEWAYS)])
        await eventually(lambda: "\novenbird_nb_behind_revisions 0" in scrape(), within_s=TIMEOUT_S, every_s=1)
        for _ in range(rounds):
            await report(chassis, names)
            await asyncio.sleep(CACHE_S)
            began_s = time.perf_counter()
            text = scrape()
            between_s = time.perf_counter()
            dump(tier)
            ours.append(1000 * (between_s - began_s))
            peer.append(1000 * (time.perf_counter() - between_s))
    samples = [line for line in text.splitlines() if not line.startswith("#")]
    carried = sum(line.startswith("ovenbird_router_gateway_active") and line.endswith(" 1.0") for line in samples)
    assert carried == count, f"only {carried} routers are reported with an active gateway"
    medians = {"ours": round(statistics.median(ours)), "peer": round(statistics.median(peer))}
    return medians | {"ours_worst": round(max(ours)), "samples": len(samples), "kilobytes": len(text) // 1000}


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--hosts", type=int, default=100)
    parser.add_argument("--routers", type=int, default=1000)
    parser.add_argument("--rounds", type=int, default=20)
    args = parser.parse_args()
    tune_collector()
    with tempfile.TemporaryDirectory(prefix="scrape-") as name, Central(Path(name), cluster_of(args.hosts)) as tier:
        tier.start_api()
        found = asyncio.run(measure(tier, args.routers, args.rounds))
    line = {"name": f"scrape {args.hosts} hosts and {args.routers} routers", "unit": "ms", **found}
    ratios = {"ratio": round(found["peer"] / found["ours"], 2), "share": round(found["ours"] / INTERVAL_MS, 3)}
    print_line(line | ratios, Goal("share", "<=", 0.05))


if __name__ == "__main__":
    main()
