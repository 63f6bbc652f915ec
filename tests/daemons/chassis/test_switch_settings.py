"""Ownership of settings in the Open vSwitch database. Rows can select the kernel datapath without its module."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.daemons.site import CentralHosts
from tests.waiting import eventually, eventually_sync

from ovenbird.host.switch.database import DATABASE, TABLES, tunnel_interfaces, workload_interfaces
from ovenbird.host.switch.uplinks import bridge_port, in_other_bridges
from ovenbird.model.cluster import Cluster, Host, Role
from ovenbird.ovsdb import Client, Replica

NAME = "c1"
READY_S = 40

pytestmark = pytest.mark.daemons


class Switch:
    """One host with all its daemons, on which an operator runs ovs-vsctl."""

    def __init__(self, site: CentralHosts) -> None:
        self.site = site

    def vsctl(self, *words: str) -> str:
        socket = self.site.layout(NAME).ovs_socket
        command = ["ovs-vsctl", f"--db={socket}", "--no-wait", "--timeout=10", *words]
        done = subprocess.run(command, capture_output=True, text=True, timeout=15, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip().replace('"', "")

    def repairs(self) -> list[list[str]]:
        """Return the steps of each transaction in which the agent corrected the settings."""
        return [event["steps"] for event in self.site.events(NAME, "switch.set")]


@pytest.fixture(scope="module")
def switch(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Switch]:
    roles = frozenset({Role.CENTRAL, Role.COMPUTE})
    cluster = Cluster(name="site", hosts=(Host(name=NAME, address="127.8.0.1", roles=roles),), datapath="system")
    site = CentralHosts(Path(tmp_path_factory.mktemp("s")), cluster)
    try:
        site.start()
        eventually_sync((site.layout(NAME).ovn_run / "ovn-controller.pid").exists, within_s=READY_S)
        yield Switch(site)
    finally:
        site.power_cut()


def test_the_agent_and_ovn_controller_agree_on_the_datapath(switch: Switch) -> None:
    switch.vsctl("set", "Bridge", "br-int", 'datapath_type=""')
    eventually_sync(lambda: switch.vsctl("get", "Bridge", "br-int", "datapath_type") == "system", within_s=10)
    before = len(switch.repairs())
    switch.vsctl("remove", "Open_vSwitch", ".", "external_ids", "ovn-encap-ip")
    eventually_sync(lambda: len(switch.repairs()) > before, within_s=10)
    assert switch.repairs()[before] == ["SetKeys"], "nothing else needs correcting"
    assert switch.vsctl("get", "Bridge", "br-int", "datapath_type") == "system"


def test_the_agent_adds_its_openflow_version_to_those_of_a_bridge(switch: Switch) -> None:
    switch.vsctl("set", "Bridge", "br-int", "protocols=OpenFlow15")
    allowed = ("get", "Bridge", "br-int", "protocols")
    eventually_sync(lambda: switch.vsctl(*allowed) == "[OpenFlow10, OpenFlow15]", within_s=10)


def test_operator_settings_are_kept_when_the_agent_corrects_its_own(switch: Switch) -> None:
    theirs = (
        ("Open_vSwitch", ".", "external_ids", "rack"),
        ("Open_vSwitch", ".", "other_config", "max-idle"),
        ("Bridge", "br-int", "external_ids", "owner"),
        ("Bridge", "br-int", "other_config", "mac-table-size"),
        ("Port", "br-int", "other_config", "priority-tags"),
        ("Interface", "br-int", "external_ids", "note"),
    )
    for table, row, column, key in theirs:
        switch.vsctl("set", table, row, f"{column}:{key}=7")
    switch.vsctl("set", "Bridge", "br-int", "fail_mode=standalone")
    switch.vsctl("set", "Open_vSwitch", ".", "external_ids:ovn-encap-ip=192.0.2.1")
    eventually_sync(lambda: switch.vsctl("get", "Bridge", "br-int", "fail_mode") == "secure", within_s=10)
    ip = ("get", "Open_vSwitch", ".", "external_ids:ovn-encap-ip")
    eventually_sync(lambda: switch.vsctl(*ip) == "127.8.0.1", within_s=10)
    for table, row, column, key in theirs:
        assert switch.vsctl("get", table, row, f"{column}:{key}") == "7", (table, column)


async def test_cached_views_of_the_switch_follow_its_changes(switch: Switch) -> None:
    host = Host(name=NAME, address="127.8.0.1", roles=frozenset({Role.COMPUTE}))
    async with Client(DATABASE, [switch.site.layout(NAME).ovs_socket]) as client, Replica(client, TABLES) as replica:
        await replica.ready(timeout_s=10)

        def views():
            peers = [peer for peer, _ in tunnel_interfaces(replica)]
            uplink = bridge_port(replica, host, "ext", "eth1").evidence
            return dict(workload_interfaces(replica)), peers, "tap0" in in_other_bridges(replica), uplink

        empty = ({}, [], False, "br-ext does not exist")
        assert views() == empty
        switch.vsctl("add-br", "other", "--", "add-br", "br-ext")
        switch.vsctl("add-port", "other", "tap0", "--", "set", "Interface", "tap0", "external_ids:iface-id=vm1")
        switch.vsctl(
            "add-port", "other", "tun0", "--", "set", "Port", "tun0", "external_ids:ovn-chassis-id=h2@10.0.0.2"
        )
        await eventually(lambda: views() == ({"vm1": "tap0"}, ["h2"], True, "br-ext has no port eth1"), within_s=10)
        switch.vsctl("del-br", "other", "--", "del-br", "br-ext")
        await eventually(lambda: views() == empty, within_s=10)
