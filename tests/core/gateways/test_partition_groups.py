"""The effects of a partition: which gateways leave which groups, and the rows that keep BFD running."""

from dataclasses import replace

import pytest
from tests.core.gateways.control_room import ControlRoom, declared_router
from tests.core.nb_memory import NbMemory
from tests.core.samples import CONTEXT, PUBLIC, R1, SAMPLE

from ovenbird.controller.gateways.partition import watched_networks, watched_pairs_in_nb
from ovenbird.controller.gateways.placement import placement_in_nb
from ovenbird.model.errors import Refused
from ovenbird.plan.gateways.health.assessment import Assessment
from ovenbird.plan.gateways.health.partition import PairFault, Partition
from ovenbird.plan.gateways.order.members import choose_members, conditions_of
from ovenbird.plan.gateways.order.priorities import FailbackState, decide
from ovenbird.plan.gateways.order.rebalance import Move
from ovenbird.plan.gateways.order.requests import single_move
from ovenbird.plan.gateways.ports import actual_senders, read_ports
from ovenbird.plan.gateways.values import Cause, Gateways, RouterState
from ovenbird.plan.northbound.bfd_watch import BFD_WATCH
from ovenbird.plan.northbound.compile import CompileContext, compile_object
from ovenbird.plan.northbound.diff import audit
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.objects.rows import PARTITIONED_KEY, VACANT, Placement

PLACED = Placement(routers={"a": (("g1", 100), ("g2", 90)), "b": (("g2", 100), ("g1", 90))})
CUT = {frozenset(("g1", "g2")): Partition(why=PairFault.PARTITION)}
DEAD = {frozenset(("g1", "g2")): Partition(why=PairFault.UNPAIRED, lost="g1")}


def placed(partitions, active_gateways, placement=PLACED, senders=None, **gateways):
    room = ControlRoom(declared_router("a", **gateways), declared_router("b", **gateways))
    snapshot = replace(room.snapshot(), active=active_gateways, senders=lambda: senders or {})
    return choose_members(placement, conditions_of(snapshot, Gateways(), Assessment(), partitions), ()).placement


def members(placement):
    return {router: [name for name, _ in there] for router, there in placement.routers.items()}


def test_each_router_keeps_its_current_gateway():
    separated = placed(CUT, {"a": "g1", "b": "g2"})
    assert members(separated) == {"a": ["g1"], "b": ["g2"]}
    assert separated.vacant == {"a", "b"}
    assert separated.watched == {"ext": ("g1", "g2")}
    assert separated.partitioned == {"partition g1 g2"}


def test_dead_gateway_is_removed_only_where_ovn_did_not_fail_over():
    separated = placed(DEAD, {"a": "g1", "b": "g2"})
    assert members(separated) == {"a": ["g2"], "b": ["g2", "g1"]}
    assert separated.vacant == {"a"}


def test_gateway_router_leaves_a_dead_or_cut_off_gateway_like_any_other():
    active = {"a": "g1", "b": "g2"}
    assert members(placed(DEAD, active, mode="gateway-router"))["a"] == ["g2"]
    assert members(placed(CUT, active, senders={"a": {"g2"}}, mode="gateway-router")) == {"a": ["g2"], "b": ["g2"]}


def test_host_is_a_sender_only_if_it_may_have_a_workload_behind_that_router():
    inventory = Inventory(SAMPLE)
    ports = read_ports(inventory, {}, manages_foreign=False)
    referenced = {"r1": frozenset({"g1", "g2", "n1", "n2"})}
    bound = {"vm1": "g2", "public_other_gw": "g1", "port of another system": "n2"}
    assert actual_senders(referenced, ports, inventory, bound, ("g1", "g2")) == {"r1": {"g2", "n2"}}
    assert actual_senders(referenced, ports, inventory, None, ("g1", "g2")) == referenced


def test_router_goes_to_the_side_that_has_its_workloads():
    senders = {"a": {"g2", "n1"}, "b": {"g1", "g2"}}
    assert members(placed(CUT, {"a": "g1", "b": "g2"}, senders=senders)) == {"a": ["g2"], "b": ["g2"]}
    assert members(placed(CUT, {}, senders={"b": {"g2"}}, mode="shared")) == {"a": ["g2"], "b": ["g2"]}


def test_removed_gateway_rejoins_with_the_lowest_priority():
    separated = placed(CUT, {"a": "g1", "b": "g2"})
    back = placed({}, {"a": "g1", "b": "g2"}, separated)
    assert members(back) == {"a": ["g1", "g2"], "b": ["g2", "g1"]}
    assert not (back.watched or back.vacant or back.partitioned)


def test_single_member_group_gets_a_placeholder_and_bfd_keeps_running():
    gateways = tuple(name for name, _ in CONTEXT.placement.routers[R1.name])
    placement = Placement(
        routers={R1.name: CONTEXT.placement.routers[R1.name][:1]},
        vacant=frozenset({R1.name}),
        watched={PUBLIC.spec.physnet: gateways},
        partitioned=frozenset({"partition g1 g2"}),
    )
    context, inventory = CompileContext(placement=placement), Inventory(SAMPLE)
    names = [
        row.columns["chassis_name"] for row in compile_object(R1.key, inventory, context) if row.table == "HA_Chassis"
    ]
    assert names == [gateways[0], VACANT]
    rows = compile_object(PUBLIC.key, inventory, context)
    group = next(row for row in rows if row.table == "HA_Chassis_Group")
    assert group.columns["external_ids"][PARTITIONED_KEY] == "partition g1 g2"
    watched = {row.columns["chassis_name"] for row in rows if row.table == "HA_Chassis"}
    assert watched == set(gateways)
    port = next(row for row in rows if row.columns.get("type") == "external")
    assert port.columns["ha_chassis_group"] == group.uuid
    assert not port.columns["addresses"], "no chassis claims it"
    before = Placement(routers=placement.routers)
    assert watched_networks(inventory, before, placement) == {PUBLIC.key, BFD_WATCH}
    assert watched_networks(inventory, placement, placement) == frozenset()
    assert len(compile_object(PUBLIC.key, inventory, CompileContext(placement=before))) == len(rows) - len(watched) - 2


def test_new_controller_keeps_bfd_running_for_a_failback_that_was_waiting():
    """The previous controller had ended the partition, but had not yet returned g1 to the router's group."""
    room = ControlRoom(declared_router("r1", failback="preempt"))
    left = Placement(
        routers={"r1": (("g2", 90),)}, preferred={"r1": "g1"}, vacant=frozenset({"r1"}), watched={"ext": ("g1", "g2")}
    )
    inventory, names, nb = Inventory((PUBLIC, R1)), room.cluster.chassis_names, NbMemory()
    nb.execute(audit(inventory, CompileContext(placement=left), nb.index))
    room.nb = placement_in_nb(inventory, nb.index, names)
    room.change_controller(watched_pairs_in_nb(inventory, nb.index, names))
    for _ in range(2):
        room.decide()
        assert list(room.state.orders.waiting.values()) == [Move("r1", "g2", "g1")]
        assert room.state.orders.placement.watched == left.watched
    room.write()
    room.decide()
    assert not room.state.orders.placement.watched


def test_no_reordering_while_a_third_host_sees_the_first_gateway():
    router = RouterState(name="r", order=("g1", "g2"), eligible=frozenset({"g1", "g2"}), preferred="g1", active="g2")
    memory = FailbackState(changed_s=0.0, settled=True)
    healthy = {"g1": 0.0, "g2": 0.0}
    fought = decide(router, memory, Gateways(healthy_since_s=healthy, seen_by={"g1": frozenset({"n1", "g1"})}), 100.0)
    assert fought.order[0] == "g1"
    for seen in ({}, {"g1": frozenset({"g2"})}):
        followed = decide(router, memory, Gateways(healthy_since_s=healthy, seen_by=seen), 100.0)
        assert (followed.order[0], followed.cause) == ("g2", Cause.FAILOVER)


def test_move_to_a_partitioned_gateway_is_refused():
    router = RouterState(
        name="r", order=("g1",), eligible=frozenset({"g1"}), partitioned=frozenset({"g2"}), preferred="g1", active="g1"
    )
    with pytest.raises(Refused) as refused:
        single_move("r", "g2", ("g1", "g2"), [router], Gateways(healthy_since_s={"g1": 0.0, "g2": 0.0}), force=False)
    assert refused.value.code == "apart"
