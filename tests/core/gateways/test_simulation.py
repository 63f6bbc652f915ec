"""The decisions of the gateways and the controller together, judged by what the manual promises.

`OVENBIRD_SEEDS=500` runs that many generated histories, and each fixed scenario once for every 50 of them.
"""

import random
from bisect import bisect_left
from dataclasses import MISSING, fields, replace
from itertools import permutations

import pytest
from tests.core.gateways.control_room import NEXT_HOP
from tests.core.gateways.histories import (
    ONCE_FAILED,
    ONCE_FAILED_UPSTREAM,
    SEEDS,
    generated_faults,
    generated_site,
    impaired_s,
    operate,
    run_history,
    seeded,
)
from tests.core.gateways.simulation import FOREIGN, Faults, Router, Site

from ovenbird.model.reports.facts import State
from ovenbird.plan.gateway_host.forwarding import decision as forwarding
from ovenbird.plan.gateways import decision
from ovenbird.plan.gateways.snapshot import Snapshot

EVERY_PROBE = Faults(arp_per_s=1000)
"""No fault, but the clock does not jump."""
BOTH_KINDS = {"r": Router(), "f": Router(kind=FOREIGN)}
ON_GATEWAYS = {"r": Router(("g1", "g2")), "f": Router(("g2",), FOREIGN)}
"""The routers of a cluster with two hosts, in which each gateway is the other's only BFD peer."""


def targets(site):
    return [promotion.gateway for _, promotion in site.promotions]


def most_per_second(times_s):
    return max(bisect_left(times_s, at_s + 0.999) - position for position, at_s in enumerate(times_s))


@seeded
@pytest.mark.parametrize(
    ("faults", "hops", "within_s"),
    [
        (Faults(cuts=(("g1", "n1"),)), 1, 3),
        (Faults(uplink={"g1": 0.2}), 1, 30),
        (Faults(uplink={"g1": 0.6}), 1, 30),
        (Faults(underlay={"g1": 0.1}), 1, 30),
        (Faults(large_inbound={"g1": 1}), 1, 30),
        (Faults(uplink={"g1": 1}), 21, 1.5),
        (Faults(uplink={"g1": 1}, arp_delay_s=0.08), 1, 1.5),
        (Faults(dead_hops=(("g1", NEXT_HOP),)), 21, 10),
    ],
)
def test_router_moves_once_to_the_gateway_that_forwards(seed, faults, hops, within_s):
    site = Site(seed, hops=hops)
    assert 0 < impaired_s(site.run(within_s + 15, faults)) <= within_s
    assert targets(site) == ["g2"]


@seeded
@pytest.mark.parametrize(
    "faults",
    [Faults(arp_per_s=rate) for rate in (1, 5, 8)]
    + [Faults(arp_loss=0.05), Faults(arp_loss=0.4), Faults(arp_delay_s=0.25)]
    + [Faults(underlay={"n1": 0.03}), Faults(uplink={"g1": 0.1, "g2": 0.1}), Faults(off=("n1",))],
)
def test_what_all_gateways_share_moves_nothing(seed, faults):
    site = Site(seed, hops=1 + seed % 3)
    site.run(10, EVERY_PROBE)
    for _ in range(200):
        site.run(0.2, faults)
        assert {check.state for agent in site.agents.values() for check in agent.checks.values()} == {State.OK}
    site.run(20, Faults())
    assert site.promotions == []


@pytest.mark.parametrize("seed", [4, 96, 220])
def test_policer_that_answers_only_one_gateway_fails_no_check(seed):
    """Its rate is that of one gateway's probes. In these runs, that gateway gets every reply at first."""
    site = Site(seed, hops=1 + seed % 3)
    site.run(2 + seed % 7 / 5, EVERY_PROBE)
    for _ in range(200):
        site.run(0.05, Faults(arp_per_s=5))
        assert {check.state for agent in site.agents.values() for check in agent.checks.values()} == {State.OK}


@seeded
@pytest.mark.parametrize("down_s", [1, 5, 15])
def test_outage_of_the_upstream_router_moves_nothing_and_causes_no_flood(seed, down_s):
    site = Site(seed, hops=21)
    site.arp_s.clear()
    site.run(5, EVERY_PROBE)
    assert most_per_second(site.arp_s["g1"]) <= 8
    site.run(down_s, Faults(arp_loss=1))
    site.run(10, Faults())
    assert site.promotions == []
    assert most_per_second(site.arp_s["g1"]) <= 13


@seeded
def test_failure_behind_a_policer_is_still_found(seed):
    site = Site(seed)
    site.run(10, EVERY_PROBE)
    site.run(40, Faults(arp_per_s=5))
    assert impaired_s(site.run(20, Faults(arp_per_s=5, uplink={"g1": 1}))) < 10


@seeded
def test_moves_stop_if_the_loss_follows_the_router(seed):
    site = Site(seed)
    site.run(240, Faults(under_load=0.3))
    assert 1 <= len(site.promotions) <= 2
    site.run(3, Faults(no_carrier=site.sb.orders["r"][:1]))
    assert site.delivered("r") == 1


@seeded
@pytest.mark.parametrize("gateways", [2, 3])
def test_gateways_yield_in_turn_without_a_controller(seed, gateways):
    site = Site(seed, gateways=gateways, routers=BOTH_KINDS)
    alone = Faults(no_centrals=True)
    site.run(5, alone)
    assert impaired_s(site.run(6, replace(alone, no_carrier=("g1",)))) <= 3
    assert impaired_s(site.run(6, alone)) == 0
    assert impaired_s(site.run(8, replace(alone, no_carrier=("g2",)))) <= 3
    site.run(8, replace(alone, no_carrier=site.gateways))
    assert impaired_s(site.run(10, replace(alone, no_carrier=site.gateways[1:]))) <= 6


@seeded
@pytest.mark.parametrize("routers", [BOTH_KINDS, ON_GATEWAYS], ids=["compute hosts", "two hosts"])
@pytest.mark.parametrize("no_centrals", [False, True])
def test_power_loss_costs_about_a_second_also_without_the_central_hosts(seed, routers, no_centrals):
    site = Site(seed, routers=routers)
    site.run(5, Faults(no_centrals=no_centrals))
    assert 0 < impaired_s(site.run(15, Faults(off=("g1",), no_centrals=no_centrals))) < 1.5


@seeded
@pytest.mark.parametrize(
    "faults",
    [
        Faults(no_carrier=("g2",)),
        Faults(dead_hops=(("g2", NEXT_HOP),)),
        Faults(cuts=(("g2", "n1"),)),
        Faults(off=("g2",)),
    ],
)
def test_drained_gateway_is_the_last_resort(seed, faults):
    site = Site(seed, routers={"r": Router(("n1", "g2")), "f": Router(kind=FOREIGN)})  # g2 cannot yield
    site.drain("g1")
    assert impaired_s(site.run(5)) == 0
    assert 0 < impaired_s(site.run(30, faults)) <= 3
    site.run(30, Faults())
    assert site.answering("r") == site.answering("f") == {"g2"}


@seeded
def test_routers_fail_back_a_minute_after_the_uplink_has_returned(seed):
    site = Site(seed, routers=BOTH_KINDS)
    site.run(100, Faults(no_carrier=("g1",)))
    samples = site.run(59, Faults())
    assert site.answering("r") == site.answering("f") == {"g2"}
    samples += site.run(6)
    assert site.answering("r") == site.answering("f") == {"g1"}
    assert impaired_s(samples) == 0


@seeded
@pytest.mark.parametrize("routers", [BOTH_KINDS, ON_GATEWAYS], ids=["compute hosts", "two hosts"])
@pytest.mark.parametrize(
    "faults",
    [Faults(), Faults(no_ovn_controller=("g1",)), Faults(no_agent=("g1",)), Faults(not_joined=("g1",))],
)
def test_what_leaves_the_flows_alone_costs_no_packet(seed, routers, faults):
    site = Site(seed, routers=routers)
    samples = site.run(30, faults)
    site.change_controller()
    samples += site.run(90, Faults())
    assert impaired_s(samples) == 0
    assert site.answering("r") == site.answering("f") == {"g1"}


def test_simulation_sets_every_field_of_both_snapshots():
    """A field that is never set hides the rules that read it."""
    fields_set = set()
    pair, site = Site(0, routers=ON_GATEWAYS), Site(0)
    pair.fields_set = site.fields_set = fields_set
    pair.run(2, Faults(majority_age_s=1, not_joined=("g2",)))
    site.move("r", "g2")
    site.run(3)
    site.run(5, Faults(no_ovn_controller=("g2",)))
    site.drain("g1")
    site.run(3, Faults(cuts=tuple(permutations(site.chassis, 2))))
    site.run(1, Faults(off=("g1",)))
    site.run(1, Faults(no_carrier=("g2",)))
    assert fields_set == {(kind, entry.name) for kind in (Snapshot, forwarding.Snapshot) for entry in fields(kind)}
    assert all(entry.default is entry.default_factory is MISSING for entry in fields(Snapshot))


@pytest.mark.parametrize("seed", sorted({*range(SEEDS), *ONCE_FAILED, *ONCE_FAILED_UPSTREAM}))
def test_generated_history(seed):
    run_history(seed)


@seeded
def test_deciding_only_for_what_has_changed_gives_the_same_result(seed):
    def decide_twice(before, snapshot, now_s):
        state, decided = decision.decide(before, snapshot, now_s)
        if before.orders.conditions is not None:
            unlike = replace(before.orders.conditions, hosts=(), requests={"": None})
            complete, _ = decision.decide(
                replace(before, orders=replace(before.orders, conditions=unlike)), snapshot, now_s
            )
            assert state.orders == complete.orders
        return state, decided

    chance = random.Random(seed)
    site = generated_site(seed, chance)
    site.decide = decide_twice
    for _ in range(8):
        operate(chance, site)
        site.run(10, generated_faults(chance, site))


@pytest.mark.long
@pytest.mark.parametrize("seed", range(20))
def test_routers_leave_five_percent_loss_within_45_s_and_do_not_return_while_it_lasts(seed):
    site = Site(seed, routers={"a": Router(), "b": Router(), "f": Router(kind=FOREIGN)})
    site.run(10, EVERY_PROBE)
    site.run(45, Faults(uplink={"g1": 0.05}))
    assert set(site.claims.values()) == {"g2"}
    site.run(120)
    assert set(targets(site)) == {"g2"}


@pytest.mark.parametrize("seed", range(6))
def test_routers_leave_their_last_resort_only_when_the_isolated_gateway_forwards_again(seed):
    site = Site(seed, routers=BOTH_KINDS)
    site.drain("g2")
    cuts = tuple(pair for pair in permutations(site.chassis, 2) if "g1" in pair)
    site.run(10, Faults(cuts=cuts))
    assert impaired_s(site.run(10, Faults())) == 0
    assert site.answering("r") == {"g1"}
