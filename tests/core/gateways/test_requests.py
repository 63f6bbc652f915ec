"""What `gateway drain`, `undrain`, `move` and `rebalance` predict, and what they say when they refuse."""

from dataclasses import replace

import pytest

from ovenbird.model.errors import OvenbirdError
from ovenbird.model.objects.kinds import Router, RouterExternal, RouterGateways
from ovenbird.plan.gateways.order.rebalance import Assignment, Move, rebalance
from ovenbird.plan.gateways.order.requests import PendingFailback, drain_moves, rebalancing, single_move, undrain_moves
from ovenbird.plan.gateways.values import Failback, Gateways, RouterState
from ovenbird.plan.objects.gateway_ports import gateway_port_names

NAMES = ("g1", "g2", "g3")
HEALTHY = Gateways(healthy_since_s=dict.fromkeys(NAMES, 0.0))
ROUTER = RouterState(name="r1", order=("g1", "g2"), eligible=frozenset({"g1", "g2"}), preferred="g1", active="g1")
FRONT = replace(ROUTER, name="frontend")
FOREIGN = replace(ROUTER, mode="foreign", count=2)


def refusal(request, *arguments, **options):
    with pytest.raises(OvenbirdError) as raised:
        request(*arguments, **options)
    error = raised.value
    return error.code, error.subject, error.message, error.evidence, error.hint


def routers(count, like=ROUTER):
    return [replace(like, name=f"r{number}") for number in range(1, count + 1)]


def test_drain_moves_the_routers_that_are_active_or_first_on_the_gateway():
    failing_over = replace(ROUTER, name="r2", active="g2")
    elsewhere = replace(failing_over, name="r3", order=("g2", "g1"))
    assert drain_moves("g1", NAMES, [failing_over, ROUTER, elsewhere], HEALTHY, force=False) == (
        Move("r1", "g1", "g2"),
        Move("r2", "g1", "g2"),
    )


SEE_LIST = "see `ovenbird gateway list` for unhealthy gateways"
NO_HEALTHY = "router(s) have no other gateway that is known to be healthy"


@pytest.mark.parametrize(
    ("names", "there", "gateways", "reason", "evidence", "remedy"),
    [
        (NAMES, routers(6), Gateways(), f"6 {NO_HEALTHY}", "r1, r2, r3, r4, r5 and 1 more", SEE_LIST),
        (NAMES, routers(5, FOREIGN), Gateways(), f"5 {NO_HEALTHY}", "r1, r2, r3, r4, r5", SEE_LIST),
        (
            NAMES,
            [replace(FOREIGN, order=("g1",), eligible=frozenset({"g1"}), count=1)],
            HEALTHY,
            f"1 {NO_HEALTHY}",
            "r1",
            "give r1 a second gateway in the system that created it",
        ),
        (["g1"], [], HEALTHY, "no other gateway is in service", "drained or unhealthy: none", SEE_LIST),
        (
            NAMES,
            [],
            replace(HEALTHY, drained=frozenset({"g3"}), avoided=frozenset({"g2"})),
            "no other gateway is in service",
            "drained or unhealthy: g2, g3",
            SEE_LIST,
        ),
    ],
)
def test_refused_drain_says_what_is_in_the_way(names, there, gateways, reason, evidence, remedy):
    hint = f"{remedy}; with --force, routers that cannot move stay on this one"
    expected = "last_gateway", "g1", f"g1 cannot be drained: {reason}", evidence, hint
    assert refusal(drain_moves, "g1", names, there, gateways, force=False) == expected


@pytest.mark.parametrize(("names", "listed"), [(NAMES, "g1, g2, g3"), ((), "none")])
def test_request_for_a_host_that_is_no_gateway_lists_the_gateways(names, listed):
    expected = "not_found", "n1", "n1 is not a gateway", "", f"the gateways are: {listed}"
    assert refusal(drain_moves, "n1", names, [], HEALTHY, force=True) == expected
    assert refusal(undrain_moves, "n1", names, [], HEALTHY) == expected
    assert refusal(single_move, "r1", "n1", names, [], HEALTHY, force=True) == expected


def test_undrain_predicts_each_failback_with_its_delay():
    moved = replace(ROUTER, order=("g2", "g3", "g1"), active="g3")
    there = [
        replace(moved, name="r2", failback=Failback.PREEMPT, active=None),
        moved,
        replace(moved, name="manual", failback=Failback.MANUAL),
        replace(ROUTER, name="stayed"),
    ]
    assert undrain_moves("g1", NAMES, there, replace(HEALTHY, drained=frozenset({"g1"}))) == (
        PendingFailback(move=Move("r1", "g3", "g1"), after_s=60),
        PendingFailback(move=Move("r2", "g2", "g1"), after_s=0),
    )


@pytest.mark.parametrize(
    ("router", "gateways", "to", "expected"),
    [
        (
            replace(ROUTER, partitioned=frozenset({"g3"})),
            HEALTHY,
            "g3",
            (
                "apart",
                "g3 was removed from the HA chassis group of Router/r1: it cannot reach g1",
                "",
                "see `ovenbird status` for the cause; the gateway rejoins automatically when it is resolved",
            ),
        ),
        (
            FOREIGN,
            HEALTHY,
            "g3",
            (
                "not_eligible",
                "g3 is not one of the gateways of the foreign router r1",
                "its gateways: g1, g2",
                "add the gateway in the system that created the router",
            ),
        ),
        (
            ROUTER,
            HEALTHY,
            "g3",
            (
                "not_eligible",
                "g3 has no uplink to the external network of Router/r1, or is not in one of the router's zones",
                "eligible gateways: g1, g2",
                "",
            ),
        ),
        (
            FOREIGN,
            replace(HEALTHY, drained=frozenset({"g2"})),
            "g2",
            ("excluded", "g2 is drained", "", "run `ovenbird gateway undrain g2` first"),
        ),
        (
            replace(ROUTER, avoided=frozenset({"g2"})),
            HEALTHY,
            "g2",
            (
                "excluded",
                "g2 is unhealthy for Router/r1",
                "",
                "see `ovenbird describe router r1` for the failed health checks",
            ),
        ),
        (
            ROUTER,
            Gateways(),
            "g2",
            (
                "not_good",
                "g2 is not known to be healthy",
                "",
                "see `ovenbird gateway list` for the reason; --force makes it the preferred gateway anyway, and the "
                "router moves once it is healthy",
            ),
        ),
    ],
)
def test_refused_move_says_why_and_what_to_do(router, gateways, to, expected):
    code, subject, *texts = refusal(single_move, "r1", to, NAMES, [router], gateways, force=False)
    assert (subject, (code, *texts)) == (to, expected)


def test_move_of_an_unknown_router_helps_to_find_the_name():
    spec = Router(external=RouterExternal(network="public"), gateways=RouterGateways(mode="active-active"))
    ports = [replace(ROUTER, name=name) for name in gateway_port_names("edge", spec)]

    def texts(name, there=(*ports, FRONT)):
        code, _, message, _, hint = refusal(single_move, name, "g2", NAMES, there, HEALTHY, force=False)
        assert code == "not_found"
        return message, hint

    assert texts("edge") == (
        "Router/edge has several gateway ports",
        f"move one of them: {ports[0].name}, {ports[1].name}",
    )
    foreign = "; routers of other systems can be moved only with `manage_foreign_routers` in the Cluster"
    assert texts("x", []) == ("Router/x has no gateway to move from", f"see `ovenbird gateway list`{foreign}")
    assert "frontend" in texts("frontned")[1]


@pytest.mark.parametrize(
    ("active", "to", "moves"),
    [
        ("g1", "g1", ()),
        (None, "g1", ()),
        (None, "g2", (Move("r1", "g1", "g2"),)),
        ("g2", "g1", (Move("r1", "g2", "g1"),)),
        ("g2", "g2", (Move("r1", "g2", "g2"),)),
    ],
)
def test_move_is_needed_unless_the_gateway_is_first_and_no_other_is_active(active, to, moves):
    assert single_move("r1", to, NAMES, [FRONT, replace(ROUTER, active=active)], Gateways(), force=True) == moves


FAILED_OVER = replace(ROUTER, preferred="g2")


@pytest.mark.parametrize(
    ("second", "gateways", "moved"),
    [
        pytest.param(FAILED_OVER, HEALTHY, [], id="it will fail back"),
        pytest.param(replace(FAILED_OVER, failback=Failback.MANUAL), HEALTHY, ["r2"], id="it will not"),
        pytest.param(replace(ROUTER, requested="g2", failback=Failback.MANUAL), HEALTHY, [], id="it was asked to move"),
        pytest.param(replace(ROUTER, preferred="g3"), HEALTHY, ["r2"], id="it prefers one that is not eligible"),
        pytest.param(replace(FAILED_OVER, avoided=frozenset({"g2"})), HEALTHY, ["r1"], id="or one that is unhealthy"),
        pytest.param(ROUTER, replace(HEALTHY, weights={"g1": 2}), [], id="the gateway has twice the weight"),
        pytest.param(ROUTER, Gateways(healthy_since_s={"g1": 0}), [], id="the other is not known to be healthy"),
    ],
)
def test_rebalance_counts_a_router_where_it_will_end_up(second, gateways, moved):
    moves = rebalancing([ROUTER, replace(second, name="r2")], gateways)
    assert moves == tuple(Move(name, "g1", "g2") for name in moved)


def test_rebalance_fills_the_emptiest_gateway_from_the_fullest_that_has_a_router_for_it():
    def on(gateway, count, candidates):
        names = (f"{gateway}-{number}" for number in range(count))
        return [
            Assignment(router=name, at=gateway, preferred=gateway, candidates=frozenset(candidates)) for name in names
        ]

    assert rebalance(on("a", 2, "abc") + on("b", 3, "abc")) == (Move("b-0", "b", "c"),)
    assert rebalance(on("a", 1, "abc") + on("b", 3, "abc")) == (Move("b-0", "b", "c"),)
    assert rebalance(on("a", 3, "a") + on("b", 2, "bc")) == (Move("b-0", "b", "c"),)
