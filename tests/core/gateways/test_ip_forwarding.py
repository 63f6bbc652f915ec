"""Faults that only the IP probes notice, and their harmless lookalikes, in the simulation."""

from dataclasses import replace

import pytest
from tests.core.gateways.control_room import NEXT_HOP
from tests.core.gateways.histories import impaired_s, seeded
from tests.core.gateways.simulation import FOREIGN, Faults, Router, SimulatedGateways

from ovenbird.plan.gateway_host.probes.ip import IpProber
from ovenbird.plan.gateways.values import Cause

ONE_ROUTER = {"r": Router()}
ALL_ON_G1 = {"r": Router(), "f": Router(kind=FOREIGN)}
SPREAD = {"a": Router(), "b": Router(), "f": Router(kind=FOREIGN)}
layouts = pytest.mark.parametrize("routers", [ONE_ROUTER, ALL_ON_G1, SPREAD], ids=["one", "all on g1", "spread"])
FILTERED = Faults(ip_out={"g1": 1}, ip_in={"g1": 1})


def started(seed, routers, gateways=2):
    site = SimulatedGateways(seed, gateways=gateways, routers=routers)
    site.run(10)
    return site


def causes(site):
    return [promotion.cause for _, promotion in site.promotions]


def gateways_in_use(site):
    return {gateway for router in site.routers for gateway in site.answering(router)}


def outage_s(samples, router):
    return sum(sample.lasted_s for sample in samples if sample.delivered[router] < 1)


@seeded
@layouts
def test_routers_leave_a_gateway_that_passes_no_ip_and_return_after_the_repair(seed, routers):
    site = started(seed, routers)
    assert 0 < impaired_s(site.run(30, FILTERED)) <= 10
    assert causes(site).count(Cause.TRIAL) == (routers is not SPREAD)
    site.change_controller()
    samples = site.run(25)
    assert gateways_in_use(site) == {"g2"}
    samples += site.run(80, Faults())
    assert "g1" in gateways_in_use(site)
    assert impaired_s(samples) == 0


@seeded
def test_routers_leave_sooner_if_another_gateway_gets_replies(seed):
    site = started(seed, SPREAD)
    assert 0 < impaired_s(site.run(10, FILTERED)) <= 3.2


@seeded
@pytest.mark.parametrize("has_databases", [True, False])
@pytest.mark.parametrize("pause_s", [1, 1.3, 2, 3])
def test_short_silence_that_all_gateways_share_moves_nothing(seed, pause_s, has_databases):
    site = started(seed, SPREAD)
    rest = Faults(is_idle=True, no_centrals=not has_databases)
    site.run(20, rest)
    samples = site.run(pause_s, replace(rest, icmp_per_s=0)) + site.run(10, rest)
    assert (impaired_s(samples), causes(site)) == (0, [])


@pytest.mark.long
@seeded
def test_one_router_tries_a_gateway_that_is_still_filtered_ever_more_rarely(seed):
    site = started(seed, ALL_ON_G1)
    site.run(30, FILTERED)
    samples = site.run(600)
    assert sum(outage_s(samples, router) for router in ALL_ON_G1) == pytest.approx(8, abs=3)
    assert not any(all(share < 1 for share in sample.delivered.values()) for sample in samples)
    assert gateways_in_use(site) == {"g2"}


@seeded
def test_new_controller_does_not_let_a_filtered_gateway_preempt(seed):
    site = started(seed, {"r": Router(kind="preempt")})
    site.run(20, FILTERED)
    site.change_controller()
    assert impaired_s(site.run(20)) == 0


@pytest.mark.long
@seeded
def test_third_gateway_is_tried_if_the_second_is_filtered_too(seed):
    site = started(seed, ONE_ROUTER, gateways=3)
    assert 0 < impaired_s(site.run(50, Faults(ip_out={"g1": 1, "g2": 1}))) <= 15
    assert gateways_in_use(site) == {"g3"}


@seeded
def test_drained_gateway_is_the_last_resort_for_a_filtered_one(seed):
    site = started(seed, ALL_ON_G1)
    site.drain("g2")
    assert 0 < impaired_s(site.run(50, FILTERED)) <= 10


@seeded
def test_router_whose_move_would_break_its_connections_makes_no_trial(seed):
    site = started(seed, ONE_ROUTER)
    site.cluster = replace(site.cluster, connection_replication="off")
    site.run(30, FILTERED)
    assert causes(site) == []


@pytest.mark.long
@seeded
@layouts
@pytest.mark.parametrize("icmp_per_s", [0, 1, 2, 12])
def test_target_that_ignores_or_limits_icmp_moves_nothing(seed, routers, icmp_per_s):
    site = started(seed, routers)
    samples = site.run(100, Faults(icmp_per_s=icmp_per_s))
    samples += site.run(30, Faults())
    assert (impaired_s(samples), causes(site)) == (0, [])


@pytest.mark.long
@seeded
def test_idle_router_returns_from_a_futile_trial_at_once_and_does_not_keep_moving(seed):
    site = started(seed, {"r": Router(kind="manual")})
    samples = []
    for _ in range(4):
        samples += site.run(12, Faults(icmp_per_s=0, is_idle=True))
        assert gateways_in_use(site) == {"g1"}
        samples += site.run(20, Faults())
    assert (impaired_s(samples), causes(site)) == (0, [Cause.TRIAL] * 2)


@seeded
def test_silence_that_all_gateways_share_moves_nothing_even_without_traffic(seed):
    site = started(seed, SPREAD)
    site.run(30, Faults(icmp_per_s=0, is_idle=True))
    site.run(10, Faults())
    assert causes(site) == []


@seeded
@pytest.mark.parametrize("is_idle", [False, True])
@pytest.mark.parametrize("blocked", SPREAD)
def test_blocked_address_moves_no_other_router_and_blames_no_gateway(seed, blocked, is_idle):
    site = started(seed, SPREAD)
    before = dict(site.claims)
    for _ in range(40):
        site.run(1, Faults(blocked_routers=(blocked,), is_idle=is_idle))
        assert site.state.assessment.reasons == {}
    assert {promotion.port for _, promotion in site.promotions} <= {blocked}
    assert site.claims == before
    assert 0 < impaired_s(site.run(10, Faults(blocked_routers=(blocked,), dead_hops=(("g2", NEXT_HOP),)))) < 2


@seeded
@pytest.mark.parametrize("for_s", [30, 40])
@pytest.mark.parametrize(("routers", "blocked"), [(ALL_ON_G1, "r"), (ALL_ON_G1, "f"), (SPREAD, "b")])
def test_blocked_address_does_not_keep_the_others_on_a_filtered_gateway(seed, routers, blocked, for_s):
    site = started(seed, routers)
    site.run(for_s, Faults(blocked_routers=(blocked,)))
    samples = site.run(40, replace(FILTERED, blocked_routers=(blocked,)))
    assert max(outage_s(samples, router) for router in routers.keys() - {blocked}) < 25
    assert gateways_in_use(site) == {"g2"}


@pytest.mark.long
@seeded
@pytest.mark.parametrize("blocked", ["a", "f"])
def test_blocked_address_does_not_keep_a_repaired_gateway_avoided(seed, blocked):
    site = started(seed, SPREAD)
    site.run(15, FILTERED)
    site.run(240, Faults(blocked_routers=(blocked,)))
    assert site.state.assessment.reasons == {}


@seeded
@pytest.mark.parametrize("routers", [ONE_ROUTER, {"a": Router(), "b": Router()}], ids=["one", "one on each"])
def test_retransmissions_do_not_hide_that_outbound_packets_are_dropped(seed, routers):
    assert 0 < impaired_s(started(seed, routers).run(20, Faults(ip_out={"g1": 1}))) <= 10


@seeded
def test_gateway_is_no_longer_avoided_when_the_probes_are_turned_off(seed, monkeypatch):
    site = started(seed, SPREAD)
    site.run(15, FILTERED)
    set_subjects = IpProber.set_subjects
    monkeypatch.setattr(IpProber, "set_subjects", lambda prober, _subjects: set_subjects(prober, {}))
    site.run(3, Faults())
    assert site.state.assessment.reasons == {}


@seeded
@pytest.mark.parametrize("lasts_s", [9, 10])
def test_new_controller_blames_no_gateway_for_a_shared_outage_that_is_over(seed, lasts_s):
    site = started(seed, ONE_ROUTER)
    site.run(lasts_s, Faults(ip_in={"g1": 1, "g2": 1}))
    site.run(15, Faults())
    site.change_controller()
    site.run(3)
    assert (site.state.assessment.reasons, gateways_in_use(site)) == ({}, {"g1"})


@pytest.mark.long
@seeded
def test_earlier_shared_outage_does_not_undo_a_trial_that_works(seed):
    site = started(seed, ONE_ROUTER)
    site.run(20, Faults(ip_in={"g1": 1, "g2": 1}))
    site.run(60, Faults())
    site.run(20, FILTERED)
    assert impaired_s(site.run(25)) == 0


@pytest.mark.long
@seeded
def test_shared_silence_is_no_relapse_of_a_gateway_that_has_just_returned(seed):
    site = started(seed, SPREAD)
    site.run(15, FILTERED)
    site.run(75, Faults())
    site.promotions.clear()
    site.run(10, Faults(icmp_per_s=0, is_idle=True))
    assert (site.state.assessment.reasons, Cause.UNFIT in causes(site)) == ({}, False)


@pytest.mark.long
@seeded
@layouts
@pytest.mark.parametrize("lossy", [("g1",), ("g1", "g2")])
def test_partial_loss_of_ip_packets_moves_nothing(seed, routers, lossy):
    site = started(seed, routers)
    site.run(70, Faults(ip_out=dict.fromkeys(lossy, 0.2)))
    assert causes(site) == []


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


@seeded
def test_pause_in_the_traffic_costs_no_packet_without_the_central_hosts(seed):
    site, silent = started(seed, ONE_ROUTER), Faults(no_centrals=True, icmp_per_s=0)
    site.run(5, Faults(no_centrals=True))
    assert impaired_s(site.run(3, silent) + site.run(12, replace(silent, is_idle=True))) == 0


@seeded
def test_router_is_tried_on_a_standby_whose_uplink_loses_packets(seed):
    site = started(seed, ONE_ROUTER)
    lossy = Faults(uplink={"g2": 0.15})
    site.run(30, lossy)
    site.run(20, replace(FILTERED, uplink=lossy.uplink))
    assert gateways_in_use(site) == {"g2"}


@pytest.mark.long
@seeded
@pytest.mark.parametrize("restart_s", [0.5, 1.0, 1.5, 2.0, 2.5])
def test_restart_of_the_standbys_agent_does_not_leave_a_router_on_a_filtered_gateway(seed, restart_s):
    site = started(seed, SPREAD)
    (filtered,) = site.answering("b")
    (standby,) = {"g1", "g2"} - {filtered}
    faults = Faults(ip_in={filtered: 1})
    site.run(restart_s, faults)
    site.run(3, replace(faults, no_agent=(standby,)))
    site.run(30, faults)
    assert gateways_in_use(site) == {standby}


@seeded
def test_dead_gateway_does_not_preempt_a_last_resort_when_it_returns(seed):
    site = started(seed, ONE_ROUTER)
    lossy = Faults(uplink={"g2": 0.3})
    site.run(30, lossy)
    site.drain("g1")
    site.run(15, replace(lossy, off=("g1",)))
    assert site.state.orders.first("r") == "g2"
