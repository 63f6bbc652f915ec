"""The daemons of the central hosts ride out what stock OVN rides out."""

import socket

import pytest
from tests.lab.guest_events import shell
from tests.lab.labs import CENTRALS_ONLY, await_healthy, or_skip
from tests.releases import HAS_PRE_VOTE
from tests.waiting import eventually_sync, stays_true

from ovenbird_lab.lab.faults import DiskStall, Partition
from ovenbird_lab.lab.faults.database_file import raft_status
from ovenbird_lab.lab.faults.network import SwitchOutage

pytestmark = [pytest.mark.lab, pytest.mark.topology(CENTRALS_ONLY)]


def daemons(lab):
    await_healthy(lab)
    return [process for node in lab.nodes.values() for process in node.pids().values()]


def takes_a_write(lab):
    return lab.node("c1").run(["ovn-nbctl", "-t", "5", "--no-leader-only", "set", "NB_Global", ".", "name=x"]).ok


@pytest.mark.ci
def test_short_switch_outage_restarts_nothing(lab):
    before, outage = daemons(lab), SwitchOutage(lab=lab)
    outage.inject()
    stays_true(lambda: all(each.is_alive for each in before), for_s=5)
    assert not all(raft_status(node, "nb").is_serving for node in lab.nodes.values())
    outage.heal()
    assert daemons(lab) == before


def test_member_in_a_long_partition_is_not_restarted(lab):
    await_healthy(lab)
    node = next(node for node in lab.nodes.values() if not raft_status(node, "nb").is_leader)
    term, server, cut = raft_status(node, "nb").term, node.daemon("nb"), Partition(lab=lab, nodes=(node.name,))
    cut.inject()
    stays_true(lambda: server.is_alive, for_s=25)
    cut.heal()
    await_healthy(lab)
    if HAS_PRE_VOTE:
        assert raft_status(node, "nb").term == term, "its return has caused an election"


def test_members_restart_after_a_comment_that_is_not_utf8(lab):
    await_healthy(lab)
    shell(
        lab.node("c1"), r"""ovn-nbctl --no-leader-only --wait=sb --if-exists ls-del "$(printf 'caf\351')" -- ls-add c"""
    )
    for node in map(lab.node, ("c2", "c3")):
        eventually_sync(lambda node=node: b"caf\xe9" in node.path("/var/lib/ovn/ovnnb_db.db").read_bytes(), within_s=5)
        shell(node, "ovs-appctl -t /run/ovn/ovnnb_db.ctl exit")
    eventually_sync(lambda: takes_a_write(lab), within_s=20)
    await_healthy(lab)
    assert "Unicode" not in lab.node("c2").logs()["agent"].read_text()


@pytest.mark.destructive
def test_daemon_that_waits_for_its_disk_is_not_killed_and_its_host_can_be_powered_off(lab):
    before, node = daemons(lab), lab.node("c1")
    shell(node, "mkdir /var/lib/logs; mount --bind /var/lib/logs /var/log/ovn")
    shell(node, "ovn-appctl -t /run/ovn/ovn-northd.ctl vlog/reopen")
    northd, stall = node.daemon("northd"), or_skip(DiskStall(lab=lab, node="c1"))
    stall.inject()
    with socket.socket(socket.AF_UNIX) as control:
        control.connect(str(node.path("/run/ovn/ovn-northd.ctl")))
        control.send(b"x ")  # a request that is not JSON is logged
    eventually_sync(lambda: northd.state == "D", within_s=5)
    stays_true(lambda: northd.state == "D", for_s=8)
    stall.heal()
    assert daemons(lab) == before
    DiskStall(lab=lab, node="c1").inject()
    assert lab.power_off("c1")
    assert lab.power_on("c1")
