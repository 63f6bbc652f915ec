"""Benchmark: the time that each route and command takes, and for how long it holds up the controller.

    .venv/bin/python -m bench.routes [--sites NAME...] [--only REGEX]        (needs root and an idle machine)

It uses the lab of `bench.failover`, and prints one JSON line for each request of `bench.route_cases`. A GET is also
sent by 50 readers at once. Meanwhile another process asks the same agent for `/health/live` every 10 ms. The longest
wait for that, `stall_ms`, is how much later the controller could have noticed a failure. The commands of
`bench.command_cases` follow.

Each slow request is then sent again, and halfway through it the gateway with the routers loses its uplink. `acted_ms`
is the time until their new priorities are in NB. Neither counts the time in which a hypervisor withheld a CPU.
"""

import argparse
import json
import multiprocessing
import os
import re
import statistics
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from datetime import datetime
from functools import partial
from pathlib import Path
from tempfile import TemporaryFile
from typing import NamedTuple, TextIO

from bench.changes_go_on import exit_on_sigterm
from bench.command_cases import COMMANDS, MANIFEST
from bench.failover import DEDICATED, READY_S, await_confirmed, await_rest, cut_uplink, declare, gather_routers
from bench.host_costs import process_counters
from bench.line import Goal, print_line
from bench.route_cases import Case, cases
from bench.sites import SITES, Site
from bench.withheld import Period, overlap_ns, withheld_periods
from tests.waiting import complete_lines, eventually_sync

from ovenbird.client.client import Client, connection_to
from ovenbird.controller.events import GATEWAY_UNFIT, NB_COMMITTED
from ovenbird.model.errors import OvenbirdError
from ovenbird_lab.drill.record.outage import NS_PER_MS
from ovenbird_lab.lab.database import ovenbird_rows
from ovenbird_lab.lab.faults import heal
from ovenbird_lab.lab.lab import Lab, remove
from ovenbird_lab.lab.node import Node
from ovenbird_lab.lab.spec import from_yaml

READERS = 50
PROBE_S = 0.01
SLOW_S = 0.5
_FORK = multiprocessing.get_context("fork")
_ROWS = {"Object": ("kind", "name", "spec", "assigned", "revision"), "Attachment": ("port", "node", "spec", "status")}


class _Measured(NamedTuple):
    results: dict[str, object]
    period: Period
    goals: Sequence[Goal] = ()


def _probe(socket: Path, waits: TextIO) -> None:
    api = Client([socket])
    while True:
        began_ns = time.time_ns()
        api.get("/health/live", timeout_s=READY_S)
        print(began_ns, time.time_ns(), file=waits, flush=True)
        time.sleep(PROBE_S)


@contextmanager
def _printing_with_stalls(socket: Path) -> Iterator[list[_Measured]]:
    """Probe the agent, and afterwards print each result with the longest wait during its period."""
    measured: list[_Measured] = []
    with TemporaryFile("w+") as file:
        with withheld_periods() as withheld:
            # The readers' threads would delay a probe in this process.
            process = _FORK.Process(target=_probe, args=(socket, file))
            process.start()
            try:
                yield measured
            finally:
                process.kill()
                process.join()
        file.seek(0)
        waits = [tuple(map(int, line.split())) for line in file]
    for results, (began_ns, ended_ns), goals in measured:
        own = [(first, last) for first, last in waits if first < ended_ns and last > began_ns]
        stall_ns = max((last - first - overlap_ns(withheld, first, last) for first, last in own), default=0)
        results["stall_ms"] = round(stall_ns / NS_PER_MS)
        print_line(results, Goal("stall_ms", "<=", 200), Goal("unexpected", "<=", 0), *goals)


def _send(socket: Path, case: Case, declared: int) -> str:
    """Return the error of a request, or ""."""
    if case.route == "GET /page":  # the client reads no HTML
        with closing(connection_to(socket, READY_S)[0]) as connection:
            connection.request(case.method, case.target)
            return "" if (response := connection.getresponse()).read() and response.status == 200 else response.reason
    try:
        Client([socket]).request(case.method, case.target.format(declared=declared), case.body, timeout_s=READY_S)
    except OvenbirdError as error:
        return str(error)
    return ""


def _logged_s(central: Node, event: str, since_s: float, detail: str = "") -> float:
    """Wait for an event of the controller, and return its Unix time."""

    def first() -> float | None:
        lines = (line for line in complete_lines(central.logs()["agent"]) if f'"{event} ' in line and detail in line)
        times_s = (datetime.fromisoformat(json.loads(line)["at"]).timestamp() for line in lines)
        return next((at_s for at_s in times_s if at_s >= since_s), None)

    return eventually_sync(first, within_s=READY_S, every_s=0.2)


def _load(lab: Lab, case: Case, count: int, declared: int) -> tuple[list[str], float]:
    """Send requests at once, and return their errors and their time. A change is followed until NB has it."""
    (socket,), began_s = lab.central_sockets(), time.monotonic()
    with ThreadPoolExecutor(count) as readers:
        errors = list(readers.map(_send, [socket] * count, [case] * count, [declared] * count))
    took_s = time.monotonic() - began_s
    if case.is_change:
        revision = Client([socket]).get("/v1/objects?kind=Host")["revision"]
        _logged_s(lab.node("c1"), NB_COMMITTED, 0, f" revision={revision} ")
    return errors, took_s


def _await_realised(lab: Lab) -> None:
    await_confirmed(lab)
    await_rest(lab)


def _acted_ms(lab: Lab, load: Callable[[], object], after_s: float) -> int:
    """Return how long the controller takes to act on a failure that happens during a load."""
    gateway, central = gather_routers(lab), lab.node("c1")
    sender = _FORK.Process(target=load)  # in this process, its threads would delay the failure itself
    with withheld_periods() as withheld:
        _await_realised(lab)
        sender.start()
        time.sleep(after_s)
        failed_ns = time.time_ns()
        cut_uplink(lab, gateway)
        acted_ns = round(1e9 * _logged_s(central, NB_COMMITTED, _logged_s(central, GATEWAY_UNFIT, failed_ns / 1e9)))
        sender.join()
        assert sender.exitcode == 0
    heal(lab)
    return round((acted_ns - failed_ns - overlap_ns(withheld, failed_ns, acted_ns)) / NS_PER_MS)


def measure(lab: Lab, site: Site, name: str, only: str) -> None:
    """Print the result of each request, and then that of a failure during each slow one."""
    (socket,), central = lab.central_sockets(), lab.node("c1")
    agent, declared = central.daemon("agent").pid, Client([socket]).get("/v1/objects")["revision"]
    rows = {table: ovenbird_rows(central, table, *columns) for table, columns in _ROWS.items()}
    slow: dict[str, tuple[Callable[[], object], float]] = {}
    with _printing_with_stalls(socket) as measured:
        for case in (each for each in cases(site, rows) if re.search(only, str(each))):
            for count in (1, READERS) if case.method == "GET" and case.label != "first" else (1,):
                began_ns, cpu_s = time.time_ns(), process_counters(agent)[0]
                errors, took_s = (load := partial(_load, lab, case, count, declared))()
                ended_ns, cpu_s = time.time_ns(), process_counters(agent)[0] - cpu_s
                Client([socket]).get("/health/live", timeout_s=READY_S)  # the probe's last wait has ended too
                results = {"name": f"{case}, site {name}", "readers": count, "ms": round(1000 * took_s)}
                results |= {"agent_cpu_ms": round(1000 * cpu_s)}
                unexpected = [error for error in errors if bool(error) != case.is_refused]
                results |= {"unexpected": len(unexpected)} | ({"error": unexpected[0]} if unexpected else {})
                measured.append(_Measured(results, (began_ns, ended_ns)))
                if (loaded_s := (ended_ns - began_ns) / 1e9) >= SLOW_S:
                    slow[f"{case}, site {name}"] = load, loaded_s / 2
            if case.is_change and case.route in ("POST /v1/apply", "POST /v1/delete"):
                _await_realised(lab)
    idle_ms = statistics.median(_acted_ms(lab, lambda: None, 0) for _ in range(3)) if slow else 0
    for label, (load, after_s) in slow.items():
        acted_ms = _acted_ms(lab, load, after_s)
        results = {"name": f"failure during {label}", "acted_ms": acted_ms, "idle_ms": idle_ms}
        print_line(results | {"later_ms": acted_ms - idle_ms}, Goal("later_ms", "<=", 200))


def _run(central: Node, line: str) -> tuple[int, str]:
    """Return the time of a line for the shell in milliseconds, and its error or ""."""
    began_s = time.monotonic()
    done = central.run(["sh", "-c", f"PATH={sys.prefix}/bin:$PATH; ({line}) > /dev/null"], timeout_s=READY_S)
    return round(1000 * (time.monotonic() - began_s)), "" if done.ok else done.stderr.strip()


def measure_commands(lab: Lab, site: Site, name: str, only: str) -> None:
    """Print the result of each command."""
    (socket,), central = lab.central_sockets(), lab.node("c1")
    central.path(MANIFEST).write_text(site.manifest())
    gather_routers(lab)  # the last failure may still be moving routers
    _await_realised(lab)
    with _printing_with_stalls(socket) as measured:
        for command in (each for each in COMMANDS if re.search(only, str(each))):
            began_ns = time.time_ns()
            took_ms, error = _run(central, str(command))
            results = {"name": f"{command}, site {name}", "ms": took_ms}
            results |= {"unexpected": int(bool(error))} | ({"error": error} if error else {})
            goals, period = [], (began_ns, time.time_ns())
            if command.peer and site.routers > 1:  # at the smallest site, the start of Python is most of the time
                peer_ms, error = _run(central, command.peer)
                assert not error, error
                results |= {"peer_ms": peer_ms, "ours_to_peer": round(took_ms / peer_ms, 2)}
                goals.append(Goal("ours_to_peer", "<=", command.most_to_peer))
            measured.append(_Measured(results, period, goals))
            if command.name == "apply":
                _await_realised(lab)


def main() -> None:
    """Measure each site in a lab of its own."""
    exit_on_sigterm()
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--sites", nargs="+", choices=("one", "reference"), default=["one", "reference"])
    parser.add_argument("--only", default="", help="only the requests whose name matches this regular expression")
    options, name = parser.parse_args(), f"routes{os.getpid()}"
    for site in options.sites:
        try:
            lab = Lab.create(from_yaml(DEDICATED.lab_file(SITES[site]), name=name))
            declare(lab, SITES[site])
            await_rest(lab)
            measure(lab, SITES[site], site, options.only)
            measure_commands(lab, SITES[site], site, options.only)
        finally:
            remove(name)


if __name__ == "__main__":
    main()
