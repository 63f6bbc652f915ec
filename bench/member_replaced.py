"""Benchmark: time until a central host that lost its disk has rejoined the databases, with many ports in NB.

Three central hosts run on loopback with all of their daemons.

    ours     From the start of the host's agent until its members of all databases are serving and the dead members
             are removed.
    certain  The part of `ours` until the dead members are removed. This wait is deliberate: it confirms the failure.
    peer     Members of all databases added manually with OVN's tools (`ovsdb-tool join-cluster` and ovsdb-server),
             until they are serving. They copy the same amount of data and do nothing else.

Writes continue throughout, through the API of another host; `pause` is the longest time between two of them.

    .venv/bin/python -m bench.member_replaced [--ports N]        (needs root)

Prints one JSON line with times in seconds.
"""

import argparse
import asyncio
import os
import signal
import subprocess
import tempfile
import time
from contextlib import ExitStack
from datetime import UTC, datetime
from pathlib import Path

from bench.changes_go_on import HOSTS, READY_S, ApiWriter, exit_on_sigterm, longest_gap_ms, start, writing
from bench.line import Goal, print_line
from tests.daemons.site import CentralHosts, cluster_of
from tests.waiting import eventually, eventually_sync

from ovenbird.central.raft.removal import MEMBER_REMOVED
from ovenbird.model.cluster import Database, Host, Role
from ovenbird.model.reports.raft_status import parse_raft_status
from ovenbird.ovsdb import Client, Transaction

PORTS_PER_SWITCH = 1000
SETTLED_S = 600.0
GOAL_TIMES = 2.0
LOST = "c3"


async def fill(site: CentralHosts, ports: int) -> None:
    """Insert ports that Ovenbird does not manage into NB, one switch per transaction."""
    remotes = [f"unix:{site.layout(host).database_run(Database.NB)}.sock" for host in HOSTS]
    async with Client(Database.NB.value, remotes, probe_interval_ms=0) as nb:
        await nb.wait_connected(timeout_s=READY_S)
        for first in range(0, ports, PORTS_PER_SWITCH):
            txn = Transaction()
            names = [f"bench{number}" for number in range(first, min(ports, first + PORTS_PER_SWITCH))]
            new = [txn.insert("Logical_Switch_Port", {"name": name}) for name in names]
            txn.insert("Logical_Switch", {"name": f"bench{first}", "ports": frozenset(new)})
            await nb.transact(txn, timeout_s=READY_S)


def run_on_site(site: CentralHosts, *words: str) -> float:
    """Run a command on the site and return its duration in seconds."""
    began_s = time.monotonic()
    subprocess.run(site.enter(*words), check=True, timeout=SETTLED_S, stdout=subprocess.DEVNULL)
    return time.monotonic() - began_s


def join_manually(site: CentralHosts, directory: Path) -> float:
    """Add members as an administrator would, remove them again, and return the seconds that they took to join."""
    there, here = site.cluster.hosts[0], Host(name="by-hand", address="127.8.0.9", roles=frozenset({Role.CENTRAL}))
    controls = {database: str(directory / f"by-hand-{database.short}.ctl") for database in Database}
    began_s = time.monotonic()
    for database, control in controls.items():
        remotes = (site.cluster.raft_remote(host, database) for host in (here, there))
        run_on_site(site, "ovsdb-tool", "join-cluster", f"{control}.db", database.value, *remotes)
    with ExitStack() as servers:
        for control in controls.values():
            remote = f"--remote=punix:{control}.sock"
            server = subprocess.Popen(
                site.enter("ovsdb-server", f"--unixctl={control}", remote, "-voff", f"{control}.db")
            )
            servers.callback(server.wait, READY_S)
            servers.callback(subprocess.run, site.enter("ovs-appctl", "-t", control, "exit"), check=False)
        for database, control in controls.items():
            eventually_sync(lambda: is_serving(site, control, database), within_s=SETTLED_S)  # noqa: B023
        took_s = time.monotonic() - began_s
        for database, control in controls.items():
            leave = site.enter("ovs-appctl", "-t", control, "cluster/leave", database.value)
            eventually_sync(lambda: subprocess.run(leave, check=False).returncode == 0, within_s=READY_S, every_s=1)  # noqa: B023
        # A leaving member may never learn that it was removed (OVS 3.1.0), so check the other members' lists.
        asyncio.run(eventually(site.is_whole, within_s=SETTLED_S))
    return took_s


def is_serving(site: CentralHosts, control: str, database: Database) -> bool:
    """Return whether a server reports that it is serving, by the same check as for the hosts' own members."""
    asked = site.enter("ovs-appctl", "-T", "2", "-t", control, "cluster/status", database.value)
    return parse_raft_status(subprocess.run(asked, capture_output=True, text=True, check=False).stdout).is_serving


def destroy_host_disk(site: CentralHosts, host: str) -> None:
    """Kill all processes of a host and delete its database files."""
    os.kill(site.agent_pid(host), signal.SIGKILL)
    site.agents.pop(host).wait(READY_S)
    for path in site.pids(host):
        site.kill_daemon(host, path)
    for database in Database:
        site.layout(host).database_file(database).unlink()


def measure_replacement(site: CentralHosts) -> tuple[float, float]:
    """Destroy a host's disk and restart it; return the time to rejoin and the time to remove its old members."""
    destroy_host_disk(site, LOST)
    began_s, began_at = time.monotonic(), datetime.now(UTC)
    site.start(LOST)
    asyncio.run(eventually(site.is_whole, within_s=SETTLED_S))
    took_s = time.monotonic() - began_s
    removed = [event["at"] for host in HOSTS for event in site.events(host, MEMBER_REMOVED)]
    return took_s, (datetime.fromisoformat(max(removed)) - began_at).total_seconds()


def main() -> None:
    """Measure Ovenbird and the manual procedure once each."""
    exit_on_sigterm()
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--ports", type=int, default=60_000)
    ports = parser.parse_args().ports
    with tempfile.TemporaryDirectory(prefix="replaced-") as root:
        site = CentralHosts(Path(root), cluster_of(len(HOSTS)))
        nb = f"unix:{site.layout(HOSTS[0]).database_run(Database.NB)}.sock"
        try:
            start(site)
            asyncio.run(fill(site, ports))
            run_on_site(
                site, "ovn-nbctl", f"--db={nb}", "--no-leader-only", f"--timeout={SETTLED_S:.0f}", "--wait=sb", "sync"
            )
            changes, meanwhile = ApiWriter(site, HOSTS[0]), ApiWriter(site, HOSTS[0])
            with writing(meanwhile):
                by_hand_s = join_manually(site, Path(root))
            with writing(changes):
                ours_s, certain_s = measure_replacement(site)
            lost = eventually_sync(lambda: changes.lost() + 1, within_s=READY_S) - 1
        finally:
            site.power_cut()
    results = {
        "name": f"a member of {ports} ports replaced",
        "unit": "s",
        "ours": round(ours_s, 1),
        "certain": round(certain_s, 1),
        "peer": round(by_hand_s, 1),
        "ours_to_peer": round(ours_s / by_hand_s, 2),
        "rest_to_peer": round((ours_s - certain_s) / by_hand_s, 2),
        "pause": round(longest_gap_ms(changes.acknowledged_s) / 1000, 1),
        "pause_peer": round(longest_gap_ms(meanwhile.acknowledged_s) / 1000, 1),
        "lost": lost,
    }
    print_line(results, Goal("ours_to_peer", "<=", GOAL_TIMES), Goal("lost", "<=", 0))


if __name__ == "__main__":
    main()
