"""Database bootstrap: no observation may lead to the creation of a second cluster."""

import itertools
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ovenbird.model.cluster import Database
from ovenbird.plan.raft.bootstrap import (
    CONFIRMATIONS,
    Archive,
    Create,
    DatabaseFile,
    Join,
    Move,
    Observation,
    Peer,
    PeerResponse,
    Refuse,
    Serve,
    Wait,
    decide,
)

HERE = "tcp:10.0.0.1:6643"
CID = "11111111-2222-3333-4444-555555555555"
OTHER_CID = "99999999-2222-3333-4444-555555555555"


def peer(number: int, answer: PeerResponse, cid: str = "") -> Peer:
    return Peer(name=f"c{number}", raft_remote=f"tcp:10.0.0.{number}:6643", answer=answer, cid=cid, detail="timed out")


def seen(
    *peers: Peer, file: DatabaseFile | None = None, permitted: bool = False, alike: int = CONFIRMATIONS
) -> Observation:
    return Observation(
        database=Database.NB, raft_remote=HERE, file=file, permitted=permitted, peers=peers, confirmations=alike
    )


def a_file(**changes: object) -> DatabaseFile:
    whole = {"path": "/x.db", "name": "OVN_Northbound", "clustered": True, "raft_remote": HERE, **changes}
    return DatabaseFile(**whole)  # type: ignore[arg-type]


EMPTY = [peer(2, PeerResponse.NO_SERVER), peer(3, PeerResponse.NO_SERVER)]
ONE_UNKNOWN = [peer(2, PeerResponse.NO_SERVER), peer(3, PeerResponse.UNKNOWN)]
ONE_CLUSTER = [peer(2, PeerResponse.UNKNOWN), peer(3, PeerResponse.CLUSTER, CID)]


def test_permitted_host_creates_once_all_peers_confirm_no_server():
    assert decide(seen(*EMPTY, permitted=True)) == Create()


def test_one_observation_is_not_enough_to_create():
    assert isinstance(decide(seen(*EMPTY, permitted=True, alike=1)), Wait)


def test_single_central_host_creates_without_confirmation():
    assert decide(seen(permitted=True, alike=1)) == Create()


def test_unresponsive_peer_blocks_creation_and_is_named():
    decision = decide(seen(*ONE_UNKNOWN, permitted=True))
    assert isinstance(decision, Wait)
    assert "c3 (timed out)" in decision.reason


def test_host_without_permission_waits():
    assert isinstance(decide(seen(*EMPTY)), Wait)


@pytest.mark.parametrize("permitted", [False, True])
def test_existing_cluster_is_joined_even_with_permission_to_create(permitted: bool):
    decision = decide(seen(*ONE_CLUSTER, permitted=permitted))
    assert decision == Join(CID, ("tcp:10.0.0.3:6643", "tcp:10.0.0.2:6643"))


def test_two_clusters_need_an_operator():
    decision = decide(
        seen(peer(2, PeerResponse.CLUSTER, CID), peer(3, PeerResponse.CLUSTER, OTHER_CID), permitted=True)
    )
    assert isinstance(decision, Refuse)
    assert decision.code == "two_clusters"
    assert CID in decision.reason
    assert OTHER_CID in decision.reason


def test_existing_file_is_served_regardless_of_peers():
    for peers, permitted in itertools.product([[], EMPTY, ONE_UNKNOWN, ONE_CLUSTER], [False, True]):
        assert decide(seen(*peers, file=a_file(), permitted=permitted)) == Serve()


@pytest.mark.parametrize(
    ("changes", "code"),
    [
        ({"clustered": False}, "standalone_file"),
        ({"name": "OVN_Southbound"}, "foreign_file"),
        ({"raft_remote": "tcp:10.0.0.9:6643"}, "address_changed"),
    ],
)
def test_mismatched_file_is_refused(changes: dict[str, object], code: str):
    decision = decide(seen(file=a_file(**changes)))
    assert isinstance(decision, Refuse)
    assert decision.code == code
    assert decision.hint


def test_member_moves_to_new_address_unless_its_file_is_another_hosts():
    file = a_file(raft_remote="tcp:10.0.0.9:6643")
    others = frozenset({"tcp:10.0.0.2:6643"})
    assert decide(replace(seen(file=file), may_move=True, others=others)) == Move()
    copied = decide(replace(seen(file=a_file(raft_remote="tcp:10.0.0.2:6643")), may_move=True, others=others))
    assert isinstance(copied, Refuse)
    assert copied.code == "address_changed"


def test_with_cluster_file_old_member_is_archived_only_after_its_removal():
    moved = replace(seen(file=a_file(raft_remote="tcp:10.0.0.9:6643")), is_removed=True, confirmations=2)
    assert decide(moved) == Archive()
    assert isinstance(decide(replace(moved, confirmations=1)), Wait)
    assert isinstance(decide(replace(moved, is_removed=False)), Refuse)


ANSWERS = st.sampled_from(list(PeerResponse))
PEERS = st.lists(ANSWERS, max_size=6).map(
    lambda answers: [peer(i + 2, a, CID if a is PeerResponse.CLUSTER else "") for i, a in enumerate(answers)]
)


@given(peers=PEERS, permitted=st.booleans(), alike=st.integers(1, 5))
def test_creation_needs_permission_and_confirmation_from_every_peer(peers: list[Peer], permitted: bool, alike: int):
    decision = decide(seen(*peers, permitted=permitted, alike=alike))
    if isinstance(decision, Create):
        assert permitted
        assert all(one.answer is PeerResponse.NO_SERVER for one in peers)
        assert not peers or alike >= CONFIRMATIONS
    if any(one.answer is PeerResponse.CLUSTER for one in peers):
        assert isinstance(decision, Join)
