"""The decisions of gateways and the controller together. `OVENBIRD_SEEDS=100` searches further."""

import os
import random
from bisect import bisect_left
from dataclasses import replace
from itertools import groupby

import pytest
from tests.core.gateways.simulation import COMPUTES, STEP_S, Faults, Site

from ovenbird.model.reports.facts import State

SEEDS = int(os.environ.get("OVENBIRD_SEEDS", "1"))
seeded = pytest.mark.parametrize("seed", range(SEEDS))


def impaired_s(steps):
    """Return the time until no more traffic was lost."""
    return STEP_S * max((at + 1 for at, (delivered, _) in enumerate(steps) if delivered < 1), default=0)


def most_per_second(times_s):
    return max(bisect_left(times_s, at_s + 0.999) - at for at, at_s in enumerate(times_s))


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
        (Faults(dead_hops=(("g1", "next hop of v20"),)), 21, 10),
    ],
)
def test_router_moves_once_to_the_gateway_that_forwards(seed, faults, hops, within_s):
    site = Site(seed, hops=hops)
    assert 0 < impaired_s(site.run(within_s + 15, faults)) <= within_s
    assert [to for _, to in site.moves] == ["g2"]


@seeded
@pytest.mark.parametrize(
    "faults",
    [Faults(arp_per_s=rate) for rate in (1, 5, 8)]
    + [Faults(arp_loss=0.05), Faults(arp_loss=0.4), Faults(arp_delay_s=0.25)]
    + [Faults(underlay={"n1": 0.03}), Faults(uplink={"g1": 0.1, "g2": 0.1}), Faults(off=("n1",))],
)
def test_what_all_gateways_share_moves_nothing(seed, faults):
    site = Site(seed, hops=1 + seed % 3)
    for _ in range(200):
        site.run(0.2, faults)
        assert {one.state for agent in site.agents.values() for one in agent.found.values()} == {State.OK}
    site.run(20, Faults())
    assert site.moves == []


@seeded
@pytest.mark.parametrize("down_s", [1, 5, 15])
def test_outage_of_the_upstream_router_moves_nothing_and_causes_no_flood(seed, down_s):
    site = Site(seed, hops=21)
    site.arp_s.clear()
    site.run(5)
    assert most_per_second(site.arp_s["g1"]) <= 8
    site.run(down_s, Faults(arp_loss=1))
    site.run(10, Faults())
    assert site.moves == []
    assert most_per_second(site.arp_s["g1"]) <= 13


@seeded
def test_failure_behind_a_policer_is_still_found(seed):
    site = Site(seed)
    site.run(40, Faults(arp_per_s=5))
    assert impaired_s(site.run(20, Faults(arp_per_s=5, uplink={"g1": 1}))) < 10


@seeded
def test_moves_stop_if_the_loss_follows_the_router(seed):
    site = Site(seed)
    site.run(240, Faults(under_load=0.3))
    assert 1 <= len(site.moves) <= 2
    assert site.run(3, Faults(no_carrier=site.order[:1]))[-1][0] == 1


@seeded
@pytest.mark.parametrize("gateways", [2, 3])
def test_gateways_yield_in_turn_without_a_controller(seed, gateways):
    site, alone = Site(seed, gateways=gateways), Faults(no_centrals=True)
    site.run(5, alone)
    assert impaired_s(site.run(6, replace(alone, no_carrier=("g1",)))) <= 3
    assert impaired_s(site.run(6, alone)) == 0
    assert impaired_s(site.run(8, replace(alone, no_carrier=("g2",)))) <= 3
    site.run(8, replace(alone, no_carrier=site.gateways))
    assert impaired_s(site.run(10, replace(alone, no_carrier=site.gateways[1:]))) <= 6


def generated(chance, gateways):
    one, other = chance.sample(gateways, 2)
    host, rate = chance.choice(COMPUTES), chance.choice([0.3, 0.5, 1])
    local = [
        {"uplink": {one: rate}},
        {"underlay": {one: chance.choice([0.1, 0.15])}},
        {"no_carrier": (one,)},
        {"off": (one,)},
        {"cuts": ((one, host),)},
        {"cuts": ((host, one),), "uplink": {other: 0.1}},
        {"cuts": ((one, other),)},
        {"cuts": tuple((one, each) for each in (*gateways, *COMPUTES))},
        {"no_carrier": (one,), "uplink": {other: 0.2}},
        {},
    ]
    delays = {"report_delay_s": {other: chance.choice([0, 0.5])}, "arp_delay_s": chance.choice([0, 0.12])}
    return Faults(**chance.choice(local), **delays)


@pytest.mark.parametrize("seed", range(8 * SEEDS))
def test_generated_faults(seed):
    site, chance = Site(seed, gateways=2 + seed % 2), random.Random(seed)
    for _ in range(2):
        faults, moves = generated(chance, site.gateways), len(site.moves)
        restart = chance.choice([{}, {"no_centrals": True}, {"no_agent": (chance.choice(site.gateways),)}])
        steps = site.run(chance.uniform(0, 15), faults)
        site.run(3, replace(faults, **restart))  # a partition then has two active gateways, as documented
        steps += site.run(50, faults)
        runs = (len(list(run)) for is_split, run in groupby(len(each) > 1 for _, each in steps) if is_split)
        assert STEP_S * max(runs, default=0) < 6, (faults, restart)
        best = max(map(site.quality, site.gateways))
        assert min(delivered for delivered, _ in steps[-100:]) >= best - 0.01, (faults, restart, site.moves)
        assert len(site.answering) == 1
        assert len(site.moves) - moves <= 3, (faults, restart, site.moves)
