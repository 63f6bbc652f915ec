"""All central hosts lose their data. Workloads keep running before and after a backup is restored."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.lab.cluster.site import Site, ping
from tests.lab.conftest import unique_name
from tests.waiting import eventually_sync

from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird_lab.drill.run.fault import make_fault
from ovenbird_lab.lab.faults import heal
from ovenbird_lab.lab.lab import Lab, remove
from ovenbird_lab.lab.readiness import wait_ready
from ovenbird_lab.lab.spec import sized

DECLARED = """
kind: Network
name: blue
spec: {cidr: 192.168.1.0/24}
---
kind: Port
name: vm1
spec: {network: blue, address: 192.168.1.11}
---
kind: Port
name: vm2
spec: {network: blue, address: 192.168.1.12}
"""
PORT_HOSTS = {"vm1": "n1", "vm2": "n2"}


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    name = unique_name()
    try:
        made = Site(Lab.create(sized(name, central=1, gateways=0, computes=2), root=tmp_path))
        wait_ready(made.lab, timeout_s=60, progress=lambda _line: None)
        made.apply(DECLARED)
        for port, node in PORT_HOSTS.items():
            made.api.post("/v1/attachments", {"port": port, "node": node, "spec": {"type": "namespace"}})
        yield made
    finally:
        remove(name, root=tmp_path)


def has_new_southbound(site: Site) -> bool:
    """Whether ovn-northd has started to populate the new SB, after which ovn-controller may use it."""
    try:
        return bool(site.sb("SB_Global", "nb_cfg"))
    except OvenbirdError:
        return False


def test_workloads_reach_each_other_before_and_after_the_backup_is_restored(site: Site) -> None:
    first = site.lab.node("n1").workload("vm1")
    eventually_sync(lambda: ping(first, "192.168.1.12"), within_s=30)
    make_fault(site.lab, "backup", ["c1"]).inject()
    make_fault(site.lab, "disk-replaced", ["c1"]).inject()
    heal(site.lab)
    site.lab.node("c1").path(str(Layout().bootstrap_flag)).touch()
    eventually_sync(lambda: has_new_southbound(site), within_s=60)
    sent = first.run(["ping", "-q", "-c", "40", "-i", "0.2", "-W", "1", "192.168.1.12"]).stdout
    counts = re.search(r"(\d+) packets transmitted, (\d+) received", sent)
    assert counts is not None
    assert int(counts[2]) >= 39, sent

    make_fault(site.lab, "restore", ["c1"]).inject()
    eventually_sync(lambda: site.status()["verdict"] == "healthy", within_s=60)
    assert {row["name"] for row in site.sb("Chassis", "name")} == set(PORT_HOSTS.values())
    assert {port: site.bound_to(port) for port in PORT_HOSTS} == PORT_HOSTS
    eventually_sync(lambda: ping(first, "192.168.1.12"), within_s=30)
