"""The central hosts: concurrent bootstrap, clients that switch members, ovn-northd failover, and a full disk."""

import contextlib
import re
import signal
import time
from collections.abc import Callable
from typing import Any

import pytest
from tests.lab.cluster.site import CENTRALS, FULL, RunningCluster
from tests.lab.labs import Topology, or_skip
from tests.releases import HAS_PRE_VOTE
from tests.waiting import eventually_sync, stays_true

from ovenbird.model.cluster import Database
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.reports.raft_status import RaftStatus
from ovenbird.process.system.keys import command_options
from ovenbird_lab.lab.faults import Kill, Partition, Stop
from ovenbird_lab.lab.faults.database_file import raft_status
from ovenbird_lab.lab.faults.resources import DiskFull
from ovenbird_lab.lab.lab import Lab

pytestmark = [pytest.mark.lab, pytest.mark.topology(FULL)]

DATABASES = {
    "/run/ovn/ovnnb_db.ctl": "OVN_Northbound",
    "/run/ovn/ovnsb_db.ctl": "OVN_Southbound",
    "/run/ovenbird/db.ctl": "Ovenbird",
}
SERVER_LOGS = (
    "/var/log/ovn/ovsdb-server-nb.log",
    "/var/log/ovn/ovsdb-server-sb.log",
    "/var/log/ovenbird/db.log",
)


def raft(lab: Lab, node: str, control: str, database: str) -> dict[str, Any]:
    """Return a member's Raft status."""
    argv = ["ovs-appctl", "-T", "3", "-t", control, "cluster/status", database]
    text = lab.node(node).run(argv, timeout_s=10).checked(subject=node).stdout
    return {
        "cid": re.search(r"^Cluster ID: .*\((.+)\)$", text, re.M).group(1),  # type: ignore[union-attr]
        "role": re.search(r"^Role: (\w+)", text, re.M).group(1),  # type: ignore[union-attr]
        "servers": len(re.findall(r" at ssl:", text)),
    }


@pytest.mark.parametrize(
    "turn",
    [
        pytest.param(
            turn, marks=pytest.mark.topology(Topology.sized(gateways=0, computes=0, cluster_file=turn % 2 == 1))
        )
        for turn in range(4)
    ],
)
def test_members_started_together_form_one_cluster_and_leave_nothing_behind(lab: Lab, turn: int) -> None:
    """Both ways race: concurrent joins, and hosts with a cluster file of which one may create the databases.

    The removal of every lab checks that nothing is left.
    """
    for control, database in DATABASES.items():
        seen = [raft(lab, node, control, database) for node in lab.nodes]
        assert len({one["cid"] for one in seen}) == 1, (turn, database, seen)
        assert sorted(one["role"] for one in seen) == ["follower", "follower", "leader"]
        assert {one["servers"] for one in seen} == {3}
    assert sum(len(node.processes()) for node in lab.nodes.values()) > 3 * 4


def sb_connection(site: RunningCluster, node: str) -> str:
    """Return the address of the SB member that a chassis' ovn-controller is connected to; "" for none."""
    argv = ["ss", "-Htnp", "state", "established", "dport", "=", ":6642"]
    lines = [line for line in site.lab.node(node).run(argv).stdout.splitlines() if "ovn-controller" in line]
    return lines[0].split()[3].partition(":")[0] if lines else ""


@pytest.mark.ci
def test_chassis_reconnects_to_another_member_when_its_member_dies(breakable: RunningCluster) -> None:
    site = breakable
    address = eventually_sync(lambda: sb_connection(site, "n1"), within_s=10)
    member = next(node for node in site.lab.nodes.values() if node.spec and node.spec.address == address)
    sessions = site.lab.node("n1").daemon("ovn-controller")
    # Cut the power, so that nothing restarts the member and only another one can respond.
    site.lab.power_off(member.name)

    def connected() -> bool:
        assert sb_connection(site, "n1") not in ("", address)
        return site.controller("n1", "connection-status") == "connected"

    eventually_sync(connected, within_s=30)
    assert site.lab.node("n1").daemon("ovn-controller") == sessions, "it must reconnect without a restart"
    # The new connection works: a change reaches the chassis through it.

    def realised() -> bool:
        done = site.cli("wait", "--timeout", "5", "-o", "json").json
        return next(one["state"] for one in done["chassis"] if one["name"] == "n1") == "done"

    eventually_sync(realised, within_s=60)


def nb_follower(site: RunningCluster) -> tuple[Callable[[], RaftStatus], Partition]:
    """Return a function that reads a follower's status, and a partition of its host that is not injected yet."""
    leader = site.status()["databases"]["nb"]["leader"]
    follower = site.lab.node(next(name for name in CENTRALS if name != leader))

    def status() -> RaftStatus:
        return eventually_sync(lambda: raft_status(follower, "nb"), within_s=20)

    return status, Partition(lab=site.lab, nodes=(follower.name,))


def answers_reads(site: RunningCluster, name: str) -> bool:
    """Whether ovn-nbctl on a host accepts the NB member at that host's address."""
    node, cluster = site.lab.node(name), site.lab.spec.cluster()
    options = (*command_options(cluster, Database.NB), f"--db={cluster.remote(node.spec.address, Database.NB)}")
    return node.run(["ovn-nbctl", *options, "--no-leader-only", "--timeout=3", "ls-list"], timeout_s=20).ok


def test_partitioned_member_refuses_clients_until_it_returns(breakable: RunningCluster) -> None:
    status, fault = nb_follower(breakable)
    timer_s = status().election_timer_ms / 1000
    assert answers_reads(breakable, *fault.nodes)
    term, began_s = status().term, time.monotonic()
    fault.inject()
    eventually_sync(lambda: not answers_reads(breakable, *fault.nodes), within_s=10 * timer_s)
    stays_true(lambda: not answers_reads(breakable, *fault.nodes), for_s=8 * timer_s)
    # Without pre-vote, a stock server holds one election for each timer.
    assert status().term - term <= (0 if HAS_PRE_VOTE else 1 + (time.monotonic() - began_s) / timer_s)
    fault.heal()
    eventually_sync(lambda: status().is_serving and answers_reads(breakable, *fault.nodes), within_s=30)


def test_member_accepts_clients_after_a_partition_in_which_its_agent_died(breakable: RunningCluster) -> None:
    _, fault = nb_follower(breakable)
    (name,) = fault.nodes
    fault.inject()
    eventually_sync(lambda: not answers_reads(breakable, name), within_s=10)
    kill = Kill(lab=breakable.lab, node=name, daemon="agent", number_of_signal=signal.SIGKILL)
    kill.inject()
    kill.verify_injected()
    fault.heal()
    eventually_sync(lambda: answers_reads(breakable, name), within_s=20)
    kill.heal()


def northd_states(site: RunningCluster) -> dict[str, str]:
    argv = ["ovs-appctl", "-T", "3", "-t", "/run/ovn/ovn-northd.ctl", "status"]
    return {
        name: site.lab.node(name).run(argv, timeout_s=10).stdout.strip().removeprefix("Status: ") for name in CENTRALS
    }


@pytest.mark.ci
def test_standby_northd_takes_over_and_the_killed_one_is_restarted(breakable: RunningCluster) -> None:
    site = breakable
    eventually_sync(lambda: sorted(northd_states(site).values()) == ["active", "standby", "standby"], within_s=30)
    before = northd_states(site)
    active = next(name for name, state in before.items() if state == "active")
    victim = site.lab.node(active).daemon("northd")

    kill = Kill(lab=site.lab, node=active, daemon="northd", number_of_signal=signal.SIGKILL)
    kill.inject()
    kill.verify_injected()

    def taken_over() -> str:
        states = northd_states(site)
        return next((name for name, state in states.items() if state == "active" and name != active), "")

    verdicts: list[str] = []

    def healthy() -> bool:
        verdicts.append(site.api.get("/v1/status")["verdict"])
        return verdicts[-1] == "healthy"

    successor = eventually_sync(taken_over, within_s=15)
    eventually_sync(healthy, within_s=20)
    assert set(verdicts) <= {"healthy", "degraded"}, "a successful takeover is never reported as an outage"
    try:
        done = site.cli("apply", "-f", "-", "--wait", given="kind: Network\nname: later\nspec: {cidr: 10.1.1.0/24}\n")
        assert done.status == 0, done.err
        switches = site.sb("Datapath_Binding", "external_ids")
        assert "later" in {row["external_ids"].get("name") for row in switches}
    finally:
        site.delete(("Network", "later"))

    def whole_again() -> bool:
        return sorted(northd_states(site).values()) == ["active", "standby", "standby"]

    eventually_sync(whole_again, within_s=30)
    assert northd_states(site)[successor] == "active"
    assert site.lab.node(active).daemon("northd") != victim


def test_member_rejoins_after_its_disk_was_full(breakable: RunningCluster) -> None:
    """ovsdb-server never recovers from a failed write and corrupts its log, so the agent stops it first."""
    leader = breakable.status()["databases"]["nb"]["leader"]
    fault = or_skip(DiskFull(lab=breakable.lab, node=leader))
    frozen = Stop(lab=breakable.lab, node=leader, daemon="agent")
    frozen.inject()
    fault.inject()
    fault.verify_injected()
    # The frozen agent cannot stop the servers yet, so they keep writing into the space reserved for this case.
    other = breakable.lab.node(next(name for name in CENTRALS if name != leader))
    for words in (("ls-add", "foreign"), ("ls-del", "foreign")) * 5:
        other.run(["ovn-nbctl", "--no-leader-only", "--timeout=20", "--wait=sb", *words], timeout_s=30).checked()
    logs = [breakable.lab.node(leader).path(path).read_text() for path in SERVER_LOGS]
    assert not [log for log in logs if "No space left" in log]
    frozen.heal()
    eventually_sync(lambda: raft_status(breakable.lab.node(leader), "nb") is None, within_s=20)

    def others_go_on() -> bool:
        with contextlib.suppress(OvenbirdError):
            breakable.apply("kind: Network\nname: while-full\nspec: {cidr: 10.77.0.0/24}\n")
            breakable.delete(("Network", "while-full"))
            return True
        return False

    eventually_sync(others_go_on, within_s=30)

    def reason() -> str:
        reasons = breakable.status()["reasons"]
        return next(
            (one["message"] for one in reasons if (one["rule"], one["subject"]) == ("database.disk", leader)), ""
        )

    # The resumed agent reports the problem as soon as it has found the new leader.
    assert "MiB free" in eventually_sync(reason, within_s=10)
    fault.heal()
    breakable.settled()
    breakable.lab.power_off(leader)  # its database files must still be readable
    breakable.lab.power_on(leader)
    breakable.settled()
