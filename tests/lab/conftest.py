"""Helpers for the tests of labs themselves. The shared labs are in tests/lab/labs.py."""

import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.waiting import eventually_sync

from ovenbird_lab.lab.lab import remove
from ovenbird_lab.lab.node import Node
from ovenbird_lab.lab.process import Process
from ovenbird_lab.lab.spec import sized
from ovenbird_lab.lab.topology import LabSpec


def small(name: str) -> LabSpec:
    """Return a spec with one node of each role: c1, g1 and n1."""
    return sized(name, central=1, gateways=1, computes=1)


def hold_pid_file(node: Node, name: str) -> Process:
    """Start a daemon in the node that holds a lock on its pid file, as the Open vSwitch daemons do."""
    script = (
        f"import fcntl,os,time; f=open('/run/ovn/{name}.pid','w'); fcntl.lockf(f,fcntl.LOCK_EX);"
        "f.write(str(os.getpid())); f.flush(); time.sleep(600)"
    )
    shell = f"mkdir -p /run/ovn; setsid python3 -c {shlex.quote(script)} < /dev/null > /dev/null 2>&1 &"
    node.run(["sh", "-c", shell], timeout_s=10).checked()
    found = eventually_sync(lambda: node.pids().get(name), within_s=10)
    assert isinstance(found, Process)
    return found


@pytest.fixture
def root(tmp_path: Path) -> Iterator[Path]:
    """A directory for the tests of creating and removing labs. Its labs are always removed afterwards."""
    place = tmp_path / "labs"
    yield place
    for path in sorted(place.glob("*")):
        remove(path.name, root=place)
