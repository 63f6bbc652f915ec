"""ECMP routes with a dead next hop: withdrawal, recovery, and the resulting NB rows."""

from dataclasses import replace

import pytest
from tests.core.samples import BLUE, CONTEXT, PUBLIC, R1, SAMPLE, VM2

from ovenbird.model.cluster import GatewaySettings
from ovenbird.model.ipv6 import derived_address6
from ovenbird.model.objects.kinds import Declared, Route, RouterGateways
from ovenbird.plan.gateways.health.checks import State
from ovenbird.plan.gateways.hysteresis import HoldDown
from ovenbird.plan.gateways.ports import read_ports
from ovenbird.plan.gateways.requirements import Requirements
from ovenbird.plan.gateways.routes.ecmp import (
    alternatives,
    evaluate,
    installed,
    shared_hops,
    workload_hops,
    workload_state,
)
from ovenbird.plan.gateways.routes.next_hops import hops_to_probe, shared_vias
from ovenbird.plan.northbound.compile import compile_object
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.objects.rows import UNREACHABLE_HOPS_KEY

OK, BAD, UNKNOWN = State.OK, State.BAD, State.UNKNOWN
HOP = ("r1", "172.16.0.50")
HOLD_DOWN = HoldDown.of(GatewaySettings())
THERE, ELSEWHERE = "10.50.0.0/16", "10.20.0.0/16"
ROUTES = (
    Route(to=THERE, via="172.16.0.50"),
    Route(to=THERE, via="172.16.0.51"),
    Route(to=ELSEWHERE, via="192.168.1.12"),
)


def router(mode: str = "active-standby") -> Declared:
    others = ("172.16.0.2",) if mode == "active-active" else ()
    spec = R1.spec.model_copy(update={"routes": ROUTES, "gateways": RouterGateways.model_validate({"mode": mode})})
    return replace(R1, spec=spec, assigned=replace(R1.assigned, others=others))


def inventory(mode: str = "active-standby") -> Inventory:
    return Inventory([each for each in SAMPLE if each.key != R1.key] + [router(mode)])


def test_dead_next_hop_is_withdrawn_immediately_and_restored_after_a_growing_hold_down():
    found, now_s, waits = {}, 0.0, []
    for _ in range(3):
        found = evaluate({HOP: BAD}, found, now_s, HOLD_DOWN, {})
        assert found[HOP].is_withdrawn
        began_s = now_s = now_s + 1
        while found[HOP].is_withdrawn:
            found = evaluate({HOP: OK}, found, now_s, HOLD_DOWN, {})
            now_s += 1
        waits.append(now_s - began_s - 1)
    assert waits == [10, 20, 40]


def test_unknown_state_neither_withdraws_nor_restores():
    assert evaluate({HOP: UNKNOWN}, {}, 0, HOLD_DOWN, {}) == {}
    found = evaluate({HOP: BAD}, {}, 0, HOLD_DOWN, {})
    for now_s in (1, 100, 1000):
        found = evaluate({HOP: UNKNOWN}, found, now_s, HOLD_DOWN, {})
        assert found[HOP].is_withdrawn
    assert evaluate({}, found, 1001, HOLD_DOWN, {}) == {}, "it is no longer declared"


@pytest.mark.parametrize("late_s", [0, 2, 9, 30])
def test_next_hops_that_return_one_after_the_other_lose_no_route_that_works(late_s):
    other, ecmp, found = ("r1", "172.16.0.51"), alternatives(inventory()), {}
    routes = [(route.to, route.via) for route in ROUTES[:2]]
    for now_s in range(60):
        states = {HOP: OK if now_s >= 5 else BAD, other: OK if now_s >= 5 + late_s else BAD}
        was_installed = installed(routes, frozenset(via for (_, via), hop in found.items() if hop.is_withdrawn))
        found = evaluate(states, found, now_s, HOLD_DOWN, ecmp)
        now = installed(routes, frozenset(via for (_, via), hop in found.items() if hop.is_withdrawn))
        assert [via for _, via in set(was_installed) - set(now) if states["r1", via] is OK] == []
    assert now == tuple(routes)


def test_route_is_withdrawn_only_while_its_prefix_has_another():
    routes = [(route.to, route.via) for route in ROUTES]
    assert installed(routes, frozenset({"172.16.0.50"})) == tuple(routes[1:])
    assert installed(routes, frozenset({"172.16.0.50", "172.16.0.51"})) == tuple(routes)
    assert installed(routes, frozenset({"192.168.1.12"})) == tuple(routes)


def test_nb_rows_omit_the_withdrawn_route_and_record_it():
    placement = replace(CONTEXT.placement, unreachable_hops={"r1": frozenset({"172.16.0.50"})})
    rows = compile_object(R1.key, inventory(), replace(CONTEXT, placement=placement))
    vias = {row.columns["nexthop"] for row in rows if row.table == "Logical_Router_Static_Route"}
    assert "172.16.0.51" in vias
    assert "172.16.0.50" not in vias
    (group,) = [row for row in rows if row.table == "HA_Chassis_Group"]
    assert group.columns["external_ids"][UNREACHABLE_HOPS_KEY] == "172.16.0.50"


def test_each_gateway_router_has_the_routes_that_work_from_its_gateway():
    order = (("gw1", 100), ("gw2", 90))
    silent = {"r1_1": frozenset({"172.16.0.50"}), "r1_2": frozenset({"172.16.0.51"})}
    placement = replace(CONTEXT.placement, routers={"r1_1": order, "r1_2": order}, unreachable_hops=silent)
    rows = compile_object(R1.key, inventory("active-active"), replace(CONTEXT, placement=placement))
    names = {row.uuid: row.columns["name"] for row in rows if row.table == "Logical_Router"}
    found = {
        (names[row.parent.uuid], row.columns["nexthop"])
        for row in rows
        if row.table == "Logical_Router_Static_Route" and row.parent and row.columns["ip_prefix"] == THERE
    }
    assert {each for each in found if each[0] != "r1"} == {("r1_1_gw", "172.16.0.51"), ("r1_2_gw", "172.16.0.50")}


def test_gateways_and_controller_use_the_same_measurement_names():
    spec = PUBLIC.spec
    networks = {"public": spec.model_dump(mode="json")}
    probed = hops_to_probe(networks, [router().spec.model_dump(mode="json")])
    assert {hop.address for hop in probed.values()} == {spec.gateway, "172.16.0.50", "172.16.0.51"}
    assert set(shared_hops(inventory()).values()) <= probed.keys()
    need = read_ports(inventory(), {}, manages_foreign=False).requirements["r1"]
    assert need.next_hops | need.routes == probed.keys()
    assert hops_to_probe({"public": {"cidr": "?"}}, [{"external": 3, "routes": [{}]}]) == {}


def test_gateway_ports_that_share_an_order_share_their_requirements():
    alone = replace(R1, name="r2", assigned=replace(R1.assigned, mac="0a:00:00:00:00:77"))
    shared = [
        replace(each, spec=each.spec.model_copy(update={"gateways": RouterGateways(mode="shared")}))
        for each in (router(), alone)
    ]
    others = [declared for declared in SAMPLE if declared.key != R1.key]
    needs = read_ports(Inventory(others + shared), {}, manages_foreign=False).requirements
    assert needs["r1"] == needs["r2"]
    assert len(needs["r1"].routes) == 2
    assert isinstance(needs["r1"], Requirements)


def test_workload_next_hops_of_ecmp_routes_are_identified_by_port():
    by_ipv6 = derived_address6("fd00:1::/64", VM2.assigned.mac)
    routes = (
        Route(to=THERE, via="192.168.1.11"),
        Route(to=THERE, via="172.16.0.50"),
        ROUTES[2],
        Route(to="fd99::/48", via=by_ipv6),
        Route(to="fd99::/48", via="fd00:1::5"),
    )
    blue = replace(BLUE, spec=BLUE.spec.model_copy(update={"cidr6": "fd00:1::/64"}))

    def found(mode: str) -> dict[tuple[str, str], str]:
        there = router(mode)
        changed = replace(there, spec=there.spec.model_copy(update={"routes": routes}))
        others = [each for each in SAMPLE if each.key not in (R1.key, BLUE.key)]
        return workload_hops(Inventory([*others, blue, changed]))

    assert found("active-standby") == {("r1", "192.168.1.11"): "vm1", ("r1", by_ipv6): "vm2"}
    assert found("gateway-router") == found("active-standby")


def test_workload_state_comes_from_its_host_and_is_bad_if_the_host_is_dead() -> None:
    def seen(reported: dict[str, State], host: str | None = "") -> State | None:
        return workload_state(reported, {"dead"}, host)

    assert seen({"h1": OK}) == seen({"h1": BAD, "h2": OK}) == OK, "it has moved"
    assert seen({"h1": BAD}) == seen({"h1": BAD}, "h1") == BAD
    assert seen({"h1": BAD, "h2": UNKNOWN}) == UNKNOWN, "it may be migrating, or the agent on h2 has no heartbeat"
    assert seen({"dead": OK}) == seen({"dead": OK, "h1": BAD}) == seen({}, "dead") == BAD
    assert seen({}, "h1") == OK, "virtual IPs and the workloads of older agents are not probed"
    assert seen({}, None) == UNKNOWN, "SB cannot be read"
    assert seen({}) is None


def test_hop_without_a_workload_is_withdrawn_until_it_first_responds() -> None:
    hops, withdrawn = {}, []
    for now_s, state in enumerate((None, UNKNOWN, BAD, OK, BAD, None, OK)):
        hops = evaluate({HOP: state}, hops, now_s, HOLD_DOWN, {})
        withdrawn.append(HOP in hops and hops[HOP].is_withdrawn)
    assert withdrawn == [True, True, True, False, True, True, True], "only a failure has a hold-down"


def test_hosts_probe_only_the_next_hops_of_ecmp_routes() -> None:
    stored = router().spec.model_dump(mode="json")
    assert shared_vias([stored, {}, {"routes": None}]) == {"172.16.0.50", "172.16.0.51"}
    by_ipv6 = [{"to": "fd99::/48", "via": "fd00:1::1"}, {"to": "fd99::/48", "via": "fd00:1::2"}]
    assert shared_vias([{"routes": by_ipv6}]) == {"fd00:1::1", "fd00:1::2"}
