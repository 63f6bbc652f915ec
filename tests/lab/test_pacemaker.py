"""Active-backup databases under Pacemaker: no fault of the active host may let two hosts accept writes.

Skipped if Pacemaker is not installed. `OVENBIRD_FAILOVERS=20` sets the number of failovers.
"""

from __future__ import annotations

import os
import shutil
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

import pytest
from tests.hosts.write_monitor import monitor_writes
from tests.lab.conftest import unique_name
from tests.waiting import eventually_sync

from ovenbird_lab.lab.faults import Fault, Kill, MoveLeader, Partition, PowerOff, StandStill
from ovenbird_lab.lab.lab import Lab, remove
from ovenbird_lab.lab.node import Node
from ovenbird_lab.lab.readiness import get_status, wait_ready
from ovenbird_lab.lab.spec import from_yaml

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(3600),
    pytest.mark.skipif(shutil.which("pacemakerd") is None, reason="Pacemaker is not installed"),
]

FAILOVERS = int(os.environ.get("OVENBIRD_FAILOVERS", "5"))
LAB_FILE = """
databases: active-backup
nodes:
  - {name: c1, roles: [central]}
  - {name: c2, roles: [central]}
  - {name: c3, roles: [central, gateway]}
"""


@dataclass(frozen=True)
class Host:
    """Adapts a lab node to the machine interface that `watched` expects."""

    node: Node

    @property
    def name(self) -> str:
        return self.node.name

    @property
    def address(self) -> str:
        assert self.node.spec is not None
        return self.node.spec.address

    def path(self, path: str) -> Path:
        init = self.node.init
        return Path(f"/proc/{init.pid if init else 'none'}/root{path}")

    def local_addresses(self) -> set[str]:
        table = self.path("").parent / "net" / "fib_trie"
        lines = table.read_text("ascii").splitlines() if table.exists() else []
        return {above.split()[-1] for above, line in pairwise(lines) if "host LOCAL" in line}


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    name = unique_name()
    try:
        made = Lab.create(from_yaml(LAB_FILE, name=name))
        wait_ready(made, timeout_s=180, progress=lambda _line: None)
        yield made
    finally:
        remove(name)


EVENTS: dict[str, tuple[Callable[[Lab, str], Fault], float]] = {
    "moved": (lambda lab, node: MoveLeader(lab=lab, node=node, limit_s=60), 5),
    "frozen": (lambda lab, node: StandStill(lab=lab, node=node, limit_s=60), 10),
    "off": (lambda lab, node: PowerOff(lab=lab, node=node, limit_s=60), 15),
    "partitioned": (lambda lab, node: Partition(lab=lab, nodes=(node,), limit_s=60), 20),
    "without Corosync": (lambda lab, node: Kill(lab=lab, node=node, daemon="corosync"), 10),
}
"""The faults to inject into the active host, and their durations."""


def test_no_split_brain_and_the_vip_follows_the_active_databases(lab: Lab) -> None:
    hosts = [Host(node) for node in lab.nodes.values()]
    for number in range(FAILOVERS):
        event = list(EVENTS)[number % len(EVENTS)]
        before = eventually_sync(lambda: active(lab), within_s=60, every_s=1)
        make, hold_s = EVENTS[event]
        with monitor_writes(hosts, lab.spec.address) as seen:
            eventually_sync(lambda: seen.taken, within_s=20)
            fault = make(lab, before)
            fault.inject()
            began_s = time.monotonic()
            eventually_sync(lambda: time.monotonic() - began_s > hold_s, within_s=hold_s)  # noqa: B023
            fault.heal()
            after = eventually_sync(lambda: active(lab), within_s=60, every_s=1)
            eventually_sync(lambda: seen.write_periods()[-1][0] == after, within_s=20)  # noqa: B023
        print(f"{before} {event}: {after} is active, write outage {seen.longest_wait_s():.1f} s")  # noqa: T201
        assert not seen.overlaps(), (event, seen.overlaps())
        assert not seen.vip_without_databases, (event, seen.vip_without_databases)


def active(lab: Lab) -> str:
    """Return the active database host, or "" until the cluster is healthy."""
    status = next(filter(None, map(get_status, lab.central_sockets())), None)
    if status is None or status["verdict"] != "healthy":
        return ""
    return str(status["databases"]["nb"]["leader"] or "")
