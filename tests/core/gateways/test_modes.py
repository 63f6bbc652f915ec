"""Gateway modes: placement, compiled NB rows, detection of dead gateways, and admission."""

from dataclasses import replace
from pathlib import Path

import pytest
from tests.core.nb_memory import NbMemory
from tests.core.samples import BLUE, FIP2, PUBLIC, R1, SAMPLE, VM1, VM2, WEB

from ovenbird.model.errors import UserError
from ovenbird.model.manifests.documents import parse_documents
from ovenbird.model.objects.kinds import Declared, Route, Router, RouterGateways
from ovenbird.plan.admission.admit import AdmissionContext, admit
from ovenbird.plan.gateways.health.bfd_vote import BfdEndpoint, dead_peers
from ovenbird.plan.gateways.order.assignment import schedule
from ovenbird.plan.gateways.order.priorities import FailbackState, decide, merge_group
from ovenbird.plan.gateways.order.requests import rebalancing, single_move
from ovenbird.plan.gateways.requirements import RouterNeed
from ovenbird.plan.gateways.values import Cause, Gateways, RouterState
from ovenbird.plan.northbound.compile import CompileContext, compile_object
from ovenbird.plan.northbound.diff import diff
from ovenbird.plan.objects import names
from ovenbird.plan.objects.gateway_ports import gateway_port_names, gateway_ports_of, is_pinned
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.objects.rows import Gateway, NbRow, Placement

NAMES = ("g1", "g2", "g3")
GATEWAYS = [Gateway(name=name, physnets=frozenset({"ext"})) for name in NAMES]
ALL_HEALTHY = Gateways(healthy_since_s=dict.fromkeys(NAMES, 0.0))
LONG_AGO = FailbackState(changed_s=0.0, settled=True)
ORDER = (("g1", 100), ("g2", 90), ("g3", 80))
PLACED = CompileContext(
    placement=Placement(routers={"r1": ORDER, "r1_1": ORDER, "r1_2": (("g2", 100), ("g3", 90), ("g1", 80))})
)


def in_mode(mode: str, *, others: tuple[str, ...] = (), **changes: object) -> Declared:
    spec = R1.spec.model_copy(update={"gateways": RouterGateways.model_validate({"mode": mode}), **changes})
    return replace(R1, spec=spec, assigned=replace(R1.assigned, others=others, bfd_failover=mode == "active-active"))


PINNED, SEVERAL = in_mode("gateway-router"), in_mode("active-active", others=("172.16.0.2",))
FORMS = {mode: in_mode(mode) for mode in ("active-standby", "shared", "gateway-router")}
FORMS |= {"active-active": SEVERAL}


def rows_with(router: Declared) -> list[NbRow]:
    inventory = Inventory([each for each in SAMPLE if each.key != R1.key] + [router])
    return [row for each in inventory for row in compile_object(each.key, inventory, PLACED)]


def named(rows: list[NbRow], name: str) -> NbRow:
    (found,) = [row for row in rows if row.table == "Logical_Router" and row.columns["name"] == name]
    return found


def under(rows: list[NbRow], router: str, table: str) -> list[NbRow]:
    return [row for row in rows if row.table == table and row.parent and row.parent.uuid == router]


def routes(rows: list[NbRow], router: str) -> set[tuple[str, str]]:
    found = under(rows, router, "Logical_Router_Static_Route")
    return {(row.columns["ip_prefix"], row.columns["nexthop"]) for row in found}


# Placement.


def test_shared_routers_have_one_order_that_a_new_router_adopts():
    old = {"b": (("g2", 100), ("g1", 90)), "c": (("g2", 100), ("g1", 90))}
    shared = [RouterNeed(name=name, physnet="ext", together="ext") for name in "abc"]
    placement = schedule(shared, GATEWAYS, Placement(routers=old, preferred={"b": "g2", "c": "g2"})).placement
    assert set(placement.routers.values()) == {(("g2", 100), ("g1", 90), ("g3", 80))}
    assert set(placement.preferred.values()) == {"g2"}


def test_router_converted_to_shared_adopts_the_majority_order():
    old = {"a": (("g1", 100),), "b": (("g2", 100),), "c": (("g2", 100),)}
    shared = [RouterNeed(name=name, physnet="ext", together="ext", count=1) for name in "abc"]
    placed = schedule(shared, GATEWAYS, Placement(routers=old, preferred={"a": "g1", "b": "g2", "c": "g2"})).placement
    assert {placed.routers[name][0][0] for name in "abc"} == {"g2"} == set(placed.preferred.values())


def test_gateway_ports_of_one_router_get_different_active_and_standby_gateways():
    loaded = [RouterNeed(name=f"x{number}", physnet="ext") for number in range(3)]
    gateway_ports = [RouterNeed(name=name, physnet="ext", apart="r1") for name in ("r1_1", "r1_2")]
    more_routers = {f"x{number}": (("g2", 100), ("g3", 90), ("g1", 80)) for number in range(3)}
    placed = schedule([*loaded, *gateway_ports], GATEWAYS, Placement(routers=more_routers)).placement.routers
    first, second = placed["r1_1"], placed["r1_2"]
    assert first[0][0] != second[0][0]
    assert second[1][0] != first[0][0], "with three gateways, the standby is not the other port's active gateway"


def test_gateway_ports_that_had_to_share_a_gateway_prefer_different_ones_once_another_is_healthy():
    needs = [RouterNeed(name=name, physnet="ext", apart="r1") for name in ("r1_1", "r1_2")]
    crowded = schedule(needs, GATEWAYS, Placement(), excluded=frozenset({"g2", "g3"})).placement
    assert set(crowded.preferred.values()) == {"g1"}
    assert len(set(schedule(needs, GATEWAYS, crowded).placement.preferred.values())) == 2


def test_gateway_ports_are_named_after_their_router():
    assert gateway_port_names("r1", PINNED.spec) == ("r1",)
    assert gateway_port_names("r1", SEVERAL.spec) == ("r1_1", "r1_2")
    assert [port.address for port in gateway_ports_of(SEVERAL)] == ["172.16.0.1", "172.16.0.2"]
    assert gateway_port_names("r1", Router()) == ()


# Decisions.


def router_state(name: str, **changes: object) -> RouterState:
    router = RouterState(name=name, order=NAMES, eligible=frozenset(NAMES), preferred="g1", active="g1")
    return replace(router, **changes)  # type: ignore[arg-type]


def test_gateway_router_leaves_a_dead_gateway_immediately_but_only_for_a_healthy_one():
    pinned = router_state("r1", pinned=True)
    dead = replace(ALL_HEALTHY, healthy_since_s={"g2": 0.0, "g3": 0.0}, dead=frozenset({"g1"}))
    decision = decide(pinned, FailbackState(changed_s=99.9), dead, 100.0)
    assert (decision.order[0], decision.preferred, decision.cause) == ("g2", "g1", Cause.FAILOVER)
    assert decide(pinned, LONG_AGO, replace(dead, healthy_since_s={}), 100.0).order == NAMES, (
        "no gateway is known to be healthy"
    )
    assert decide(router_state("r1"), LONG_AGO, dead, 100.0).order == NAMES, "OVN moves other routers itself"
    both = replace(dead, dead=frozenset({"g1", "g2"}), healthy_since_s=ALL_HEALTHY.healthy_since_s)
    assert decide(pinned, LONG_AGO, both, 100.0).order[0] == "g3"


def test_gateway_router_order_never_follows_sb():
    assert decide(router_state("r1", pinned=True, active="g2"), LONG_AGO, ALL_HEALTHY, 1e6).order == NAMES


def test_routers_that_share_an_order_are_merged():
    one, other = router_state("a", together="ext"), router_state("b", together="ext", active="g2", requested="g3")
    merged = merge_group([one, other])
    assert (merged.active, merged.requested) == (None, "g3"), "not all of them have moved yet"
    assert merge_group([replace(one, active="g2"), other]).active == "g2"


def test_shared_routers_move_together_and_rebalance_skips_them():
    routers = [router_state(name, together="ext") for name in "abc"]
    moves = single_move("b", "g2", NAMES, routers, ALL_HEALTHY, force=False)
    assert [(move.router, move.after) for move in moves] == [("a", "g2"), ("b", "g2"), ("c", "g2")]
    assert rebalancing(routers, ALL_HEALTHY) == ()


def test_rebalance_keeps_the_gateway_ports_of_a_router_apart():
    gateway_ports = [
        router_state("r1_1", apart="r1"),
        router_state("r1_2", apart="r1", preferred="g2", active="g2", order=("g2", "g1", "g3")),
    ]
    more_routers = [
        router_state(f"x{number}", preferred="g2", active="g2", order=("g2", "g1", "g3")) for number in range(4)
    ]
    moved = {move.router: move.after for move in rebalancing([*gateway_ports, *more_routers], ALL_HEALTHY)}
    assert moved.get("r1_2", "g2") != moved.get("r1_1", "g1")


def test_moving_a_router_with_several_gateway_ports_lists_them():
    gateway_ports = [router_state("r1_1", apart="r1"), router_state("r1_2", apart="r1")]
    with pytest.raises(UserError, match="several gateway ports") as caught:
        single_move("r1", "g2", NAMES, gateway_ports, ALL_HEALTHY, force=False)
    assert "r1_1, r1_2" in caught.value.hint


# Dead gateways.


def endpoint(host: str, peer: str, *, up: bool | None, has_heartbeat: bool = True) -> BfdEndpoint:
    return BfdEndpoint(host=host, peer=peer, up=up, has_heartbeat=has_heartbeat)


def test_majority_of_bfd_peers_must_see_a_gateway_down():
    def votes(*states: bool | None) -> list[BfdEndpoint]:
        return [endpoint(f"n{at}", "g1", up=up) for at, up in enumerate(states)] + [
            endpoint(f"n{at}", "g2", up=True) for at in range(len(states))
        ]

    assert dead_peers(votes(False, False, True)) == {"g1"}
    assert dead_peers(votes(False, True)) == frozenset()
    assert dead_peers(votes(False, None)) == frozenset(), "an unknown state is not a vote for down"
    assert dead_peers(votes()) == frozenset()


def test_stale_reports_do_not_declare_a_gateway_dead():
    silent = [endpoint(name, "g1", up=False, has_heartbeat=False) for name in ("n1", "n2", "n3")]
    assert dead_peers(silent) == frozenset()


def test_peer_that_sees_no_host_is_the_isolated_one():
    cut_off = [endpoint("n1", name, up=False) for name in NAMES]
    assert dead_peers([*cut_off, endpoint("g1", "g2", up=True), endpoint("g2", "g1", up=True)]) == frozenset()
    assert dead_peers([endpoint("g2", "g1", up=False)]) == {"g1"}, "it is the only peer"


def test_peers_that_died_with_the_gateway_do_not_vote():
    rack = ("n1", "n2", "n3", "g1")
    last_reports = [endpoint(name, "g1", up=True) for name in rack[:3]]
    seen = [endpoint(host, name, up=False) for host in ("g2", "g3") for name in rack]
    others = [endpoint("g2", "g3", up=True), endpoint("g3", "g2", up=True)]
    assert dead_peers([*last_reports, *seen, *others]) >= {"g1"}
    alive = [endpoint("g2", name, up=True) for name in rack[:3]] + [endpoint("g2", "g1", up=False), *others]
    stale = [replace(each, has_heartbeat=False) for each in last_reports]
    assert dead_peers([*stale, *alive]) == frozenset(), "they are alive, and their view is unknown"
    assert "g1" in dead_peers([*stale, *seen, *others])


# Rows.


def test_gateway_router_is_connected_to_its_router_by_a_transit_switch():
    rows = rows_with(PINNED)
    gateway, router = names.edge_router("r1"), names.logical_router("r1")
    assert named(rows, "r1_gw").columns["options"]["chassis"] == "g1"
    assert "chassis" not in named(rows, "r1").columns["options"]
    assert routes(rows, router) == {("0.0.0.0/0", "169.254.64.2"), ("172.16.0.0/24", "169.254.64.2")}
    assert routes(rows, gateway) == {("0.0.0.0/0", "172.16.0.254"), ("192.168.1.0/24", "169.254.64.1")}
    nat = {(row.columns["type"], row.columns["external_ip"]) for row in under(rows, gateway, "NAT")}
    assert nat == {
        ("snat", "172.16.0.1"),
        ("dnat_and_snat", "172.16.0.101"),
        ("dnat_and_snat", "172.16.0.102"),
    }
    assert not under(rows, router, "NAT")
    assert {row.columns["action"] for row in rows if row.table == "Logical_Router_Policy"} == {"drop"}


def test_no_router_has_both_a_chassis_and_a_distributed_gateway_port():
    rows = rows_with(PINNED)
    pinned = {row.uuid for row in rows if row.columns.get("options", {}).get("chassis")}
    grouped = {row.parent.uuid for row in rows if row.columns.get("ha_chassis_group") and row.parent}
    assert pinned
    assert grouped, "without a group in use, no BFD session monitors the gateways"
    assert not pinned & grouped


def test_active_active_has_an_ecmp_route_and_an_snat_address_per_gateway_port():
    rows = rows_with(SEVERAL)
    assert routes(rows, names.logical_router("r1")) >= {("0.0.0.0/0", "169.254.64.2"), ("0.0.0.0/0", "169.254.64.3")}
    for port, address in (("r1_1", "172.16.0.1"), ("r1_2", "172.16.0.2")):
        snat = [row for row in under(rows, names.edge_router(port), "NAT") if row.columns["type"] == "snat"]
        assert [row.columns["external_ip"] for row in snat] == [address]


def test_replies_leave_through_the_gateway_that_received_the_request():
    rows = rows_with(SEVERAL)
    policies = [row.columns for row in under(rows, names.logical_router("r1"), "Logical_Router_Policy")]
    holder = {
        row.columns["logical_ip"]: row.parent.uuid
        for row in rows
        if row.table == "NAT" and row.columns["type"] == "dnat_and_snat" and row.parent
    }
    hops = {names.edge_router("r1_1"): "169.254.64.2", names.edge_router("r1_2"): "169.254.64.3"}
    pins = {(row["match"], *row["nexthops"]) for row in policies if row["action"] == "reroute"}
    assert (f"ip4.src == {VM1.assigned.address}", hops[holder[VM1.assigned.address]]) in pins
    assert ('outport == "r1__transit" && ip4 && tcp.src == 8080', "169.254.64.2") in pins, (
        "load balancers reply through the first gateway port"
    )
    inside = [row for row in policies if row["action"] == "allow"]
    assert [row["match"] for row in inside] == ["ip4.dst == 192.168.1.0/24"]
    assert min(row["priority"] for row in inside) > max(
        row["priority"] for row in policies if row["action"] == "reroute"
    )


def test_static_routes_stay_inside_or_go_through_every_gateway_router():
    given = (Route(to="10.1.0.0/16", via="192.168.1.9"), Route(to="10.2.0.0/16", via="172.16.0.9"))
    rows = rows_with(in_mode("active-active", others=("172.16.0.2",), routes=given))
    assert routes(rows, names.logical_router("r1")) >= {
        ("10.1.0.0/16", "192.168.1.9"),
        ("10.2.0.0/16", "169.254.64.2"),
        ("10.2.0.0/16", "169.254.64.3"),
    }
    assert routes(rows, names.edge_router("r1_2")) >= {
        ("10.1.0.0/16", "169.254.64.1"),
        ("10.2.0.0/16", "172.16.0.9"),
    }


@pytest.mark.parametrize("router", FORMS.values(), ids=FORMS)
def test_row_uuids_and_port_names_are_unique(router: Declared):
    rows = rows_with(router)
    ports = [row.columns["name"] for row in rows if row.table in ("Logical_Switch_Port", "Logical_Router_Port")]
    assert len({row.uuid for row in rows}) == len(rows)
    assert len(set(ports)) == len(ports)


@pytest.mark.parametrize("before", FORMS)
@pytest.mark.parametrize("after", FORMS)
def test_changing_the_mode_leaves_no_rows_of_the_old_mode(before: str, after: str):
    nb = NbMemory()
    for router in (FORMS[before], FORMS[after]):
        inventory = Inventory([PUBLIC, BLUE, VM1, VM2, FIP2, WEB, router])
        desired = {each.key: compile_object(each.key, inventory, PLACED) for each in inventory}
        plan = diff(desired.keys(), desired, nb.index)
        assert not plan.conflicts
        nb.execute(plan)
        there = {uuid for rows in nb.rows.values() for uuid in rows}
        assert there == {row.uuid for rows in desired.values() for row in rows}
    options = [row["options"] for row in nb.rows["Logical_Router"].values() if row["name"].endswith("_gw")]
    assert all(("chassis" in keys) == is_pinned(router) and "dynamic_neigh_routers" in keys for keys in options)


# Admission.

TWO = """
kind: ExternalNetwork
name: public
spec: {physnet: ext, cidr: 172.16.0.0/24, pool: [172.16.0.100-172.16.0.101]}
---
"""
ROUTER = TWO + "kind: Router\nname: r\nspec: {external: {network: public}, gateways: {%s}}\n"


def admitted(text: str, gateways: int = 3) -> dict[str, Declared]:
    documents = parse_documents(text, "f.yaml")
    admission = admit(
        Inventory(),
        documents,
        physnets=frozenset({"ext"}),
        underlay_mtu=1500,
        revision=1,
        around=AdmissionContext(gateways={"ext": gateways}),
    )
    return {change.key.name: change.new for change in admission.changes if change.new}


def refused(text: str, gateways: int = 3) -> list[tuple[int, str]]:
    with pytest.raises(UserError) as caught:
        admitted(text, gateways)
    return [(problem.line, problem.message) for problem in caught.value.problems]


def test_active_active_router_gets_an_address_per_gateway_port():
    router = admitted(ROUTER % "mode: active-active")["r"]
    assert (router.assigned.address, router.assigned.others) == ("172.16.0.100", ("172.16.0.101",))


def test_the_example_has_every_mode():
    text = (Path(__file__).parents[3] / "examples/gateway-modes.yaml").read_text()
    routers = [each.spec for each in admitted(text).values() if isinstance(each.spec, Router)]
    assert {spec.gateways.mode for spec in routers} == {"active-standby", "shared", "gateway-router", "active-active"}


def test_invalid_active_active_settings_are_refused_with_the_reason():
    ((line, message),) = refused(ROUTER % "mode: active-active", gateways=1)
    assert line == 8
    assert "needs 2 active gateways, but only 1 with an uplink to ext" in message
    ((_, message),) = refused(ROUTER % "mode: active-active, active: 3")
    assert "has no free address" in message
    ((_, message),) = refused(ROUTER % "mode: shared, active: 3")
    assert 'active applies only to mode "active-active", not "shared"' in message


def test_shared_routers_with_conflicting_settings_are_refused():
    other = "---\nkind: Router\nname: s\nspec:\n  external: {network: public}\n  gateways:\n    mode: shared\n"
    other += "    count: 2\n"
    ((line, message),) = refused(ROUTER % "mode: shared" + other)
    assert line == 16
    assert "count 2 differs from 5 of Router/r (line 6): shared routers on physnet 'ext' use one list" in message
    assert admitted(ROUTER % "mode: shared, count: 2" + other)


BEHIND = """---
kind: Network
name: blue
spec: {cidr: %s, router: r}
---
kind: Port
name: vm
spec: {network: blue}
---
kind: FloatingIP
name: f
spec:
  network: public
  port: vm
  distributed: true
"""


@pytest.mark.parametrize("mode", ["gateway-router", "active-active"])
def test_a_distributed_floating_ip_behind_a_gateway_router_is_refused(mode: str):
    text = (ROUTER % f"mode: {mode}").replace("172.16.0.101]", "172.16.0.109]")
    ((line, message),) = refused(text + BEHIND % "192.168.1.0/24")
    assert line == 23
    assert f'cannot be distributed: Router/r is in mode "{mode}"' in message
    assert admitted(text + (BEHIND % "192.168.1.0/24").replace("true", "false"))


def test_network_that_overlaps_the_transit_addresses_is_refused():
    text = (ROUTER % "mode: gateway-router").replace("172.16.0.101]", "172.16.0.109]")
    found = refused(text + (BEHIND % "169.254.64.0/24").replace("true", "false"))
    assert [line for line, message in found if "overlaps 169.254.64.0/28" in message] == [12]


def test_mode_without_a_gateway_port_is_refused():
    ((_, message),) = refused("kind: Router\nname: r\nspec: {gateways: {mode: shared}}\n")
    assert "requires an external network" in message
    assert admitted("kind: Router\nname: r\nspec: {gateways: {mode: active-standby}}\n")


def test_gateway_router_without_a_standby_causes_a_warning():
    documents = parse_documents(ROUTER % "mode: gateway-router", "f.yaml")
    admission = admit(
        Inventory(),
        documents,
        physnets=frozenset({"ext"}),
        underlay_mtu=1500,
        revision=1,
        around=AdmissionContext(gateways={"ext": 1}),
    )
    (warning,) = admission.warnings
    assert "the router cannot fail over" in warning.message
