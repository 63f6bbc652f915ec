"""Faults that only the IP probes notice, and their harmless lookalikes, in the simulation."""

from dataclasses import replace

import pytest
from tests.core.gateways.simulation import FOREIGN, Faults, Router, Site
from tests.core.gateways.test_simulation import impaired_s, seeded

from ovenbird.plan.gateways.failback import PLANNED_CAUSES, Cause

ONE_ROUTER = {"r": Router()}
ALL_ON_G1 = {"r": Router(), "f": Router(kind=FOREIGN)}
SPREAD = {"a": Router(), "b": Router(), "f": Router(kind=FOREIGN)}
layouts = pytest.mark.parametrize("routers", [ONE_ROUTER, ALL_ON_G1, SPREAD], ids=["one", "all on g1", "spread"])
FILTERED = Faults(ip_out={"g1": 1}, ip_in={"g1": 1})


def started(seed, routers, gateways=2):
    site = Site(seed, gateways=gateways, routers=routers)
    site.run(10)
    return site


def causes(site):
    return [promotion.cause for _, promotion in site.promotions]


def gateways_in_use(site):
    return {gateway for router in site.routers for gateway in site.answering(router)}


@seeded
@layouts
def test_routers_leave_a_gateway_that_passes_no_ip_and_return_only_after_the_repair(seed, routers):
    site = started(seed, routers)
    assert 0 < impaired_s(site.run(200, FILTERED)) <= 10
    assert causes(site).count(Cause.TRIAL) == (routers is not SPREAD)
    site.change_controller()
    samples = site.run(100)
    assert gateways_in_use(site) == {"g2"}
    samples += site.run(80, Faults())
    assert "g1" in gateways_in_use(site)
    assert impaired_s(samples) == 0


@seeded
def test_new_controller_does_not_let_a_filtered_gateway_preempt(seed):
    site = started(seed, {"r": Router(kind="preempt")})
    site.run(20, FILTERED)
    site.change_controller()
    assert impaired_s(site.run(20)) == 0


@pytest.mark.long
@seeded
@layouts
def test_routers_leave_a_gateway_that_loses_5_percent_in_each_direction(seed, routers):
    site = started(seed, routers)
    assert 0 < impaired_s(site.run(60, Faults(ip_out={"g1": 0.05}, ip_in={"g1": 0.05}))) <= 45


@pytest.mark.long
@seeded
def test_third_gateway_is_tried_if_the_second_is_filtered_too(seed):
    site = started(seed, ONE_ROUTER, gateways=3)
    assert 0 < impaired_s(site.run(100, Faults(ip_out={"g1": 1, "g2": 1}))) <= 15
    assert gateways_in_use(site) == {"g3"}


@seeded
def test_drained_gateway_is_the_last_resort_for_a_filtered_one(seed):
    site = started(seed, ALL_ON_G1)
    site.drain("g2")
    assert 0 < impaired_s(site.run(60, FILTERED)) <= 10


@pytest.mark.long
@seeded
def test_inbound_filter_which_a_standby_cannot_see_causes_ever_rarer_outages(seed):
    site = started(seed, ONE_ROUTER)
    samples = site.run(600, Faults(ip_in={"g1": 1}))
    assert causes(site).count(Cause.FAILBACK) <= 3
    assert sum(sample.lasted_s for sample in samples if sample.delivered["r"] < 1) <= 40


@pytest.mark.long
@seeded
@layouts
@pytest.mark.parametrize("icmp_per_s", [0, 1, 12])
def test_target_that_ignores_or_limits_icmp_costs_no_packet_and_one_trial_at_most(seed, routers, icmp_per_s):
    site = started(seed, routers)
    samples = site.run(100, Faults(icmp_per_s=icmp_per_s))
    samples += site.run(30, Faults())
    assert impaired_s(samples) == 0
    assert causes(site) in ([], [Cause.TRIAL, Cause.FAILBACK])


@pytest.mark.long
@seeded
def test_target_that_keeps_failing_does_not_keep_a_router_moving(seed):
    site = started(seed, ALL_ON_G1)
    samples = []
    for _ in range(4):
        samples += site.run(12, Faults(icmp_per_s=0))
        samples += site.run(80, Faults())
    assert impaired_s(samples) == 0
    assert 1 <= causes(site).count(Cause.TRIAL) <= 2


@pytest.mark.long
@seeded
@layouts
def test_loss_that_all_gateways_share_causes_only_planned_moves(seed, routers):
    site = started(seed, routers)
    shared = Faults(ip_out={"g1": 0.1, "g2": 0.1})
    site.run(70, shared)
    site.run(30, replace(shared, ip_out={}))
    assert len(site.promotions) <= 2
    assert set(causes(site)) <= PLANNED_CAUSES


@seeded
@layouts
def test_gateway_that_passes_no_ip_yields_without_the_central_hosts(seed, routers):
    site = started(seed, routers)
    site.run(5, Faults(no_centrals=True))
    assert 0 < impaired_s(site.run(20, replace(FILTERED, no_centrals=True))) <= 10
    assert impaired_s(site.run(30, FILTERED)) == 0


@pytest.mark.long
@seeded
@layouts
@pytest.mark.parametrize("icmp_per_s", [0, 1, 12])
def test_target_that_ignores_or_limits_icmp_costs_no_packet_without_the_central_hosts(seed, routers, icmp_per_s):
    site = started(seed, routers)
    samples = site.run(60, Faults(no_centrals=True, icmp_per_s=icmp_per_s))
    samples += site.run(20, Faults(no_centrals=True))
    assert impaired_s(samples) == 0
