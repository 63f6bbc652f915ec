"""However a gateway's ovs-vswitchd is restarted, it gets no traffic before it has its flows."""

import signal
import time

import pytest
from tests.lab.cluster.gateways.failover_support import STREAMS, flows, outages_ms, traffic
from tests.lab.cluster.hosts.switch_restart_support import serving
from tests.lab.cluster.site import GATEWAYS, RunningCluster
from tests.releases import OVN
from tests.waiting import eventually_sync

from ovenbird.plan.capabilities import Internals
from ovenbird.process.daemons.supervisor import DAEMON_RETURNED
from ovenbird_lab.lab.faults import Kill, Partition

pytestmark = pytest.mark.lab


def test_vswitchd_restarted_by_its_monitor_is_held_and_released(breakable: RunningCluster) -> None:
    site, limit_ms = breakable, breakable.outage_limit_ms()
    active = site.active("r1")
    victim = site.lab.node(active).daemon("vswitchd")
    assert serving(site, active) == (str(victim.inner_pid), True)
    with traffic(site) as load:
        start_ns = time.time_ns()
        Kill(lab=site.lab, node=active, daemon="vswitchd", number_of_signal=signal.SIGSEGV).inject()
        eventually_sync(lambda: serving(site, active)[0] not in ("", str(victim.inner_pid)), within_s=30)
        eventually_sync(lambda: all(flows(site, stream) for stream in STREAMS["r1"]), within_s=20)
        outages = outages_ms(load.stop()[0], start_ns, time.time_ns())
    now = site.lab.node(active).daemon("vswitchd")
    eventually_sync(lambda: serving(site, active) == (str(now.inner_pid), True), within_s=20)
    if site.facts(active)["datapath"] == "netdev":
        node = site.lab.node(active)
        assert "min v4 frag size: 400" in node.run(["ovs-appctl", "dpctl/ipf-get-status"]).stdout
        is_needed, show = Internals(OVN).needs_marked_routes, ["ovs-appctl", "ovs/route/show"]
        eventually_sync(lambda: (" MARK " in node.run(show).stdout) == is_needed, within_s=10)
    print("outages_ms", outages)  # noqa: T201 - `pytest -rP` shows it
    assert all(outage < limit_ms for outage in outages.values()), outages


def test_vswitchd_that_is_adopted_before_it_has_a_datapath_accepts_small_fragments(breakable: RunningCluster) -> None:
    """Its monitor restarts it at once, but it creates the datapath only when it has read conf.db."""
    site, node = breakable, breakable.lab.node(breakable.standby("r1"))
    if site.facts(node.name)["datapath"] != "netdev":
        pytest.skip("the kernel datapath has no such limit")
    database, log = node.daemon("ovsdb-server"), node.logs()["agent"]
    returns = log.read_text().count(DAEMON_RETURNED)
    database.signal(signal.SIGSTOP)
    try:
        Kill(lab=site.lab, node=node.name, daemon="vswitchd", number_of_signal=signal.SIGSEGV).inject()
        eventually_sync(lambda: log.read_text().count(DAEMON_RETURNED) > returns, within_s=20, every_s=0.1)
    finally:
        database.signal(signal.SIGCONT)
    status = ["ovs-appctl", "dpctl/ipf-get-status"]
    eventually_sync(lambda: "min v4 frag size: 400" in node.run(status).stdout, within_s=5)


def controller(site: RunningCluster, node: str) -> str:
    """Return ovn-controller's own status: running or paused."""
    words = 'ovn-appctl -t "/run/ovn/ovn-controller.$(cat /run/ovn/ovn-controller.pid).ctl" debug/status'
    return site.lab.node(node).run(["sh", "-c", words]).stdout.strip()


def test_ovn_controller_is_paused_until_a_restarted_vswitchd_sees_the_other_gateways(breakable: RunningCluster) -> None:
    site = breakable
    active = site.active("r1")
    (standby,) = (name for name in GATEWAYS if name != active)
    apart = Partition(lab=site.lab, nodes=(active,), peers=(standby,), plane="data")
    apart.inject()
    Kill(lab=site.lab, node=active, daemon="vswitchd").inject()
    eventually_sync(lambda: controller(site, active) == "paused", within_s=40)
    apart.heal()
    eventually_sync(lambda: controller(site, active) == "running", within_s=40)
    eventually_sync(lambda: all(flows(site, stream) for stream in STREAMS["r1"]), within_s=40)
