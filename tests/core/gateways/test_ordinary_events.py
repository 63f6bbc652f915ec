"""Events in which no gateway is broken move no router and blame no gateway, in the simulation."""

from itertools import permutations

import pytest
from tests.core.gateways.histories import seeded
from tests.core.gateways.simulation import FOREIGN, Faults, Router, SimulatedGateways

from ovenbird.plan.gateways.values import Cause

SPREAD = {"a": Router(), "b": Router(), "f": Router(kind=FOREIGN)}
layouts = pytest.mark.parametrize("routers", [{"r": Router()}, SPREAD], ids=["one", "spread"])


def assert_unmoved(site, steps):
    before = dict(site.claims)
    for seconds, faults in steps:
        for _ in range(round(10 * seconds)):
            site.run(0.1, faults)
            assert site.state.assessment.reasons == {}
    assert (site.promotions, site.claims) == ([], before)


@seeded
@layouts
@pytest.mark.parametrize("gateways", [2, 3])
@pytest.mark.parametrize("has_one_network", [True, False])
def test_pauses_of_the_underlay_leave_each_router_where_it_was(seed, routers, gateways, has_one_network):
    site = SimulatedGateways(seed, gateways=gateways, routers=routers, move_on_loss=False)
    pause = Faults(cuts=tuple(permutations(site.chassis, 2)), no_reports=has_one_network)
    assert_unmoved(site, [step for seconds in (1, 2, 2, 4) for step in ((seconds, pause), (8, Faults()))])


@pytest.mark.long
@seeded
@layouts
@pytest.mark.parametrize("full", [Faults(uplink={"g1": 0.2}), Faults(under_load=0.15), Faults(large_inbound={"g1": 1})])
def test_full_link_moves_nothing_by_default(seed, routers, full):
    site = SimulatedGateways(seed, routers=routers, move_on_loss=False)
    assert_unmoved(site, [(10, Faults()), (45, full)])


@seeded
def test_move_for_partial_loss_is_a_planned_one(seed):
    site = SimulatedGateways(seed)
    site.run(10)
    moves = []
    for _ in range(400):
        site.run(0.1, Faults(uplink={"g1": 0.2}))
        moves += site.handover.moves if site.handover else ()
    assert [promotion.cause for _, promotion in site.promotions] == [Cause.UNFIT]
    assert {(move.before, move.after) for move in moves} == {("g1", "g2")}
