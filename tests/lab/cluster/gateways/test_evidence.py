"""The status must not stay healthy during faults that no check measures or reports as bad."""

import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from tests.lab.cluster.gateways.evidence_support import expect, reported
from tests.lab.cluster.gateways.failover_support import PORTS
from tests.lab.cluster.site import COMPUTES, DISTRIBUTED, FLOATING, FULL, GATEWAYS, OUTSIDE, RunningCluster, ping
from tests.waiting import eventually_sync

from ovenbird_lab.lab.faults import LinkDown, NextHopCut, Stop
from ovenbird_lab.lab.node import Node, restart_agent, start_agent

pytestmark = [pytest.mark.lab, pytest.mark.topology(FULL)]

UNCABLED = """
{kind: ExternalNetwork, name: uncabled, spec: {physnet: ext, vlan: 77, cidr: 172.18.0.0/24, gateway: 172.18.0.254}}
---
{kind: Router, name: stranded, spec: {external: {network: uncabled, address: 172.18.0.2}}}
"""


@contextmanager
def agent_stopped(node: Node) -> Iterator[None]:
    agent = node.pids()["agent"]
    agent.signal(signal.SIGTERM)
    assert agent.wait_gone(timeout_s=10)
    try:
        yield
    finally:
        start_agent(node)


def rename(node: Node, old: str, new: str) -> None:
    node.run(["ip", "-batch", "-"], stdin=f"link set {old} down\nlink set {old} name {new}\n").checked(subject=old)


def test_gateway_that_starts_without_its_uplink_loses_its_routers_until_it_returns(breakable: RunningCluster) -> None:
    site = breakable
    active, standby = site.active("r1"), site.standby("r1")
    node = site.lab.node(active)
    with agent_stopped(node):
        rename(node, "eth1", "renamed")
    try:
        eventually_sync(lambda: site.bound_to(PORTS["r1"]) == standby, within_s=10)
        eventually_sync(lambda: ping(site.outside, FLOATING), within_s=5)
        expect(site, "gateway.bad", active, "eth1 does not exist")
        assert "tasks" not in site.facts(active), "the rest of the host works"
        (shown,) = [one for one in site.api.get("/v1/gateways")["gateways"] if one["name"] == active]
        assert shown["good"] is False
    finally:
        rename(node, "renamed", "eth1")
    eventually_sync(lambda: site.bound_to(PORTS["r1"]) == active, within_s=40)
    eventually_sync(lambda: ping(site.outside, FLOATING), within_s=5)


def test_gateway_that_never_reached_a_next_hop_that_others_reach_loses_its_routers(breakable: RunningCluster) -> None:
    """Like an uplink that is cabled to the wrong switch: it has a carrier, but no probe is ever answered."""
    site = breakable
    active, standby = site.active("r1"), site.standby("r1")
    with agent_stopped(site.lab.node(active)):
        NextHopCut(lab=site.lab, node=active).inject()
    eventually_sync(lambda: site.bound_to(PORTS["r1"]) == standby, within_s=15)
    eventually_sync(lambda: ping(site.workload("vm1"), OUTSIDE), within_s=5)
    expect(site, "gateway.bad", active, f"{OUTSIDE} has never answered ARP, but answers {standby}")


def test_compute_host_with_a_dead_or_disconnected_uplink_is_reported(breakable: RunningCluster) -> None:
    site = breakable
    for host in COMPUTES:
        NextHopCut(lab=site.lab, node=host).inject()
    assert not ping(site.outside, DISTRIBUTED)
    expect(site, "host.no_upstream", "n2", "FloatingIP/on-host")
    eventually_sync(lambda: site.facts("n1")["upstream"]["next hop of public"]["state"] != "ok", within_s=15)
    assert not reported(site, "host.no_upstream", "n1"), "its workloads leave through the gateways"
    LinkDown(lab=site.lab, node="n1", interface="eth1").inject()
    expect(site, "host.uplink", "n1", "eth1 has no carrier")


def test_missing_evidence_and_failed_tasks_are_reported_and_move_nothing(breakable: RunningCluster) -> None:
    """Four independent faults at once, because each takes the grace period to show."""
    site = breakable
    broken, program = site.lab.node("g3"), "/usr/sbin/ethtool"
    site.apply(UNCABLED)
    broken.run(["mount", "--bind", "/bin/false", program]).checked()
    try:
        restart_agent(broken)
        Stop(lab=site.lab, node="n1", daemon="ovn-controller").inject()
        Stop(lab=site.lab, node="n2", daemon="ovn-controller").inject()  # or else it would be restarted at once
        site.lab.node("n2").run(["ovs-ofctl", "del-flows", "br-int"]).checked()
        expect(site, "host.no_flows", "n2", "br-int")
        began_s, active = time.monotonic(), eventually_sync(lambda: site.active("stranded"), within_s=10)
        assert not ping(site.workload("vm2"), OUTSIDE)

        expect(site, "agent.task_failed", "g3", "ethtool")
        expect(site, "host.unknown", "n1", "ovn-controller")
        for gateway in GATEWAYS:
            expect(site, "gateway.unknown", gateway, "172.18.0.254 has never answered ARP")
        expect(site, "agent.task_stuck", "g3", "ovs-vswitchd to set up the bridges")
        print("named after", time.monotonic() - began_s)  # noqa: T201 - `pytest -rP` shows it

        assert site.active("stranded") == active
        assert {one["fit"] for one in site.router("stranded")["gateways"]} == {None}
        shown = site.cli("status")
        assert (shown.status, "ethtool" in shown.out) == (4, True)
    finally:
        broken.run(["umount", "--lazy", program]).checked()
        site.delete(("Router", "stranded"), ("ExternalNetwork", "uncabled"))
