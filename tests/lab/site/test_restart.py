"""A compute host restarts while the central hosts are down, and borrows a gateway's copy of SB (ADR 0052)."""

from __future__ import annotations

import json

import pytest
from tests.lab.cluster.site import ADDRESS, DECLARED, OUTSIDE, Site, ping
from tests.lab.guest_events import shell
from tests.lab.listening import is_served, serving
from tests.lab.site.layout import LAYOUT, outage_below
from tests.waiting import eventually_sync

from ovenbird_lab.lab.faults import Kill, LinkDown, Partition, PowerOff, heal
from ovenbird_lab.lab.node import restart_agent

pytestmark = [pytest.mark.lab, pytest.mark.timeout(900), pytest.mark.topology(LAYOUT)]
FILTERED = f"""
{{kind: SecurityGroup, name: web, spec: {{in: [{{protocol: icmp}}, {{protocol: tcp, ports: [80]}}]}}}}
---
{{kind: Port, name: vm1, spec: {{network: blue, address: {ADDRESS["vm1"]}, security_groups: [web]}}}}
"""


def await_log(site: Site, host: str, text: str, action) -> None:
    log = site.lab.node(host).logs()["agent"]
    before = log.read_text().count(text)
    action()
    eventually_sync(lambda: log.read_text().count(text) > before, within_s=30)


def restart_switch(site: Site, text: str) -> None:
    """Restart ovs-vswitchd once ovn-controller has given up on SB. Until then, it would install its flows again."""
    eventually_sync(lambda: site.controller("n1", "connection-status") != "connected", within_s=20, every_s=0.5)
    await_log(site, "n1", text, Kill(lab=site.lab, node="n1", daemon="vswitchd").inject)


def await_traffic(site: Site) -> None:
    for target in (OUTSIDE, ADDRESS["vm2"], ADDRESS["vm3"]):
        eventually_sync(lambda target=target: ping(site.workload("vm1"), target), within_s=30)


def attach(site: Site, port: str, host: str) -> None:
    site.api.delete(f"/v1/attachments/{port}")
    site.api.post("/v1/attachments", {"port": port, "node": host, "spec": {"type": "namespace", "address": "dhcp"}})
    eventually_sync(lambda: site.bound_to(port) == host, within_s=30)


def test_switch_restarts_without_the_management_network_and_returns_to_sb(breakable: Site) -> None:
    site, limit_ms = breakable, breakable.outage_limit_ms()
    for name in site.lab.nodes:
        LinkDown(lab=site.lab, node=name, interface="eth0").inject()
    restart_switch(site, "southbound.copy_borrowed")
    await_traffic(site)
    with outage_below(site, limit_ms):
        await_log(site, "n1", "switch.ready", lambda: restart_agent(site.lab.node("n1")))
        await_log(site, "n1", "southbound.copy_left", lambda: heal(site.lab))
        site.settled()
    assert not list(site.lab.node("n1").path("/run/ovn").glob("ovnsb_copy.db"))


def test_rebooted_host_gets_the_rules_and_moves_that_it_has_missed(breakable: Site) -> None:
    site, node = breakable, breakable.lab.node("n1")
    site.lab.power_off("n1")
    try:
        site.apply(FILTERED)
        attach(site, "vm4", "n2")
        PowerOff(lab=site.lab, node="c1").inject()
        site.lab.power_on("n1")
        eventually_sync(node.path("/run/netns/vm1").exists, within_s=40)
        await_traffic(site)
        with serving(site.workload("vm1"), "::", 80), serving(site.workload("vm1"), "::", 22):
            assert [is_served(site.workload("vm3"), ADDRESS["vm1"], port) for port in (80, 22)] == [True, False]
        assert not node.path("/run/netns/vm4").exists()
        # A hypervisor starts its old guest, whose port has moved.
        shell(node, "ip link add old up type veth peer name old2")
        shell(node, "ovs-vsctl add-port br-int old -- set Interface old external_ids:iface-id=vm4")
        eventually_sync(lambda: "Not claiming lport vm4" in node.logs()["ovn-controller"].read_text(), within_s=20)
        assert (
            "ovn-installed"
            not in site.vswitch("n1", "Interface", "external_ids", where=["name=old"])[0]["external_ids"]
        )
    finally:
        site.lab.power_on("n1")
        shell(node, "ovs-vsctl --if-exists del-port old")
        heal(site.lab)
        eventually_sync(lambda: site.cli("apply", "--force", "-f", "-", given=DECLARED).status == 0, within_s=60)
        attach(site, "vm4", "n1")


def test_no_copy_is_used_that_may_be_outdated(breakable: Site) -> None:
    site = breakable
    await_log(site, "g1", "southbound.copy_taken", Partition(lab=site.lab, nodes=("g1",), plane="control").inject)
    network = {"kind": "Network", "name": "later", "spec": {"cidr": "192.168.9.0/24"}}
    applied = lambda: shell(site.lab.node("n1"), "ovs-vsctl get Bridge br-int external_ids:ovn-nb-cfg")  # noqa: E731
    before = applied()
    site.apply(json.dumps(network))
    eventually_sync(lambda: applied() != before, within_s=20)
    Partition(lab=site.lab, nodes=("n1",), plane="control").inject()
    restart_switch(site, "g2 reaches SB")
    await_log(site, "n1", "older than what this host had applied", PowerOff(lab=site.lab, node="g2").inject)
    assert not ping(site.workload("vm1"), ADDRESS["vm3"])
