"""Benchmark: write outage when the leader of the Ovenbird database is killed, transferred or restarted.

The event `nothing` shows the gaps on this machine without any event; `rolling` restarts the databases of all three
hosts in turn. Three central hosts run on loopback with all of their daemons.

    ours   The longest time between two acknowledged writes, applying one port after another through one host's API.
           `ours_running` excludes the time that this host's agent spent waiting for a CPU.
    peer   The same for python-ovs, with a small transaction on the same database every 10 ms. Not measured when the
           leader is killed.
    limit  The same for a minimal client. It keeps its server while that server commits, and otherwise polls all
           members for the leader every 10 ms.

The duration of an election is random, so when the leader is killed, Ovenbird and the minimal client write concurrently.
For the other events they run one at a time, because the writes of one client delay those of another.

    .venv/bin/python -m bench.changes_go_on [--events kill move restart] [--rounds N]        (needs root)

Prints one JSON line per event with medians in milliseconds. `lost` counts acknowledged writes that are missing.
"""

import argparse
import asyncio
import random
import signal
import statistics
import sys
import tempfile
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import count, pairwise
from pathlib import Path
from typing import Any, Protocol

from bench.line import Goal, print_line
from bench.other_clients import BareClient, StockClient
from tests.daemons.site import CentralHosts, cluster_of
from tests.waiting import eventually, eventually_sync

from ovenbird.client.client import Client
from ovenbird.model.cluster import Database
from ovenbird.model.errors import OvenbirdError
from ovenbird_lab.drill.load.writer import CIDR, NETWORK, document, object_name

HOSTS = ("c1", "c2", "c3")
PACE_S = 0.01
RUNNING = "ours_running"
QUIET_S = 0.5
"""How long the clients write before and after an event."""
ELECTION_S = 3.0
READY_S = 60.0
PLANNED_MS = 300.0
GOALS: dict[str, tuple[Goal, ...]] = {
    "nothing": (),
    "kill": (Goal("ours_to_limit", "<=", 1.2), Goal("lost", "<=", 0)),
    "move": (Goal("ours_worst", "<=", PLANNED_MS), Goal("lost", "<=", 0)),
    "rolling": (Goal("ours_worst", "<=", PLANNED_MS), Goal("lost", "<=", 0)),
    "restart": (Goal("ours_worst", "<=", PLANNED_MS), Goal("lost", "<=", 0)),
}


class ApiWriter:
    """Declares one port after another through one host's API, and records when each was acknowledged."""

    numbers = count(1)

    def __init__(self, site: CentralHosts, host: str) -> None:
        self._api = client(site, host)
        self._agent = site.agent_pid(host)
        self.acknowledged_s: list[float] = []
        self._waited_s: list[float] = []
        """Cumulative time that the host's agent had spent waiting for a CPU, at each acknowledgement."""
        self._names: set[str] = set()

    def once(self) -> None:
        """Declare one port."""
        number = next(self.numbers)
        try:
            self._api.post("/v1/apply", {"documents": [{"file": "bench", "text": document(number)}], "dry_run": False})
        except OvenbirdError:
            return
        self.acknowledged_s.append(time.monotonic())
        self._waited_s.append(waited_s(self._agent))
        self._names.add(object_name(number))

    def longest_running_ms(self) -> float:
        """Return the longest gap, excluding the time that the host's agent spent waiting for a CPU."""
        gaps_s = (after - before for before, after in pairwise(self.acknowledged_s))
        waited_s = (after - before for before, after in pairwise(self._waited_s))
        return 1000 * max(gap_s - waited_s for gap_s, waited_s in zip(gaps_s, waited_s, strict=True))

    def lost(self) -> int:
        """Count the acknowledged ports that are missing, and delete all ports."""
        there = {one["name"] for one in self._api.get("/v1/objects", query={"kind": "Port"})["objects"]}
        objects = [{"kind": "Port", "name": name} for name in sorted(there)]
        self._api.post("/v1/delete", {"objects": objects})
        return len(self._names - there)


class Writer(Protocol):
    """A client that writes to the database."""

    acknowledged_s: list[float]

    def once(self) -> None:
        """Write once."""


@contextmanager
def writing(*writers: Writer) -> Iterator[None]:
    """Run each writer every 10 ms, from shortly before the `with` block until shortly after it."""
    over = threading.Event()

    def repeat(writer: Writer) -> None:
        while not over.wait(PACE_S):
            writer.once()

    def await_writes() -> None:
        before = [len(writer.acknowledged_s) for writer in writers]
        eventually_sync(
            lambda: all(len(writer.acknowledged_s) > count for writer, count in zip(writers, before, strict=True)),
            within_s=READY_S,
        )
        time.sleep(QUIET_S)

    threads = [threading.Thread(target=repeat, args=(writer,)) for writer in writers]
    for thread in threads:
        thread.start()
    try:
        await_writes()
        yield
        await_writes()
    finally:
        over.set()
        for thread in threads:
            thread.join()


def waited_s(pid: int) -> float:
    """Return the total time that a process was runnable but waiting for a CPU."""
    return int(Path(f"/proc/{pid}/schedstat").read_text(encoding="ascii").split()[1]) / 1e9


def longest_gap_ms(at_s: list[float]) -> float:
    return 1000 * max(after - before for before, after in pairwise(at_s))


def leader(site: CentralHosts) -> str:
    """Wait until all members of all databases are serving, and return the leader of the Ovenbird database."""

    async def found() -> str:
        await eventually(site.is_whole, within_s=READY_S)
        states = {name: await site.status(name, Database.OVENBIRD) for name in HOSTS}
        return next((name for name, state in states.items() if state is not None and state.is_leader), "")

    return eventually_sync(lambda: asyncio.run(found()), within_s=READY_S)


def trigger_event(event: str, site: CentralHosts, host: str) -> None:
    """Kill the leader's server or run a planned operation on its host, and return when the event is over."""
    if event in ("nothing", "kill"):
        if event == "kill":
            site.kill_daemon(host, "run/ovenbird/db.pid")
        time.sleep(ELECTION_S)
    elif event == "rolling":
        for each in HOSTS:
            trigger_event("restart", site, each)
    else:
        order = {"move": "move-leader", "restart": "restart"}[event]
        client(site, *HOSTS).post(f"/v1/hosts/{order}", {"host": host, "dry_run": False}, timeout_s=200)


def client(site: CentralHosts, *hosts: str) -> Client:
    return Client([site.layout(host).api_socket for host in hosts])


def measure(site: CentralHosts, event: str) -> tuple[dict[str, float], int]:
    """Return the longest gap of each measured client in milliseconds, and the number of writes that Ovenbird lost."""
    sockets = [Path(f"{site.layout(each).database_run(Database.OVENBIRD)}.sock") for each in HOSTS]
    ours = ApiWriter(site, random.choice(HOSTS))
    if event == "nothing":
        turns: list[dict[str, Writer]] = [{"ours": ours}]
    elif event == "kill":
        turns = [{"ours": ours, "limit": BareClient(sockets)}]
    else:
        turns = [{"ours": ours}, {"peer": StockClient(sockets)}, {"limit": BareClient(sockets)}]
    for together in turns:
        host = leader(site)
        with writing(*together.values()):
            trigger_event(event, site, host)
    gaps_ms = {name: longest_gap_ms(each.acknowledged_s) for together in turns for name, each in together.items()}
    return gaps_ms | {RUNNING: ours.longest_running_ms()}, ours.lost()


def event_results(event: str, rounds: Sequence[tuple[dict[str, float], int]]) -> dict[str, Any]:
    """Return the results of one event, aggregated over its rounds."""
    gaps_ms = {name: [gaps[name] for gaps, _ in rounds] for name in rounds[0][0]}
    median = {name: statistics.median(each) for name, each in gaps_ms.items()}
    ratios = {
        f"ours_to_{name}": round(median["ours"] / median[name], 2) for name in median if name not in ("ours", RUNNING)
    }
    return {
        "name": f"changes go on: {event}",
        "unit": "ms",
        **{name: round(value) for name, value in median.items()},
        **{f"{name}_worst": round(max(each)) for name, each in gaps_ms.items()},
        **ratios,
        "lost": sum(lost for _, lost in rounds),
        "rounds": len(rounds),
    }


def api_responds(api: Client) -> bool:
    with suppress(OvenbirdError):
        return bool(api.get("/v1/objects"))
    return False


def start(site: CentralHosts) -> None:
    """Start all hosts and declare the network that the ports belong to."""
    site.start()
    leader(site)
    for host in HOSTS:
        eventually_sync(lambda: api_responds(client(site, host)), within_s=READY_S)  # noqa: B023
    text = f"{{kind: Network, name: {NETWORK}, spec: {{cidr: {CIDR}}}}}"
    body = {"documents": [{"file": "bench", "text": text}], "dry_run": False}

    def is_declared() -> bool:
        with suppress(OvenbirdError):
            return bool(client(site, *HOSTS).post("/v1/apply", body))
        return False

    eventually_sync(is_declared, within_s=READY_S)


def exit_on_sigterm() -> None:
    """Turn SIGTERM into an exception, so that cleanup handlers stop the child processes."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended"))


def main() -> None:
    """Measure each event for the requested number of rounds."""
    exit_on_sigterm()
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--events", nargs="+", choices=tuple(GOALS), default=tuple(GOALS))
    parser.add_argument("--rounds", type=int, default=10)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="changes-") as root:
        site = CentralHosts(Path(root), cluster_of(len(HOSTS)))
        try:
            start(site)
            for event in args.events:
                print_line(event_results(event, [measure(site, event) for _ in range(args.rounds)]), *GOALS[event])
        finally:
            site.power_cut()


if __name__ == "__main__":
    main()
