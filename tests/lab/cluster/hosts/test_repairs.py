"""A hung daemon of any role is restarted. A slow one is not, and costs no traffic."""

import socket
import struct
import time

import pytest
from tests.lab.cluster.gateways.evidence_support import expect
from tests.lab.cluster.gateways.failover_support import PORTS, outages_ms, traffic
from tests.lab.cluster.site import GATEWAYS, OUTSIDE, RunningCluster, ping
from tests.lab.drift.changes import REINSTALL
from tests.lab.labs import or_skip
from tests.waiting import eventually_sync, stays_true

from ovenbird.host.drift.openflow import FOREIGN_REQUESTS, LOG_POLL_S
from ovenbird.host.gateways.announcing.bridge_rules import BLOCKED, MUTED
from ovenbird.process.system.log_files import LogFollower
from ovenbird_lab.lab.faults import CpuQuota, Stop, heal, inject
from ovenbird_lab.lab.faults.network import SwitchOutage
from ovenbird_lab.lab.topology import PHYSNET

pytestmark = pytest.mark.lab

BULK = 3000


def test_hung_vswitchd_of_a_compute_host_is_restarted(breakable: RunningCluster) -> None:
    Stop(lab=breakable.lab, node="n1", daemon="vswitchd").inject()
    assert not ping(breakable.workload("vm1"), OUTSIDE)
    eventually_sync(lambda: ping(breakable.workload("vm1"), OUTSIDE), within_s=20)


def test_hung_daemons_are_restarted_unless_the_other_hosts_have_the_same_symptom(breakable: RunningCluster) -> None:
    site = breakable
    alone = [("c1", "nb"), ("n1", "ovn-controller")]
    stops = [Stop(lab=site.lab, node=host, daemon=name) for host, name in alone]
    relays = [Stop(lab=site.lab, node=host, daemon="ovnsb_relay") for host in GATEWAYS]
    database = Stop(lab=site.lab, node="n2", daemon="ovsdb-server")
    inject([*stops, *relays, database])
    eventually_sync(lambda: not any(each.victim.is_alive for each in stops), within_s=20)
    for host in GATEWAYS:
        expect(site, "agent.repair_withheld", host, "same symptom")
    assert all(each.victim.is_alive for each in relays)
    if site.vswitch("n1", "Bridge", "name", where=["datapath_type=netdev"]):  # its restart would stop n2's traffic
        expect(site, "agent.repair_withheld", "n2", "stop the host's traffic")
        assert database.victim.is_alive
    else:
        eventually_sync(lambda: not database.victim.is_alive, within_s=10)
    relays[0].heal()
    eventually_sync(lambda: not relays[1].victim.is_alive, within_s=10)


def test_flow_that_is_added_right_after_a_restart_of_ovn_controller_is_reported(breakable: RunningCluster) -> None:
    node, flow = breakable.lab.node("n1"), "priority=60000,udp,tp_dst=7777"
    add = f"ovs-ofctl add-flow br-int {flow},actions=drop"
    await_removal = f"while ovs-ofctl dump-flows br-int udp,tp_dst=7777 | grep -q {flow}; do sleep 0.02; done"

    def reports():
        return node.logs()["agent"].read_text().count(FOREIGN_REQUESTS)

    def is_reported(script):
        before = reports()
        node.run(["sh", "-c", script], timeout_s=60).checked()
        return eventually_sync(lambda: reports() > before, within_s=5, every_s=0.02)

    assert is_reported(add)
    # The agent has just read the log, so the restart and the next flow both precede its next regular read.
    assert is_reported(f"{REINSTALL}; {await_removal}; {add}")
    eventually_sync(lambda: "may have changed the flows of br-int" in str(breakable.status()["warnings"]), within_s=10)
    node.run(["sh", "-c", REINSTALL]).checked()
    eventually_sync(lambda: "flows of br-int" not in str(breakable.status()["warnings"]), within_s=20)


def test_session_that_ends_with_ovn_controller_is_not_foreign_if_a_busy_switch_logs_it_late(
    breakable: RunningCluster,
) -> None:
    node = breakable.lab.node("n1")
    controller, busy = node.daemon("ovn-controller"), Stop(lab=breakable.lab, node="n1", daemon="vswitchd")
    hello = struct.pack("!BBHI", 1, 0, 8, 0)
    add_flow = struct.pack("!BBHII52xIHH", 1, 14, 72, 0, 0x3FFFFF, 0xFFFFFFFF, 0xFFFF, 0)  # priority 0, drops all

    def reports():
        return node.logs()["agent"].read_text().count(FOREIGN_REQUESTS)

    # ovn-controller's own last flows would need a bundle that takes seconds to commit, so this session sends them.
    with socket.socket(socket.AF_UNIX) as session:
        session.connect(f"/proc/{controller.pid}/root/run/openvswitch/br-int.mgmt")
        session.sendall(hello)
        assert session.recv(100)
        before, switch_log = reports(), LogFollower(node.logs()["ovs-vswitchd"])
        switch_log.appended()
        busy.inject()
        session.sendall(add_flow)
    node.run(["sh", "-c", REINSTALL]).checked()
    eventually_sync(lambda: node.pids().get("ovn-controller", controller) != controller, within_s=10)
    stays_true(lambda: reports() == before, for_s=1)
    busy.heal()

    eventually_sync(lambda: "1 flow_mods in the last 0 s (1 adds)" in switch_log.appended(), within_s=10)
    stays_true(lambda: reports() == before, for_s=3 * LOG_POLL_S)


def test_no_gateway_is_muted_while_the_switch_between_all_hosts_is_out(breakable: RunningCluster) -> None:
    site = breakable

    def is_muted(host):
        bridge = site.lab.spec.cluster().host(host).bridge(PHYSNET)
        flows = site.lab.node(host).run(["ovs-ofctl", "dump-flows", bridge]).checked().stdout
        return MUTED in flows or BLOCKED in flows

    outage = SwitchOutage(lab=site.lab)
    outage.inject()
    stays_true(lambda: not ping(site.workload("vm1"), OUTSIDE), for_s=3)
    stays_true(lambda: not any(map(is_muted, GATEWAYS)), for_s=3)
    Stop(lab=site.lab, node="g2", daemon="agent").inject()  # for all that g1 knows, g2 has taken over
    eventually_sync(lambda: is_muted("g1"), within_s=5)


@pytest.mark.destructive
def test_busy_gateway_keeps_its_routers_and_a_drain_waits_for_a_busy_sender(site: RunningCluster) -> None:
    active, standby = site.active("r1"), site.standby("r1")
    busy = [site.lab.node(host).daemon("ovn-controller") for host in (active, "n1")]
    ports = (f"-- lsp-add green x{n} -- lsp-set-addresses x{n} 0a:00:00:00:{n >> 8:x}:{n & 255:x}" for n in range(BULK))
    quotas = [or_skip(CpuQuota(lab=site.lab, node=host, daemon="ovn-controller")) for host in (active, "n1")]
    with traffic(site) as load:
        inject(quotas)
        began_ns = time.time_ns()
        site.central().run(["ovn-nbctl", *" ".join(ports).split()], timeout_s=120).checked()
        expect(site, "host.unknown", active, "too busy")
        eventually_sync(lambda: any("n1" in one and "follow" in one for one in site.status()["warnings"]), within_s=10)
        drain = site.cli("gateway", "drain", active, "--force")
        assert drain.status == 0, drain
        stays_true(lambda: site.bound_to(PORTS["r1"]) == active, for_s=20)
        assert site.facts("n1")["daemons"]["ovn-controller"]["alive"] == "unknown", "it must still be busy"
        ended_ns = time.time_ns()
        outages = outages_ms(load.stop()[0], began_ns, ended_ns)
    assert max(outages.values()) < 5000, outages
    assert all(process.is_alive for process in busy)
    heal(site.lab)
    eventually_sync(lambda: site.bound_to(PORTS["r1"]) == standby, within_s=40, every_s=0.5)
