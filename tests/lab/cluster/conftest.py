"""One full cluster for all tests in this folder. It is created once, and repaired after each test that breaks it."""

from __future__ import annotations

import os
from collections.abc import Iterator

import pytest
from tests.lab.cluster.site import DECLARED, HOME, LAB_FILE, Site
from tests.lab.test_lab_lifecycle import machine
from tests.waiting import eventually_sync

from ovenbird_lab.lab.faults import heal
from ovenbird_lab.lab.lab import Lab, remove
from ovenbird_lab.lab.readiness import wait_ready
from ovenbird_lab.lab.spec import from_yaml


def bring_up(name: str) -> Site:
    """Create the cluster, declare its networks and attach the workloads."""
    site = Site(Lab.create(from_yaml(LAB_FILE, name=name)))
    wait_ready(site.lab, timeout_s=60, progress=lambda _line: None)
    site.apply(DECLARED)
    for port, node in HOME.items():
        site.api.post("/v1/attachments", {"port": port, "node": node, "spec": {"type": "namespace", "address": "dhcp"}})
    site.settled()
    return site


@pytest.fixture(scope="package")
def whole() -> Iterator[Site]:
    """The cluster with its networks and workloads. Teardown checks that nothing of it is left."""
    name = f"cluster-{os.getpid()}"
    before = machine()
    try:
        site = bring_up(name)
        yield site
        processes = [
            process
            for node in (*site.lab.nodes.values(), site.lab.outside, site.lab.fabric)
            for process in node.processes()
        ]
    finally:
        remove(name)
    assert len(processes) > len(site.lab.nodes) * 3
    eventually_sync(lambda: not [process for process in processes if process.is_alive], within_s=5)
    assert not site.lab.file.directory.exists()
    assert machine() == before


@pytest.fixture
def site(whole: Site) -> Site:
    """The cluster, for a test that injects no faults."""
    return whole


@pytest.fixture
def breakable(whole: Site) -> Iterator[Site]:
    """The cluster, for a test that injects faults. They are healed, and the cluster is healthy before the next test.

    If it does not recover, only this test fails, and the next one gets a new cluster.
    """
    yield whole
    try:
        heal(whole.lab)
        whole.lab.up()
        whole.reset_hold_downs()
        whole.settled(within_s=60)
        eventually_sync(whole.is_on_preferred, within_s=60)
        # Until a failback is complete, the central hosts can disagree about the active gateway.
        eventually_sync(lambda: not whole.is_moving(), within_s=20, every_s=0.2)
    except Exception:
        name = whole.lab.name
        remove(name)
        whole.begin_with(bring_up(name).lab)
        raise
