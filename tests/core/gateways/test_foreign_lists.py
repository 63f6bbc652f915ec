"""Edits of other systems' gateway lists give the wanted order, and can always be undone."""

from dataclasses import replace

from hypothesis import given
from hypothesis import strategies as st
from tests.core.gateways.foreign_lists_support import HOSTS, listed, member, ordered

from ovenbird.model.cluster import Cluster
from ovenbird.plan.gateways.foreign.lists import (
    TABLES,
    GatewayList,
    applied,
    edits,
    foreign_ports,
    network_group_edits,
    unlinked_group_edits,
)
from ovenbird.plan.gateways.foreign.states import MAX_OVERWRITES, OVERWRITES_WITHIN_S, Dispute
from ovenbird.plan.gateways.values import MAX_PRIORITY, Gateways

PRIORITIES = st.lists(
    st.one_of(st.integers(0, 5), st.integers(MAX_PRIORITY - 2, MAX_PRIORITY), st.integers(0, MAX_PRIORITY)),
    min_size=len(HOSTS),
    max_size=len(HOSTS),
)
ORDERS = st.permutations(HOSTS).flatmap(lambda hosts: st.integers(1, len(HOSTS)).map(lambda n: tuple(hosts[:n])))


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


def following(group: GatewayList, router: GatewayList, seen: Gateways | None = None) -> GatewayList:
    return applied(group, network_group_edits(group, router, seen))


def copy_of(router: GatewayList) -> GatewayList:
    """Return the network group that Neutron would write now."""
    return listed(*(each.priority for each in router.members))


@given(PRIORITIES, PRIORITIES, st.lists(st.tuples(ORDERS, st.booleans()), min_size=1, max_size=4))
def test_network_group_has_its_routers_order_whenever_neutron_copies_it(priorities, stale, steps):
    router, group = listed(*priorities), listed(*stale)
    for order, is_copied in (*steps, (router.owner_order, False)):
        group = copy_of(router) if is_copied else group
        router = ordered(router, order)
        group = following(group, router)
        assert group.order == order
        assert network_group_edits(group, router) == ()
    assert not group.is_edited


def test_network_group_gets_back_its_own_priorities_but_never_those_of_a_drain():
    router = listed(2, 1)
    drained = ordered(router, ("g2", "g1"))
    assert following(following(listed(900, 800), drained), router) == listed(900, 800)
    assert following(copy_of(drained), router) == router


def test_network_group_keeps_its_own_members():
    router = listed(3, 2, 1)
    partial = replace(router, members=(member("g1", 3), member("g3", 1), member("g4", 0)))
    assert following(partial, ordered(router, ("g2", "g3", "g1"))).order == ("g3", "g1", "g4")
    assert following(listed(3), ordered(router, ("g2", "g3"))) == listed(3)


def test_network_group_whose_gateway_would_lose_its_last_peer_has_no_other_member():
    two, three, g1, g2 = listed(2, 1), listed(3, 2, 1), frozenset({"g1"}), frozenset({"g2"})
    assert following(two, two, Gateways()) == two
    assert following(three, three, Gateways(drained=g2)) == three
    assert following(two, two, Gateways(dead=g1 | g2)) == two
    assert following(two, two, Gateways(dead=g1)).order == ("g2",)
    alone = following(two, two, Gateways(drained=g2))
    assert alone.order == ("g1",)
    assert following(alone, two, Gateways(drained=g2, dead=g1)).order == ("g2",)
    assert following(alone, two, Gateways()) == alone
    assert following(alone, two, Gateways(healthy_since_s={"g2": 0})) == following(alone, two) == two


def neutron_rows(ids: dict[str, str], *, mark: str = "") -> dict:
    """Return a router with two gateway ports, and a group that has the priorities of the second."""
    tables: dict = {table: {} for table in TABLES}

    def rows(table: str, name: str, priorities: tuple[int, int], marks: dict[str, str]) -> frozenset[str]:
        for host, priority in zip(HOSTS, priorities, strict=False):
            tables[table][name + host] = {"chassis_name": host, "priority": priority, "external_ids": marks}
        return frozenset(name + host for host in HOSTS[:2])

    tables["Logical_Router"]["r"] = {"name": "neutron-r", "ports": {"a", "b"}, "options": {}, "external_ids": {}}
    for name, priorities in (("a", (2, 1)), ("b", (1, 2))):
        port = {"name": name, "mac": "", "networks": (), "ha_chassis_group": None, "external_ids": {}}
        tables["Logical_Router_Port"][name] = port | {"gateway_chassis": rows("Gateway_Chassis", name, priorities, {})}
    members = rows("HA_Chassis", "n", (1, 2), {"ovenbird-priority": mark} if mark else {})
    tables["HA_Chassis_Group"]["n"] = {"name": "neutron-n", "ha_chassis": members, "external_ids": ids}
    return tables


LINKED = {"neutron:router_id": "r", "neutron:network_id": "n"}
NAMES = Cluster(name="blue", hosts=()).chassis_names


def test_only_a_group_with_both_ids_follows_and_only_the_port_that_it_copies():
    def followed(ids: dict[str, str]) -> list[str]:
        ports = foreign_ports(neutron_rows(ids), {"cr-a": "ext", "cr-b": "ext"}, NAMES)
        return [port.port for port in ports.values() if port.network_groups]

    assert followed(LINKED) == ["b"]
    assert followed({"neutron:router_id": "r"}) == followed({"neutron:network_id": "n"}) == []
    assert followed(LINKED | {"neutron:router_id": "other"}) == []


def test_edited_group_is_restored_when_it_loses_its_router():
    assert unlinked_group_edits(neutron_rows(LINKED, mark="5:1"), NAMES) == ()
    for ids in ({"neutron:network_id": "n"}, LINKED | {"neutron:router_id": "deleted"}):
        found = unlinked_group_edits(neutron_rows(ids, mark="5:1"), NAMES)
        assert [(edit.after.priority, edit.after.mark) for edit in found] == [(5, ""), (2, "")]
