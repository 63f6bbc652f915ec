"""What a cluster says about an installation, what the installation believes, and when its machine may be reset."""

import itertools
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ovenbird.controller.store.state import DeclaredState
from ovenbird.model.records.membership import Answer, Installation, Removal, Standing
from ovenbird.plan.chassis.membership import Records, Response, are_released, conclude, plan_reset, standing_in
from ovenbird.plan.status.observation import Snapshot
from ovenbird.plan.status.rules.hosts import host_rules

OWN = Installation(host="h2", id="a1", begins_s=100)
REMOVAL = Removal(cluster_uuid="ours", host="h2", id="a1", removed_s=900, last_begins_s=200)
REMOVED = Answer(standing=Standing.REMOVED, cluster_uuid="ours", removal=REMOVAL)
MEMBER = Answer(standing=Standing.MEMBER, cluster_uuid="ours")


def believed(*responses: Response, own: Installation = OWN) -> Standing:
    return conclude(own, "ours", responses).standing


def test_only_a_record_means_removed() -> None:
    assert standing_in(Records(is_current=True, is_declared=False)) is Standing.UNDECLARED
    assert standing_in(Records(is_current=False, is_declared=False)) is Standing.UNKNOWN
    assert standing_in(Records(is_current=False, is_declared=True, has_ended=True)) is Standing.REMOVED


def test_host_that_is_replacing_its_own_certificate_is_not_removed() -> None:
    records = Records(is_current=True, is_declared=True, has_ended=True, is_rejoining=True)
    assert standing_in(records) is Standing.UNKNOWN


def test_the_cluster_outweighs_removed_hosts_that_confirm_each_other() -> None:
    responses = [Response(answer=answer, is_authenticated=True) for answer in (MEMBER, MEMBER, REMOVED)]
    assert {believed(*order) for order in itertools.permutations(responses)} == {Standing.REMOVED}


@given(st.lists(st.tuples(st.sampled_from(Standing), st.booleans())))
def test_unauthenticated_peers_are_never_believed(claims: list[tuple[Standing, bool]]) -> None:
    responses = [
        Response(answer=replace(REMOVED, standing=standing, members=()), is_authenticated=False, has_other_ca=other)
        for standing, other in claims
    ]
    answer = conclude(OWN, "ours", responses)
    assert answer.standing in (Standing.UNKNOWN, Standing.OTHER_CA)
    assert not are_released(answer, ["nb:1111"])


def test_another_cluster_with_the_same_ca_is_not_believed() -> None:
    other = replace(REMOVED, cluster_uuid="theirs", removal=replace(REMOVAL, cluster_uuid="theirs"))
    assert believed(Response(answer=other, is_authenticated=True)) is Standing.UNKNOWN
    assert believed(Response(answer=other, is_authenticated=False, is_signed=True)) is Standing.UNKNOWN


@pytest.mark.parametrize(
    ("own", "applies"),
    [
        (OWN, True),
        (replace(OWN, id="b2"), False),  # the name was reused, by a host whose clock is behind
        (replace(OWN, host="h3"), False),
        (replace(OWN, id=""), True),
        (replace(OWN, id="", begins_s=201), False),
    ],
)
def test_signed_record_removes_only_its_own_installation(own: Installation, applies: bool) -> None:
    response = Response(answer=REMOVED, is_authenticated=False, has_other_ca=True, is_signed=True)
    assert believed(response, own=own) is (Standing.REMOVED if applies else Standing.OTHER_CA)


def test_members_keep_running_while_the_cluster_may_count_them() -> None:
    own = ["nb:1111", "sb:2222"]
    assert not are_released(REMOVED, own)
    assert not are_released(replace(REMOVED, members=("nb:aaaa", "sb:2222")), own)
    assert are_released(replace(REMOVED, members=("nb:aaaa", "sb:1111")), own)


@pytest.mark.parametrize(
    ("standing", "has_address", "force", "expected"),
    [
        (Standing.MEMBER, True, False, ("is_member", False, False)),
        (Standing.MEMBER, True, True, ("is_member", False, False)),
        (Standing.MEMBER, False, False, ("membership_unknown", False, False)),
        (Standing.MEMBER, False, True, ("", True, True)),
        (Standing.DUPLICATE, False, False, ("", True, True)),
        (Standing.DUPLICATE, True, False, ("", True, True)),
        (Standing.REMOVED, True, False, ("", True, True)),
        (Standing.OTHER_CA, True, False, ("", False, False)),
        (Standing.UNKNOWN, True, False, ("membership_unknown", False, False)),
        (Standing.UNKNOWN, False, False, ("membership_unknown", False, False)),
        (Standing.UNKNOWN, True, True, ("", False, False)),
        (Standing.UNKNOWN, False, True, ("", True, False)),
    ],
)
def test_reset(standing: Standing, has_address: bool, force: bool, expected: tuple[str, bool, bool]) -> None:
    plan = plan_reset(standing, has_address=has_address, agent_runs=True, force=force)
    assert (plan.refusal, plan.stops_forwarding, plan.deletes_ca_key) == expected


def test_stopping_the_agent_of_a_member_does_not_replace_force() -> None:
    refusals = [
        plan_reset(Standing.MEMBER, has_address=True, agent_runs=False, force=force).refusal for force in (False, True)
    ]
    assert refusals == ["is_member", ""]


@pytest.mark.parametrize(("boots", "is_duplicated"), [("aab", False), ("abc", False), ("aba", True), ("abbaa", True)])
def test_only_a_returning_boot_id_means_two_machines(boots: str, is_duplicated: bool) -> None:
    state, old = DeclaredState(), None
    for at_s, boot_id in enumerate(boots):
        new = {"name": "h2", "address": "", "roles": frozenset(), "physnets": frozenset(), "facts": ""}
        new |= {"boot_id": boot_id, "heartbeat_s": at_s}
        state.feed([("Node", old, new)])
        old = new
    assert state.nodes["h2"].is_duplicated is is_duplicated


def test_stray_machines_degrade_the_status() -> None:
    snapshot = Snapshot(
        cluster="blue", observer="h1", at_s=0, second_cluster={"h2": "10.0.0.2"}, duplicated=frozenset({"h4"})
    )
    found = {(reason.rule, reason.subject) for reason in host_rules(snapshot)}
    assert found == {("host.second_cluster", "10.0.0.2"), ("host.duplicate", "h4")}
