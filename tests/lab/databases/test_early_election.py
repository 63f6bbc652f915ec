"""A dead leader is replaced long before the election timer expires, and a busy or half-reachable one is not."""

import time
from dataclasses import replace

import pytest
from tests.lab.databases.election_support import kill, leader_of, lose_power, raft_status, write_gaps_s
from tests.lab.gateways.takeover_support import events
from tests.lab.labs import CENTRALS_ONLY, Topology, await_healthy
from tests.waiting import eventually_sync

from ovenbird.central.raft.member import DATABASE_CONNECTIONS_ABORTED, DATABASE_ELECTION_STARTED
from ovenbird.model.cluster import Database
from ovenbird.model.layout import Layout
from ovenbird_lab.lab.faults import Partition, Stop
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node

TIMER_S = 16
LONG_TIMER = Topology(replace(CENTRALS_ONLY.spec, election_timer_ms=1000 * TIMER_S))
pytestmark = [pytest.mark.lab, pytest.mark.timeout(400), pytest.mark.topology(LONG_TIMER)]
SOONEST_BY_TIMER_S = TIMER_S * 2 / 3
"""A leader sends three heartbeats in each timer."""


def early_elections(lab: Lab) -> int:
    return sum(len(events(node, DATABASE_ELECTION_STARTED)) for node in lab.running_centrals())


def kill_for_good(lab: Lab, leader: str) -> None:
    Stop(lab=lab, node=leader, daemon="agent").inject()
    kill(lab, leader)


@pytest.mark.parametrize("event", [kill, kill_for_good, pytest.param(lose_power, marks=pytest.mark.ci)])
def test_changes_go_on_without_waiting_for_the_timer(lab: Lab, event) -> None:
    await_healthy(lab)
    leader = leader_of(lab)
    assert max(write_gaps_s(lab, leader, lambda: event(lab, leader)).values()) < SOONEST_BY_TIMER_S / 2
    if event is lose_power:
        eventually_sync(
            lambda: all(events(n, DATABASE_CONNECTIONS_ABORTED) for n in lab.running_centrals()), within_s=1
        )
        to_server = ["ss", "-Htn", "state", "established", f"dst {lab.node(leader).address}:6664"]
        assert [node.run(to_server).stdout for node in lab.running_centrals()] == ["", ""]


def host_that_leads_only(lab: Lab, database: Database) -> Node:
    """The agents of the other hosts may have no other reason to be connected to it."""

    def find() -> Node | None:
        for node in lab.running_centrals():
            led = [each for each in Database if raft_status(node, each).is_leader]
            if led == [database]:
                return node
            if database in led:
                other = next(each for each in led if each is not database)
                control = f"{Layout().database_run(other)}.ctl"
                node.run(["ovs-appctl", "-t", control, "cluster/failure-test", "transfer-leadership"]).checked()
        return None

    leader = eventually_sync(find, within_s=60, every_s=1)
    to_leader = ["ss", "-Htnp", "state", "established", f"dst {leader.address}"]
    followers = [node for node in lab.running_centrals() if node.name != leader.name]
    eventually_sync(lambda: all('"ovenbird"' in node.run(to_leader).stdout for node in followers), within_s=10)
    return leader


@pytest.mark.parametrize("verdict", ["drop", "reject with tcp reset"])
@pytest.mark.parametrize("database", [Database.OVENBIRD, Database.SB], ids=["written", "idle"])
def test_leader_that_only_refuses_new_connections_is_not_deposed(lab: Lab, database: Database, verdict: str) -> None:
    await_healthy(lab)
    leader = host_that_leads_only(lab, database)
    terms, until_s = [raft_status(leader, each).term for each in Database], time.monotonic() + 4
    rule = f"type filter hook input priority -5; tcp dport {{ 6643, 6644, 6663 }} tcp flags == syn {verdict};"

    assert leader.run(["nft", f"table inet reload {{ chain input {{ {rule} }}; }}"]).ok
    eventually_sync(lambda: time.monotonic() > until_s, within_s=10)
    assert leader.run(["nft", "delete table inet reload"]).ok
    assert [raft_status(leader, each).term for each in Database] == terms


def test_restarted_leader_stands_although_no_follower_has_seen_its_port_closed(lab: Lab) -> None:
    await_healthy(lab)
    leader = lab.node(leader_of(lab))
    term, before = raft_status(leader).term, len(events(leader, DATABASE_ELECTION_STARTED))
    followers = [Stop(lab=lab, node=name, daemon="agent") for name in lab.nodes.keys() - {leader.name}]
    for each in followers:
        each.inject()
    old = leader.daemon("ovenbird")
    kill(lab, leader.name)
    eventually_sync(lambda: leader.pids().get("db") not in (None, old), within_s=5)
    for each in followers:
        each.heal()
    eventually_sync(lambda: raft_status(leader).is_leader, within_s=SOONEST_BY_TIMER_S / 2)
    assert (raft_status(leader).term, len(events(leader, DATABASE_ELECTION_STARTED))) == (term + 1, before + 1)


@pytest.mark.parametrize("trouble", ["busy", "cut from one follower", "all cut off"])
def test_living_leader_is_not_deposed(lab: Lab, trouble: str) -> None:
    await_healthy(lab)
    leader = leader_of(lab)
    first, second = sorted(lab.nodes.keys() - {leader})
    faults = {
        "busy": [Stop(lab=lab, node=leader, daemon="ovenbird")],
        "cut from one follower": [Partition(lab=lab, nodes=(leader,), peers=(second,))],
        "all cut off": [Partition(lab=lab, nodes=(first,)), Partition(lab=lab, nodes=(second,))],
    }[trouble]
    terms, before = [raft_status(lab.node(first), each).term for each in Database], early_elections(lab)
    for fault in faults:
        fault.inject()
    until_s = time.monotonic() + 3
    eventually_sync(lambda: early_elections(lab) > before or time.monotonic() > until_s, within_s=10)
    for fault in reversed(faults):
        fault.heal()
    await_healthy(lab)
    assert [raft_status(lab.node(first), each).term for each in Database] == terms
