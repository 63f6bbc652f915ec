"""`ovenbird pause`: manual changes are kept, every host shows who paused and why, and the pause expires."""

import pytest
from tests.lab.cluster.site import CENTRALS, FULL, OUTSIDE, RunningCluster, ping
from tests.lab.cluster.status.check_support import nbctl
from tests.waiting import eventually_sync

from ovenbird.model.errors import Degraded, Refused, UserError
from ovenbird_lab.lab.faults import CrashLoop, Exit, Kill, PowerOff, Stop
from ovenbird_lab.lab.node import Node

pytestmark = [pytest.mark.lab, pytest.mark.topology(FULL)]

LATE = "kind: Network\nname: late\nspec: {cidr: 192.168.78.0/24}\n"


def is_changed(site: RunningCluster) -> bool:
    """Return whether the manual change to one of our rows is still there."""
    return [row["dhcpv4_options"] for row in site.nb("Logical_Switch_Port", "dhcpv4_options", where=["name=vm4"])] == [
        []
    ]


def is_paused(node: Node) -> bool:
    return "agent.paused" in node.logs()["agent"].read_text().split("agent.resumed")[-1]


def is_late_there(site: RunningCluster) -> bool:
    return site.nb("Logical_Switch", "name", where=["name=late"]) != []


def test_drift_is_not_repaired_during_a_pause_and_gateways_still_fail_over(breakable: RunningCluster) -> None:
    site = breakable
    before, standby = site.lab.node("n1").daemon("ovn-controller"), site.standby("r1")
    assert site.cli("pause", "--for", "10m", "--reason", "new switch").status == 0
    try:
        for name in CENTRALS:
            shown = site.lab.node(name).run(["ovenbird", "status"], timeout_s=20).stdout
            assert ("PAUSED by " in shown, "new switch" in shown) == (True, True), shown
        nbctl(site, "clear Logical_Switch_Port vm4 dhcpv4_options")
        site.controller("n1", "exit", "--restart")
        done = site.cli("apply", "-f", "-", "--wait", given=LATE)
        assert (done.status, "takes effect after the pause" in done.err) == (Degraded.exit_status, True)
        assert site.cli("gateway", "drain", "g1").status == Refused.exit_status
        PowerOff(lab=site.lab, node=site.active("r1")).inject()
        eventually_sync(lambda: site.bound_to("cr-r1_public") == standby, within_s=10)
        eventually_sync(lambda: ping(site.workload("vm1"), OUTSIDE), within_s=10)
        assert not before.is_alive
        assert "ovn-controller" not in site.lab.node("n1").pids()
        assert is_changed(site)
        assert not is_late_there(site)
    finally:
        assert site.cli("resume").status == 0
    eventually_sync(lambda: is_late_there(site), within_s=10)
    eventually_sync(lambda: not is_changed(site), within_s=10)
    eventually_sync(lambda: "ovn-controller" in site.lab.node("n1").pids(), within_s=10)
    site.delete(("Network", "late"))


@pytest.mark.parametrize(("fault", "daemon"), [(Kill, "vswitchd"), (Stop, "vswitchd"), (Exit, "ovsdb-server")])
def test_paused_host_restarts_the_switch_that_carries_its_address(breakable: RunningCluster, fault, daemon) -> None:
    site, node = breakable, breakable.lab.node("n1")
    before = node.daemon(daemon)
    assert site.cli("pause", "--for", "10m", "--reason", "new switch").status == 0
    try:
        eventually_sync(lambda: is_paused(node), within_s=10)
        fault(lab=site.lab, node="n1", daemon=daemon).inject()
        eventually_sync(lambda: not before.is_alive and ping(site.workload("vm1"), OUTSIDE), within_s=30)
    finally:
        assert site.cli("resume").status == 0


def test_paused_gateway_keeps_restarting_a_crashing_ovsdb_server(breakable: RunningCluster) -> None:
    """The outage lasts until the gateway gives up SB, so its reconciliation of the switch fails meanwhile."""
    site, node = breakable, breakable.lab.node(breakable.standby("r1"))
    assert site.cli("pause", "--for", "10m", "--reason", "new switch").status == 0
    try:
        eventually_sync(lambda: is_paused(node), within_s=10)
        fault = CrashLoop(lab=site.lab, node=node.name, daemon="ovsdb-server", times=7)
        fault.inject()
        eventually_sync(lambda: not fault.is_active, within_s=30, every_s=0.5)
        eventually_sync(lambda: ping(node, site.lab.spec.cluster().centrals[0].address), within_s=20)
    finally:
        assert site.cli("resume").status == 0


@pytest.mark.ci
def test_pause_expires_automatically(site: RunningCluster) -> None:
    assert site.cli("pause", "--for", "3s", "--reason", "a look").status == 0
    site.apply(LATE)
    eventually_sync(lambda: is_late_there(site), within_s=10)
    assert site.status()["pause"] is None
    site.delete(("Network", "late"))


def test_resume_ends_a_pause_early_and_invalid_pauses_are_refused(site: RunningCluster) -> None:
    assert site.cli("pause", "--reason", " ").status == UserError.exit_status
    assert site.cli("pause", "--for", "2d", "--reason", "x").status == UserError.exit_status
    assert "was not paused" in site.cli("resume").out
    assert site.cli("pause", "--reason", "a look").status == 0
    assert site.cli("resume").out == "resumed\n"
    assert site.status()["pause"] is None
