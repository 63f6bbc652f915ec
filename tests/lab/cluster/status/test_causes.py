"""The status begins with the cause of a fault."""

import pytest
from tests.lab.cluster.site import OUTSIDE, ping
from tests.lab.drift.changes import output
from tests.lab.labs import or_skip
from tests.waiting import eventually_sync

from ovenbird_lab.drill.run.fault import make_fault

pytestmark = pytest.mark.lab


def headline(site, text, *, after=""):
    """Wait until the first issue has this text, while the status also shows a symptom."""

    def check():
        status = site.status()
        assert after in str(status["reasons"])
        assert text in next((one["title"] for one in status["matters"]), ""), status["matters"]
        return status["matters"]

    return eventually_sync(check, within_s=15, every_s=0.5)


def test_pulled_cable_comes_before_the_silent_next_hop(breakable):
    make_fault(breakable.lab, "link-down", [breakable.active("r1")], interface="eth1").inject()
    headline(breakable, "no carrier", after="next hop")


def test_stalled_disk_is_named_and_no_restart_is_advised(breakable):
    stall = or_skip(make_fault(breakable.lab, "disk-stall", ["c1"]))
    stall.inject()
    try:
        issues = headline(breakable, "the database disk on c1", after="no response")
    finally:
        stall.heal()
    assert "systemctl restart" not in str(issues)


def test_host_returns_from_a_boot_with_a_damaged_conf_db(breakable):
    output(breakable, "n1", "dd if=/dev/zero of=/etc/openvswitch/conf.db bs=4096 count=1 conv=notrunc")
    fault = make_fault(breakable.lab, "power-off", ["n1"])
    fault.inject()
    fault.heal()
    eventually_sync(lambda: "conf.db was damaged" in breakable.cli("events").out, within_s=15, every_s=1)
    breakable.settled(within_s=15)


def test_host_that_reports_is_not_called_down_and_shows_the_error_of_its_daemon(breakable):
    site = breakable
    make_fault(site.lab, "partition", ["n1"], peers=["g1", "g2"]).inject()
    headline(site, "n1 is up, but its tunnels carry no traffic")
    assert "n1 is down or" not in site.cli("status", "--wide").out
    output(site, "n1", "mount --bind /usr/bin/ovsdb-tool /usr/bin/ovn-controller")
    try:
        make_fault(site.lab, "kill", ["n1"], daemon="ovn-controller").inject()
        assert "--pidfile" not in headline(site, "unrecognized option")[0]["title"]
    finally:
        output(site, "n1", "umount --lazy /usr/bin/ovn-controller")


def test_flows_that_were_deleted_without_the_agent_are_restored(breakable):
    fault = make_fault(breakable.lab, "kill", ["n2"], daemon="agent")
    fault.inject()
    output(breakable, "n2", "ovs-ofctl del-flows br-int; ovs-appctl revalidator/purge")
    assert not ping(breakable.workload("vm2"), OUTSIDE)
    fault.heal()
    eventually_sync(lambda: ping(breakable.workload("vm2"), OUTSIDE), within_s=20)
