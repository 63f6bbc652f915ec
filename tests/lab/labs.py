"""The lab fixtures. A test names its lab with the mark `topology`.

Modules that name the same `Topology` share one lab, which is reset between them. A process has one such lab
at a time, because even an idle lab takes a part of a core.
"""

import itertools
import os
import shutil
import subprocess
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest
from tests.waiting import eventually_sync

from ovenbird.client.client import Client
from ovenbird.model.cluster import Timers
from ovenbird.model.errors import OvenbirdError
from ovenbird_lab.lab.faults import CpuQuota, DiskFull, DiskStall, Fault, heal
from ovenbird_lab.lab.lab import Lab, remove
from ovenbird_lab.lab.readiness import wait_ready
from ovenbird_lab.lab.spec import from_yaml, sized
from ovenbird_lab.lab.state import ROOT
from ovenbird_lab.lab.throttling import cpu_tree
from ovenbird_lab.lab.topology import LabSpec

IN_GUEST = bool(os.environ.get("OVENBIRD_GUEST"))
"""Whether this is the User-Mode Linux guest of tests/kernel, in which a whole lab shares one slow CPU."""
READY_S = 180.0
_numbers = itertools.count(1)


@dataclass(frozen=True, eq=False)
class Topology:
    """A kind of lab. Compared by identity, so a module that defines its own never shares the lab."""

    spec: LabSpec
    agents: bool = True
    """Whether the nodes form a cluster. Otherwise they are bare hosts."""
    prepare: Callable[[Lab], None] | None = None
    """Declares what all modules with this topology share."""

    @classmethod
    def sized(cls, *, agents: bool = True, **size: Any) -> Topology:
        """Return the topology of `ovenbird lab up` with these options."""
        return cls(sized("unnamed", **size), agents)

    @classmethod
    def of(cls, lab_file: str, **options: Any) -> Topology:
        """Return the topology of a lab file."""
        return cls(from_yaml(lab_file, name="unnamed"), **options)


BARE = Topology.sized(central=1, gateways=1, computes=1, agents=False)
CENTRALS_ONLY = Topology.sized(central=3, gateways=0, computes=0)
DEFAULT = Topology.sized()
GATEWAY_PAIR = Topology.of("""
gateways: {hold_down_s: 3}
outside: [{address: 172.16.0.254/24}, {address: "2001:db8::fe/64"}]
nodes:
  - {name: c1, roles: [central]}
  - {name: g1, roles: [gateway]}
  - {name: g2, roles: [gateway]}
  - {name: n1, roles: [compute]}
  - {name: n2, roles: [compute]}
""")


def unique_name() -> str:
    return f"test-{os.getpid()}-{next(_numbers)}"


def topology_of(item: pytest.Item) -> Topology | None:
    """Return the topology of a test that uses a shared lab."""
    mark = item.get_closest_marker("topology")
    return mark.args[0] if mark and "shared_lab" in item.fixturenames else None


def await_healthy(lab: Lab) -> None:
    wait_ready(lab, timeout_s=READY_S, progress=lambda _line: None)


def machine() -> dict[str, list[str]]:
    """Return the host's links, named namespaces and mounts, except those of tests on machines (tests/hosts)."""
    links = subprocess.run(["ip", "-o", "link"], capture_output=True, text=True, check=True, timeout=10).stdout
    spaces = subprocess.run(["ip", "netns", "list"], capture_output=True, text=True, check=True, timeout=10).stdout
    mounts = Path("/proc/self/mounts").read_text().splitlines()
    return {
        "links": sorted(line.split()[1] for line in links.splitlines()),
        "netns": sorted(line for line in spaces.splitlines() if not line.startswith("ovenbird-test-")),
        "mounts": sorted(line for line in mounts if " /run/netns" not in line and not line.startswith("disk ")),
    }


class Labs:
    """The lab that is currently running."""

    def __init__(self) -> None:
        self.wanted: Topology | None = None
        """The topology of the current test."""
        self._name = ""
        self._lab: Lab | None = None
        self._machine: dict[str, list[str]] = {}
        self._declared: dict[tuple[str, str], Any] = {}
        self._attached: set[str] = set()

    def get(self) -> Lab:
        """Return the lab of the current test, with only what its topology declares."""
        assert self.wanted is not None, "the test has no mark `topology`"
        if self._lab is None or not self._reset(self._lab, self.wanted):
            self.remove()
            self._lab = self._create(self.wanted)
        return self._lab

    def save_logs(self, folder: Path) -> bool:
        """Copy the logs of all nodes, which are removed with the lab. Return False if there is no lab."""
        nodes = sorted((ROOT / self._name).glob("nodes/*/var/log")) if self._name else []
        for logs in nodes:
            for log in logs.glob("*/*.log"):
                (folder / logs.parts[-3]).mkdir(parents=True, exist_ok=True)
                shutil.copy(log, folder / logs.parts[-3])
        return bool(nodes)

    def remove(self) -> None:
        """Remove the lab, and check that nothing of it is left."""
        (name, self._name), (lab, self._lab) = (self._name, ""), (self._lab, None)
        nodes = (*lab.nodes.values(), lab.outside, lab.fabric) if lab else ()
        processes = [process for node in nodes if node.is_up for process in node.processes()]
        if name:
            remove(name)
        if lab:
            eventually_sync(lambda: not [process for process in processes if process.is_alive], within_s=5)
            assert not lab.file.directory.exists()
            assert machine() == self._machine

    def _create(self, topology: Topology) -> Lab:
        self._name, self._machine = unique_name(), machine()
        spec = replace(topology.spec, timers=Timers.CONSERVATIVE) if IN_GUEST else topology.spec
        lab = Lab.create(replace(spec, name=self._name), agents=topology.agents)
        if topology.agents:
            await_healthy(lab)
            if topology.prepare:
                topology.prepare(lab)
            self._declared, self._attached = _declared(lab), _attached(lab)
        return lab

    def _reset(self, lab: Lab, topology: Topology) -> bool:
        """Delete what the last module has added. Return False if it has also changed what was there."""
        heal(lab)
        lab.up()
        if not topology.agents:
            return True
        for port in _attached(lab) - self._attached:
            _api(lab).delete(f"/v1/attachments/{port}")
        if added := _declared(lab).keys() - self._declared.keys():
            objects = [{"kind": kind, "name": name} for kind, name in added]
            try:
                _patiently(lambda: _api(lab).post("/v1/delete", {"objects": objects}))
            except AssertionError:  # a fixture has failed halfway, and a changed object refers to them
                return False
        if (_declared(lab), _attached(lab)) != (self._declared, self._attached):
            return False
        await_healthy(lab)
        return True


def _api(lab: Lab) -> Client:
    return Client(lab.central_sockets())


def _patiently(request: Callable[[], Any]) -> Any:
    """Repeat a request while agents start, or while detached workloads still count as running."""

    def once() -> Any:
        try:
            return request()
        except OvenbirdError as error:
            raise AssertionError(error.to_json()) from None

    return eventually_sync(once, within_s=20, every_s=0.2)


def _declared(lab: Lab) -> dict[tuple[str, str], Any]:
    return {
        (one["kind"], one["name"]): one["spec"] for one in _patiently(lambda: _api(lab).get("/v1/objects"))["objects"]
    }


def _attached(lab: Lab) -> set[str]:
    return {one["port"] for one in _patiently(lambda: _api(lab).get("/v1/attachments"))["attachments"]}


LABS = Labs()


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]):
    """Run the modules of one topology in a row, so that they share its lab. This also applies to a random order."""
    yield
    groups: dict[object, list[pytest.Item]] = {}
    for item in items:
        groups.setdefault(topology_of(item) or item.path, []).append(item)
    items[:] = [item for group in groups.values() for item in group]


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    LABS.wanted = topology_of(item)


def pytest_unconfigure() -> None:
    """An interrupted test has no teardown. Unlike `pytest_sessionfinish`, this also runs if a fixture's end fails."""
    LABS.remove()


@pytest.fixture(scope="module")
def shared_lab() -> Lab:
    """The lab of the test's topology, for fixtures that prepare it for a whole module."""
    return LABS.get()


@pytest.fixture
def lab(shared_lab: Lab, request: pytest.FixtureRequest) -> Iterator[Lab]:
    """The lab of the test's topology. It is healed afterwards, unless the test is marked `destructive`."""
    yield shared_lab
    if not request.node.get_closest_marker("destructive"):
        heal(shared_lab)
        shared_lab.up()


def or_skip(fault: Fault) -> Fault:
    """Return a fault, or skip the test if this system lacks what it needs. Any other obstacle fails the injection."""
    if isinstance(fault, DiskFull | DiskStall):
        skip_without_loop_devices()
    if isinstance(fault, CpuQuota) and cpu_tree() is None:
        pytest.skip("CPU quotas need a writable cgroup, which a container lacks")
    return fault


def skip_without_loop_devices() -> None:
    if not Path("/dev/loop-control").exists():
        pytest.skip("the volumes of central nodes need loop devices, which a container lacks")
