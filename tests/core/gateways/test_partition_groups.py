"""The effects of a partition: which gateways leave which groups, and the rows that keep BFD running."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.core.nb_memory import NbMemory
from tests.core.samples import CONTEXT, PUBLIC, R1, SAMPLE

from ovenbird.controller.events import Events
from ovenbird.controller.gateways.partition import barred_gateways, watched_networks, with_partitions
from ovenbird.controller.gateways.scheduler import GatewayScheduler, Observation
from ovenbird.controller.store.state import DeclaredState
from ovenbird.model.cluster import Cluster, Host, Role
from ovenbird.model.errors import Refused
from ovenbird.model.objects.kinds import Router, RouterGateways
from ovenbird.plan.gateways.failback import Cause, FailbackState, Gateways, RouterState, decide
from ovenbird.plan.gateways.moves import single_move
from ovenbird.plan.gateways.partition import PairFault, Partition
from ovenbird.plan.gateways.placement import RouterNeed, schedule
from ovenbird.plan.gateways.rebalance import Move
from ovenbird.plan.northbound.bfd_watch import BFD_WATCH
from ovenbird.plan.northbound.compile import CompileContext, compile_object
from ovenbird.plan.northbound.diff import audit
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.objects.rows import PARTITIONED_KEY, VACANT, Gateway, Placement

HOSTS = tuple(Gateway(name=name, physnets=frozenset({"ext"})) for name in ("g1", "g2"))
NEEDS = (RouterNeed(name="a", physnet="ext"), RouterNeed(name="b", physnet="ext"))
PLACED = Placement(routers={"a": (("g1", 100), ("g2", 90)), "b": (("g2", 100), ("g1", 90))})
CUT = {frozenset(("g1", "g2")): Partition(why=PairFault.PARTITION)}
DEAD = {frozenset(("g1", "g2")): Partition(why=PairFault.UNPAIRED, lost="g1")}


def placed(partitions, active_gateways):
    barred = barred_gateways(NEEDS, HOSTS, PLACED, partitions, active_gateways)
    return with_partitions(schedule(NEEDS, HOSTS, PLACED, barred=barred).placement, HOSTS, barred, partitions)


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


def test_gateway_router_is_not_affected():
    pinned = (RouterNeed(name="a", physnet="ext", pinned=True),)
    assert barred_gateways(pinned, HOSTS, PLACED, CUT, {"a": "g1"}) == {}


def test_removed_gateway_rejoins_with_the_lowest_priority():
    separated = placed(CUT, {"a": "g1", "b": "g2"})
    back = schedule(NEEDS, HOSTS, separated).placement
    assert members(back) == {"a": ["g1", "g2"], "b": ["g2", "g1"]}
    assert members(with_partitions(back, HOSTS, {}, {})) == members(back)
    assert not with_partitions(back, HOSTS, {}, {}).watched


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
    preempting = replace(R1, spec=Router(external=R1.spec.external, gateways=RouterGateways(failback="preempt")))
    gateway = {"roles": frozenset({Role.GATEWAY}), "uplinks": {"ext": "eth1"}}
    cluster = Cluster(name="test", hosts=tuple(Host(name=f"g{n}", address=f"10.0.0.{n}", **gateway) for n in (1, 2)))
    state, nb = DeclaredState(), NbMemory()
    state.inventory = Inventory((PUBLIC, preempting))
    left = Placement(
        routers={"r1": (("g2", 90),)}, preferred={"r1": "g1"}, vacant=frozenset({"r1"}), watched={"ext": ("g1", "g2")}
    )
    nb.execute(audit(state.inventory, CompileContext(placement=left), nb.index))
    scheduler = GatewayScheduler(cluster, Events("c1"))
    observed = Observation(Gateways(healthy_since_s={"g1": 0.0, "g2": 0.0}), {"r1": "g2"}, now_s=100.0)
    scheduler.take_over(state, nb.index, observed)
    assert list(scheduler.waiting_moves.moves) == [Move("r1", "g2", "g1")]
    assert scheduler.placement.watched == left.watched
    scheduler.reevaluate(state, replace(observed, has_waiting_moves=True))
    assert scheduler.placement.watched == left.watched
    scheduler.take_waiting_moves()
    assert PUBLIC.key in scheduler.reevaluate(state, observed)
    assert not scheduler.placement.watched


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
        name="r", order=("g1",), eligible=frozenset({"g1"}), barred=frozenset({"g2"}), preferred="g1", active="g1"
    )
    with pytest.raises(Refused) as refused:
        single_move("r", "g2", ("g1", "g2"), [router], Gateways(healthy_since_s={"g1": 0.0, "g2": 0.0}), force=False)
    assert refused.value.code == "apart"
