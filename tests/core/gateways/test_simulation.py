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
from tests.core.gateways.simulation import FOREIGN, Faults, Router, SimulatedGateways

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
    site = SimulatedGateways(seed, hops=hops)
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
    site = SimulatedGateways(seed, hops=1 + seed % 3)
    site.run(10, EVERY_PROBE)
    for _ in range(200):
        site.run(0.2, faults)
        assert {check.state for agent in site.agents.values() for check in agent.checks.values()} == {State.OK}
    site.run(20, Faults())
    assert site.promotions == []


@pytest.mark.parametrize("seed", [4, 96, 220])
def test_policer_that_answers_only_one_gateway_fails_no_check(seed):
    """Its rate is that of one gateway's probes. In these runs, that gateway gets every reply at first."""
    site = SimulatedGateways(seed, hops=1 + seed % 3)
    site.run(2 + seed % 7 / 5, EVERY_PROBE)
    for _ in range(200):
        site.run(0.05, Faults(arp_per_s=5))
        assert {check.state for agent in site.agents.values() for check in agent.checks.values()} == {State.OK}


@seeded
@pytest.mark.parametrize("down_s", [1, 5, 15])
def test_outage_of_the_upstream_router_moves_nothing_and_causes_no_flood(seed, down_s):
    site = SimulatedGateways(seed, hops=21)
    site.arp_s.clear()
    site.run(5, EVERY_PROBE)
    assert most_per_second(site.arp_s["g1"]) <= 8
    site.run(down_s, Faults(arp_loss=1))
    site.run(10, Faults())
    assert site.promotions == []
    assert most_per_second(site.arp_s["g1"]) <= 13


@seeded
def test_failure_behind_a_policer_is_still_found(seed):
    site = SimulatedGateways(seed)
    site.run(10, EVERY_PROBE)
    site.run(40, Faults(arp_per_s=5))
    assert impaired_s(site.run(20, Faults(arp_per_s=5, uplink={"g1": 1}))) < 10


@seeded
def test_moves_stop_if_the_loss_follows_the_router(seed):
    site = SimulatedGateways(seed)
    site.run(240, Faults(under_load=0.3))
    assert 1 <= len(site.promotions) <= 2
    site.run(3, Faults(no_carrier=site.sb.orders["r"][:1]))
    assert site.delivered("r") == 1


@seeded
@pytest.mark.parametrize("gateways", [2, 3])
def test_gateways_yield_in_turn_without_a_controller(seed, gateways):
    site = SimulatedGateways(seed, gateways=gateways, routers=BOTH_KINDS)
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
    site = SimulatedGateways(seed, routers=routers)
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
    site = SimulatedGateways(seed, routers={"r": Router(("n1", "g2")), "f": Router(kind=FOREIGN)})  # g2 cannot yield
    site.drain("g1")
    assert impaired_s(site.run(5)) == 0
    assert 0 < impaired_s(site.run(30, faults)) <= 3
    site.run(30, Faults())
    assert site.answering("r") == site.answering("f") == {"g2"}


@seeded
def test_routers_fail_back_a_minute_after_the_uplink_has_returned(seed):
    site = SimulatedGateways(seed, routers=BOTH_KINDS)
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
    site = SimulatedGateways(seed, routers=routers)
    samples = site.run(30, faults)
    site.change_controller()
    samples += site.run(90, Faults())
    assert impaired_s(samples) == 0
    assert site.answering("r") == site.answering("f") == {"g1"}


def test_simulation_sets_every_field_of_both_snapshots():
    """A field that is never set hides the rules that read it."""
    fields_set = set()
    pair, site = SimulatedGateways(0, routers=ON_GATEWAYS), SimulatedGateways(0)
    pair.fields_set = site.fields_set = fields_set
    pair.run(2, Faults(majority_age_s=1, not_joined=("g2",)))
    site.move("r", "g2")
    site.force("r")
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
    site = SimulatedGateways(seed, routers={"a": Router(), "b": Router(), "f": Router(kind=FOREIGN)})
    site.run(10, EVERY_PROBE)
    site.run(45, Faults(uplink={"g1": 0.05}))
    assert set(site.claims.values()) == {"g2"}
    site.run(120)
    assert set(targets(site)) == {"g2"}


@pytest.mark.parametrize("seed", range(6))
def test_routers_leave_their_last_resort_only_when_the_isolated_gateway_forwards_again(seed):
    site = SimulatedGateways(seed, routers=BOTH_KINDS)
    site.drain("g2")
    cuts = tuple(pair for pair in permutations(site.chassis, 2) if "g1" in pair)
    site.run(10, Faults(cuts=cuts))
    assert impaired_s(site.run(10, Faults())) == 0
    assert site.answering("r") == {"g1"}


def isolated(site, gateway):
    return tuple(pair for pair in permutations(site.chassis, 2) if gateway in pair)


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("known_for_s", [0, 30])
def test_drain_waits_for_a_host_that_has_lost_the_central_hosts(seed, known_for_s):
    site = SimulatedGateways(seed, routers=BOTH_KINDS)
    samples = site.run(4 + known_for_s, Faults(no_management=("n1",)))
    site.drain("g1")
    samples += site.run(40)
    assert site.answering("r") == site.answering("f") == {"g1"}
    samples += site.run(5, Faults())
    assert site.answering("r") == site.answering("f") == {"g2"}
    assert impaired_s(samples) == 0


@pytest.mark.parametrize("faults", [Faults(no_agent=("n1",)), Faults(no_agent=("g1",)), Faults(off=("n1",))])
def test_drain_does_not_wait_for_a_stopped_agent_or_a_dead_host(faults):
    site = SimulatedGateways(0, routers=BOTH_KINDS)
    site.run(30, faults)
    site.drain("g1")
    site.run(3)
    assert site.answering("r") == site.answering("f") == {"g2"}


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("fault", ["off", "no_carrier"])
def test_gateway_that_fails_and_returns_strands_no_host_without_the_central_hosts(seed, fault):
    site = SimulatedGateways(seed, routers={"r": Router(kind="manual"), "f": Router(kind=FOREIGN)})
    cut_off = Faults(no_management=("n1",))
    site.run(4, cut_off)
    site.run(30, replace(cut_off, **{fault: ("g1",)}))
    assert impaired_s(site.run(60, cut_off)) < 15
    assert impaired_s(site.run(10, Faults())) == 0


@pytest.mark.parametrize("seed", range(6))
@pytest.mark.parametrize("off", [(), ("g3",)])
def test_gateway_whose_tunnels_return_without_the_databases_holds_back_none_of_its_own_routers(seed, off):
    site = SimulatedGateways(seed, gateways=3)
    alone = Faults(no_centrals=True, off=off)
    site.run(10, alone)
    site.run(15, replace(alone, cuts=isolated(site, "g1")))
    held_back_s = 0
    for _ in range(100):
        site.run(0.05, alone)
        held_back_s += 0.05 * ("r" in site.chassis["g1"].serving and "g1" not in site.forwarding("r"))
    assert (held_back_s <= 0.05, site.answering("r")) == (True, {"g1"})


@pytest.mark.parametrize("seed", range(6))
def test_gateway_whose_priority_was_lowered_while_it_was_cut_off_does_not_answer_when_it_returns(seed):
    site = SimulatedGateways(seed, routers=BOTH_KINDS)
    site.run(15, Faults(cuts=isolated(site, "g1"), no_management=("g1",)))
    samples = site.run(2.5, Faults(no_management=("g1",))) + site.run(10, Faults())
    assert {gateway for sample in samples for gateway in sample.answering["r"]} == {"g2"}


@pytest.mark.parametrize("seed", range(4))
def test_router_leaves_a_gateway_with_a_cut_tunnel_for_one_that_is_out_of_its_group(seed):
    site = SimulatedGateways(seed)
    apart = (("g1", "g2"), ("g2", "g1"))
    site.run(15, Faults(cuts=apart))
    assert site.sb.orders["r"] == ("g1",)
    assert 0 < impaired_s(site.run(30, Faults(cuts=(*apart, ("g1", "n1"))))) < 10


@pytest.mark.parametrize("trouble", ["drain", "loss"])
@pytest.mark.parametrize("off", [(), ("g1",)], ids=["first gateway", "behind a dead one"])
def test_router_that_still_forwards_stays_for_a_host_that_has_lost_the_central_hosts(trouble, off):
    site = SimulatedGateways(0, gateways=3)
    site.run(1, Faults(no_management=("n1",)))
    cut_off = Faults(no_management=("n1",), off=off)
    site.run(20 if off else 1, cut_off)
    (active,) = site.answering("r")
    if trouble == "drain":
        site.drain(active)
    site.run(60, replace(cut_off, uplink={active: 0.2} if trouble == "loss" else {}))
    assert site.answering("r") == {active} == {site.chassis["n1"].gateway_for("r")}
    site.run(10, replace(site.faults, no_management=()))
    assert active not in site.answering("r")


@pytest.mark.parametrize("second", ["n2", "g2"])
def test_router_does_not_go_back_for_one_host_if_another_one_could_not_follow(second):
    site = SimulatedGateways(0, routers={"r": Router(kind="manual")})
    site.run(30, Faults(no_management=("n1",)))
    site.run(20, Faults(no_management=("n1",), uplink={"g1": 1}))
    site.run(120, Faults(no_management=("n1", second)))
    assert site.answering("r") == {"g2"}


class SlowSite(SimulatedGateways):
    """Its compute hosts confirm each nb_cfg only after several seconds, and never at about the same time."""

    def _snapshot(self):
        snapshot, self._has_news = super()._snapshot(), True
        raised_s = vars(self).setdefault("raised_s", {0: 0.0})
        raised_s.setdefault(self.sb.nb_cfg, self.now_s)
        late = {
            host: max((number for number, at_s in raised_s.items() if at_s + lag_s <= self.now_s), default=0)
            for host, lag_s in {"n1": 4, "n2": 8}.items()
        }
        confirms = {host: number >= self.sb.nb_cfg for host, number in late.items()}
        return replace(snapshot, confirmed=snapshot.confirmed | late, confirms=snapshot.confirms | confirms)


def test_drain_begins_although_the_hosts_are_slow_to_confirm():
    site = SlowSite(0)
    site.run(10)
    site.drain("g1")
    site.run(20)
    assert site.answering("r") == {"g2"}


def test_returned_gateway_takes_over_although_its_only_other_peer_is_dead():
    site = SimulatedGateways(0, gateways=3, routers={"r": Router(("g2",))})
    site.run(20, Faults(off=("g3",)))
    site.run(20, Faults(off=("g3", "g1")))
    site.run(4, Faults(off=("g3",)))
    assert impaired_s(site.run(15, Faults(off=("g3",), no_carrier=("g2",)))) < 3


def test_requested_move_that_waits_for_its_turn_outlasts_a_short_stall_of_a_host():
    site = SimulatedGateways(0, routers=dict.fromkeys("ab", Router(kind="manual")))
    site.move("a", "g2")
    site.move("b", "g1")
    for _ in range(100):
        if not site.state.orders.waiting:
            site.run(0.05)
    assert site.state.orders.waiting
    site.run(2, Faults(no_ovn_controller=("n2",)))
    site.run(30, Faults())
    assert (site.answering("a"), site.answering("b")) == ({"g2"}, {"g1"})


def test_drain_behind_a_dead_gateway_moves_nothing_to_one_without_a_carrier():
    site = SimulatedGateways(0, gateways=3, routers={"r": Router(kind="preempt")})
    site.run(20, Faults(off=("g1",)))
    silent = Faults(off=("g1",), no_agent=("g2",))
    site.run(20, silent)
    site.run(10, replace(silent, no_carrier=("g3",)))
    site.drain("g2")
    assert impaired_s(site.run(15)) == 0
