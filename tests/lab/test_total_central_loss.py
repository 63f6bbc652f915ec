"""All central hosts lose their data. Workloads keep running before and after a backup is restored."""

from __future__ import annotations

import re

import pytest
from tests.interfaces.command import PROGRAM
from tests.lab.cluster.site import Site, ping
from tests.lab.labs import Topology
from tests.waiting import eventually_sync

from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird_lab.drill.run.fault import make_fault
from ovenbird_lab.lab.faults import heal
from ovenbird_lab.lab.faults.restored import BACKUP_FILE, Restore
from ovenbird_lab.lab.lab import Lab

pytestmark = [pytest.mark.lab, pytest.mark.destructive]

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
def site(lab: Lab) -> Site:
    made = Site(lab)
    # A new ovn-northd would allocate the keys that the deleted network had.
    made.apply("{kind: Network, name: gone, spec: {cidr: 192.168.9.0/24}}")
    eventually_sync(lambda: made.sb("Datapath_Binding", "tunnel_key"), within_s=30)
    made.apply(DECLARED)
    eventually_sync(lambda: len(made.sb("Datapath_Binding", "tunnel_key")) == 2, within_s=30)
    made.delete(("Network", "gone"))
    for port, node in PORT_HOSTS.items():
        made.api.post("/v1/attachments", {"port": port, "node": node, "spec": {"type": "namespace"}})
    eventually_sync(lambda: ping(made.lab.node("n1").workload("vm1"), "192.168.1.12"), within_s=30)
    eventually_sync(lambda: len(made.sb("Datapath_Binding", "tunnel_key")) == 1, within_s=30)
    return made


def tunnel_keys(site: Site) -> tuple[list, dict]:
    ports = site.sb("Port_Binding", "logical_port", "tunnel_key")
    datapaths = site.sb("Datapath_Binding", "tunnel_key")
    return [row["tunnel_key"] for row in datapaths], {row["logical_port"]: row["tunnel_key"] for row in ports}


def lose_central_host(site: Site) -> None:
    make_fault(site.lab, "backup", ["c1"]).inject()
    make_fault(site.lab, "disk-replaced", ["c1"]).inject()
    heal(site.lab)


def assert_traffic_flows(site: Site, count: int) -> None:
    command = ["ping", "-q", "-c", str(count), "-i", "0.2", "-W", "1", "192.168.1.12"]
    sent = site.lab.node("n1").workload("vm1").run(command).stdout
    counts = re.search(r"(\d+) packets transmitted, (\d+) received", sent)
    assert counts is not None
    assert int(counts[2]) >= count - 1, sent


def assert_restored(site: Site) -> None:
    eventually_sync(lambda: site.status()["verdict"] == "healthy", within_s=60)
    assert {row["name"] for row in site.sb("Chassis", "name")} == set(PORT_HOSTS.values())
    assert {port: site.bound_to(port) for port in PORT_HOSTS} == PORT_HOSTS
    assert_traffic_flows(site, 5)


def has_new_southbound(site: Site) -> bool:
    """Whether ovn-northd has started to populate the new SB, after which ovn-controller may use it."""
    try:
        return bool(site.sb("SB_Global", "nb_cfg"))
    except OvenbirdError:
        return False


@pytest.mark.topology(Topology.sized(central=1, gateways=0, computes=2))
def test_host_in_the_new_cluster_reaches_a_host_that_has_not_moved_yet(site: Site) -> None:
    keys, central = tunnel_keys(site), site.lab.node("c1")
    lose_central_host(site)
    restore = Restore(lab=site.lab, node="c1")
    restore.create_cluster()
    assert central.run([*PROGRAM, "backup", "restore", BACKUP_FILE, "--hosts"]).status == 3  # it has networks now
    restore.move("n1")
    eventually_sync(lambda: any(row["name"] == "n1" for row in site.sb("Chassis_Private", "name")), within_s=30)
    assert_traffic_flows(site, 15)
    assert tunnel_keys(site) == keys
    restore.move("n2")
    assert_restored(site)
    attached = site.api.get("/v1/attachments")["attachments"]
    assert {each["port"]: each["node"] for each in attached} == PORT_HOSTS


@pytest.mark.topology(Topology.sized(central=1, gateways=0, computes=2, cluster_file=True))
def test_workloads_reach_each_other_before_and_after_the_backup_is_restored(site: Site) -> None:
    keys = tunnel_keys(site)
    lose_central_host(site)
    site.lab.node("c1").path(str(Layout().bootstrap_flag)).touch()
    eventually_sync(lambda: has_new_southbound(site), within_s=60)
    assert_traffic_flows(site, 40)
    make_fault(site.lab, "restore", ["c1"]).inject()
    assert_restored(site)
    assert tunnel_keys(site) == keys
