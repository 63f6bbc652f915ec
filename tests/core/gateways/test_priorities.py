"""The exact lists and priorities that are written to NB, for declared and for foreign routers."""

from dataclasses import replace

import pytest
from tests.core.gateways.control_room import ControlRoom, declared_router, foreign_port, gateway_list
from tests.core.gateways.decision_support import room_with, seeing
from tests.core.gateways.foreign_lists_support import listed, ordered

from ovenbird.plan.gateways.foreign.lists import edits
from ovenbird.plan.gateways.order.assignment import renumbered, schedule
from ovenbird.plan.gateways.requirements import RouterNeed
from ovenbird.plan.gateways.values import MAX_PRIORITY
from ovenbird.plan.objects.rows import Gateway, Placement

GATEWAYS = [Gateway(name=name, physnets=frozenset({"ext"})) for name in "abc"]
NEED = RouterNeed(name="r", physnet="ext")


def orders(scheduled):
    return {name: "".join(gateway for gateway, _ in members) for name, members in scheduled.placement.routers.items()}


@pytest.mark.parametrize(
    ("before", "priorities"),
    [
        ((("a", 20),), [20, 10, 0]),
        ((("a", 19),), [100, 90, 80]),
        ((("a", MAX_PRIORITY), ("b", 10)), [MAX_PRIORITY, 10, 0]),
        ((("a", 50), ("b", 50)), [100, 90, 80]),
    ],
)
def test_existing_priorities_stay_if_they_descend_and_leave_space(before, priorities):
    assert renumbered(before, "abc") == tuple(zip("abc", priorities, strict=True))


def test_shortened_list_keeps_its_priorities_and_a_reordered_one_gets_new_ones():
    before = ("a", 7), ("b", 5), ("c", 3)
    assert renumbered(before, "ab") == before[:2]
    assert renumbered(before, "ba") == (("b", 100), ("a", 90))


@pytest.mark.parametrize(("active", "order"), [("a", "a"), ("c", "ac"), (None, "abc")])
def test_surplus_gateway_stays_while_it_is_or_may_be_active(active, order):
    before = Placement(routers={"r": (("a", 100), ("b", 90), ("c", 80))})
    assert orders(schedule([replace(NEED, count=1)], GATEWAYS, before, active_gateways={"r": active})) == {"r": order}


def test_restored_router_stays_on_the_gateway_that_still_serves_it():
    assert orders(schedule([NEED], GATEWAYS, Placement(), active_gateways={"r": "c"})) == {"r": "cab"}


@pytest.mark.parametrize("avoided", [{"excluded": frozenset("a")}, {"avoided": {"r": frozenset("a")}}])
def test_gateway_that_is_out_of_service_is_chosen_last_and_does_not_count_as_a_standby(avoided):
    assert orders(schedule([NEED], GATEWAYS, Placement(), **avoided)) == {"r": "bca"}
    before = Placement(routers={"r": (("b", 100), ("a", 90))})
    assert orders(schedule([replace(NEED, count=2)], GATEWAYS, before, **avoided)) == {"r": "bac"}


def test_router_that_has_failed_over_still_counts_as_load_of_its_preferred_gateway():
    before = Placement(routers={"r": (("b", 100), ("a", 90))}, preferred={"r": "a"})
    scheduled = schedule([NEED, replace(NEED, name="s")], GATEWAYS[:2], before)
    assert (orders(scheduled), scheduled.placement.preferred) == ({"r": "ba", "s": "ba"}, {"r": "a", "s": "b"})


def test_each_of_the_routers_that_share_an_order_counts_as_load():
    needs = [replace(NEED, name=name, together="ext") for name in "pq"] + [replace(NEED, name=name) for name in "rs"]
    assert orders(schedule(needs, GATEWAYS[:2], Placement())) == {"p": "ab", "q": "ab", "r": "ba", "s": "ba"}


def test_router_without_a_gateway_names_everything_that_it_needs_and_holds_up_no_other():
    demanding = RouterNeed(name="q", physnet="ext", zones=frozenset({"west", "east"}), inward=frozenset({"ext", "dmz"}))
    scheduled = schedule([demanding, NEED], GATEWAYS, Placement())
    assert orders(scheduled) == {"r": "abc"}
    assert [unplaced.detail for unplaced in scheduled.unplaced] == [
        "Router/q has no gateway: none of a, b, c has an uplink to ext and dmz in zone east or west"
    ]


def test_bfd_keeps_running_between_separated_gateways_until_they_share_their_groups_again():
    room = room_with("declared")
    room.facts |= {"g1": seeing(g2=False, n1=True), "g2": seeing(g1=False, n1=True)}
    room.run(2)
    assert (room.nb.vacant, room.nb.watched, room.nb.partitioned) == ({"r"}, {"ext": ("g1", "g2")}, {"partition g1 g2"})
    room.facts |= {"g1": {}, "g2": {}}
    room.run(13)
    assert (room.nb.vacant, room.nb.watched, room.nb.partitioned) == (set(), {}, set())


@pytest.mark.parametrize("kind", ["declared", "foreign"])
def test_of_two_separated_gateways_the_router_keeps_the_one_with_an_uplink(kind):
    room = room_with(kind)
    room.facts |= {"g1": seeing(g2=False, n1=True), "g2": seeing(g1=False, n1=True)}
    room.run(2)
    room.failing["g1"] = {"uplink"}
    room.run(1)
    assert (room.order("r"), [cause.value for _, _, cause in room.promotions]) == (("g2",), ["unfit"])


def test_gateway_ports_of_an_active_active_router_start_on_different_gateways():
    room = ControlRoom(declared_router("a", mode="active-active"), declared_router("b", mode="shared"))
    room.run(1)
    needs = [port.need for port in room.state.orders.ports.declared.values()]
    assert [(need.name, need.apart, need.together) for need in needs] == [
        ("a_1", "a", ""),
        ("a_2", "a", ""),
        ("b", "", "ext"),
    ]
    assert (room.active("a_1"), room.active("a_2")) == ("g1", "g2")


def test_foreign_router_does_not_move_to_a_gateway_without_its_physical_network():
    room = ControlRoom(foreign=[foreign_port("r", gateway_list("list", ("g1", "g2")), physnet="old")])
    room.drained = {"g1"}
    room.run(2)
    assert room.active("r") == "g1"
    hosts = tuple(replace(host, bridge_mappings={"old": "br0"}) for host in room.cluster.hosts)
    room.cluster = replace(room.cluster, hosts=hosts)
    room.run(2)
    assert room.active("r") == "g2"


@pytest.mark.parametrize(
    ("owners", "order", "rows"),
    [
        ((30, 20, 10), ("g3", "g1", "g2"), [(9, "30:9"), (8, "20:8"), (31, "10:31")]),
        ((30, 20, 10), ("g1", "g3", "g2"), [(30, ""), (9, "20:9"), (10, "")]),
        ((0, 0, 0), ("g1", "g2", "g3"), [(2, "0:2"), (1, "0:1"), (0, "")]),
    ],
)
def test_foreign_list_changes_no_more_than_necessary_and_records_the_owners_priorities(owners, order, rows):
    assert [(member.priority, member.mark) for member in ordered(listed(*owners), order).members] == rows


def test_removing_an_outdated_record_is_no_change_of_the_list():
    gateways = listed(30, 20)
    marked = replace(gateways, members=(replace(gateways.members[0], mark="5:7"), gateways.members[1]))
    assert [edit.changes_list for edit in edits(marked, ("g1", "g2"))] == [False]
    assert [edit.changes_list for edit in edits(gateways, ("g1",))] == [True]
