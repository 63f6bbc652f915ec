"""Edits of other systems' gateway lists give the wanted order, and can always be undone."""

from __future__ import annotations

from dataclasses import replace

from hypothesis import given
from hypothesis import strategies as st

from ovenbird.plan.gateways.foreign_lists import GatewayList, Member, applied, edits
from ovenbird.plan.gateways.foreign_states import MAX_OVERWRITES, OVERWRITES_WITHIN_S, Dispute
from ovenbird.plan.gateways.placement import MAX_PRIORITY

HOSTS = ("g1", "g2", "g3", "g4")
PRIORITIES = st.lists(
    st.one_of(st.integers(0, 5), st.integers(MAX_PRIORITY - 2, MAX_PRIORITY), st.integers(0, MAX_PRIORITY)),
    min_size=len(HOSTS),
    max_size=len(HOSTS),
)
ORDERS = st.permutations(HOSTS).flatmap(lambda hosts: st.integers(1, len(HOSTS)).map(lambda n: tuple(hosts[:n])))


def member(host: str, priority: int, uuid: str = "") -> Member:
    return Member(table="HA_Chassis", uuid=uuid or host, host=host, chassis_name=f"id-{host}", priority=priority)


def listed(*priorities: int) -> GatewayList:
    members = tuple(map(member, HOSTS, priorities))
    return GatewayList(uuid="group", table="HA_Chassis_Group", column="ha_chassis", sb_name="group", members=members)


def ordered(gateways: GatewayList, order: tuple[str, ...]) -> GatewayList:
    return applied(gateways, edits(gateways, order))


def written(gateways: GatewayList, host: str, priority: int) -> GatewayList:
    """Return a list after its owner has set one priority."""
    members = (replace(each, priority=priority) if each.host == host else each for each in gateways.members)
    return replace(gateways, members=tuple(members))


@given(PRIORITIES, st.lists(ORDERS, min_size=1, max_size=4))
def test_any_sequence_of_orders_is_reached_once_and_then_restored_exactly(priorities, orders):
    original = gateways = listed(*priorities)
    for order in orders:
        gateways = ordered(gateways, order)
        assert gateways.order == order
        assert gateways.owner_order == original.owner_order
        assert all(0 <= each.priority <= MAX_PRIORITY for each in gateways.members)
        assert edits(gateways, order) == ()
    assert ordered(gateways, original.owner_order) == original


@given(st.lists(st.integers(1, MAX_PRIORITY - 1), min_size=2, max_size=2, unique=True), st.sampled_from(HOSTS[:2]))
def test_owner_that_writes_one_of_its_priorities_again_does_not_move_the_router(priorities, host):
    original = listed(*priorities)
    moved = ordered(original, original.order[::-1])
    assert written(moved, host, priorities[HOSTS.index(host)]).order == moved.order


def test_new_priority_of_the_owner_is_the_one_that_is_restored():
    drained = ordered(listed(20, 10), ("g2", "g1"))
    again = ordered(written(drained, "g1", 90), ("g2", "g1"))
    assert again.order == ("g2", "g1")
    assert ordered(again, again.owner_order) == listed(90, 10)


def test_removed_row_is_deleted_if_the_owner_has_added_the_gateway_again():
    without = ordered(listed(20, 10), ("g2",))
    added = replace(without, members=(*without.members, member("g1", 5, "new")))
    restored = ordered(added, added.owner_order)
    assert {(each.uuid, each.priority, each.mark) for each in restored.members} == {("g2", 10, ""), ("new", 5, "")}


def test_malformed_record_counts_as_the_owners_priority():
    for mark in ("x:7", ":7", "7", "²:7", "9" * 5000 + ":7", "3:8"):
        assert replace(member("g1", 7), mark=mark).owner_priority == 7


def test_list_is_left_to_an_owner_that_keeps_overwriting_it_until_the_reason_changes():
    quick = slow = Dispute("drain")
    for number in range(MAX_OVERWRITES):
        assert not quick.is_lost
        quick, slow = quick.overwritten(number), slow.overwritten(number * OVERWRITES_WITHIN_S)
    assert quick.about("drain").is_lost
    assert not quick.about("uplink").is_lost
    assert not slow.is_lost
