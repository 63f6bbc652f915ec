"""The decisions of the gateways and the controller together, judged by what the manual promises.

`OVENBIRD_SEEDS=500` runs that many generated histories, and each fixed scenario once for every 50 of them.
"""

import math
import os
import random
from bisect import bisect_left
from dataclasses import MISSING, fields, replace
from itertools import groupby, permutations

import pytest
from tests.core.gateways.control_room import NEXT_HOP
from tests.core.gateways.simulation import COMPUTES, FOREIGN, Faults, Router, Site

from ovenbird.model.reports.facts import State
from ovenbird.model.reports.heartbeat import HEARTBEAT_STALE_S
from ovenbird.plan.gateway_host import forwarding
from ovenbird.plan.gateways import decision
from ovenbird.plan.gateways.failback import Cause
from ovenbird.plan.gateways.snapshot import Snapshot

SEEDS = int(os.environ.get("OVENBIRD_SEEDS", "12"))
seeded = pytest.mark.parametrize("seed", range(math.ceil(SEEDS / 50)))
EVERY_PROBE = Faults(arp_per_s=1000)
"""No fault, but the clock does not jump."""
BOTH_KINDS = {"r": Router(), "f": Router(kind=FOREIGN)}
ON_GATEWAYS = {"r": Router(("g1", "g2")), "f": Router(("g2",), FOREIGN)}
"""The routers of a cluster with two hosts, in which each gateway is the other's only BFD peer."""


def impaired_s(samples):
    """Return the time until no more traffic was lost."""
    began_s = samples[0].at_s - samples[0].lasted_s
    return max((sample.at_s - began_s for sample in samples if min(sample.delivered.values()) < 1), default=0)


def longest_duplicate_s(samples, router):
    """Return the longest time for which two gateways answered for a router."""
    runs = groupby(samples, key=lambda sample: len(sample.answering[router]) > 1)
    return max((sum(sample.lasted_s for sample in run) for is_duplicate, run in runs if is_duplicate), default=0)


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


# Generated histories.

SETTLE_S = 25
"""A gateway may have to boot and sit out its hold-down before it can show that another has lost a tunnel."""
SETTLE_LOSS_S = 50
"""The manual allows 30 s of loss before a move, and a second fault may have to be measured after the first."""
FAILBACK_S = 60
ONCE_FAILED = {
    68: "the last frames of a gateway without a carrier vouched for a lossy one",
    98: "probes that were slowed down without a peer stayed slow",
    171: "a flapping session ended another pair's separation",
    236: "a new BFD session hid that a gateway was dead",
    253: "a new controller took a recovered tunnel for cut",
    315: "a router stayed with its workloads on a gateway without a next hop",
    357: "a new BFD session counted as a failure",
    400: "a gateway returned into a partition",
    405: "a cut tunnel was forgotten when the other gateway's session flapped",
    445: "a gateway waited for a dead peer",
    476: "a gateway's only tunnel was lossy, and the pair was not separated",
    482: "a dead gateway's claim hid that a second dead one kept the survivor from serving",
}


def generated_site(seed, chance):
    gateways = ("g1", "g2", "g3")[: chance.choice([2, 2, 3])]
    hosts = chance.choice([COMPUTES, COMPUTES, ("n1", *gateways), gateways])
    routers = {}
    for name, kind in (("a", "delayed"), ("b", chance.choice(["delayed", "manual", "preempt"])), ("f", FOREIGN)):
        routers[name] = Router(tuple(chance.sample(hosts, chance.randint(1, 2))), kind)
    return Site(seed, gateways=len(gateways), routers=routers)


def generated_faults(chance, site):
    """Return up to two faults, each of another gateway."""
    faults = {}
    count = chance.choice([0, 1, 1, 1, 2, 2])
    for gateway in chance.sample(site.gateways, count):
        others = [host for host in site.chassis if host != gateway]
        other = chance.choice(others)
        if chance.random() < 0.08:
            kind = chance.choice(["uplink", "underlay"])
            rates = [0.3, 0.5, 1] if kind == "uplink" else [0.1, 0.15]
            faults[kind] = {**faults.get(kind, {}), gateway: chance.choice(rates)}
            continue
        kind, value = chance.choice(
            [
                ("no_carrier", (gateway,)),
                ("no_carrier", (gateway,)),
                ("off", (gateway,)),
                ("off", (gateway,)),
                ("dead_hops", ((gateway, NEXT_HOP),)),
                ("no_ovn_controller", (gateway,)),
                ("cuts", (chance.choice([(gateway, other), (other, gateway)]),)),
                ("cuts", tuple((gateway, host) for host in others)),
            ]
        )
        faults[kind] = faults.get(kind, ()) + value
    return Faults(**faults, report_delay_s={chance.choice(site.gateways): chance.choice([0, 0.5])})


def operate(chance, site):
    """Do something that an operator may do at any time, and return what it was."""
    gateway, router = chance.choice(site.gateways), chance.choice(sorted(site.routers))
    action = chance.choice(["drain", "drain", "undrain", "move", "nothing"])
    if action == "drain":
        site.drain(gateway)
    elif action == "undrain":
        site.drain()
    elif action == "move":
        site.move(router, gateway)
    return action, gateway, router


def interrupt(chance, site, faults):
    """Take a part of the control plane away for a moment, and return which."""
    part = chance.choice(["controller", "centrals", "agent", "nothing"])
    if part == "controller":
        site.change_controller()
    elif part == "centrals":
        site.run(3, replace(faults, no_centrals=True))
    elif part == "agent":
        site.run(3, replace(faults, no_agent=(chance.choice(site.gateways),)))
    return part


def is_isolated(site, gateway):
    """Whether a gateway has lost all its tunnels. It must give way, because the others take it for dead."""
    return not any(site.wire(gateway, host) * site.wire(host, gateway) for host in site.chassis if host != gateway)


def mean_delivered(samples, router, seconds):
    recent = [sample for sample in samples if sample.at_s > samples[-1].at_s - seconds]
    total_s = sum(sample.lasted_s for sample in recent)
    return sum(sample.delivered[router] * sample.lasted_s for sample in recent) / total_s


def check_traffic(site, samples):
    """Assert the promises that hold once the faults have lasted for a while."""
    for router in site.routers:
        senders = site.senders(router)
        # A host whose ovn-controller is down can neither take a router over nor follow it to another gateway.
        stopped = set(site.faults.no_ovn_controller)
        able = [gateway for gateway in site.gateways if gateway not in stopped and not is_isolated(site, gateway)]
        if senders and stopped.isdisjoint(senders):
            best = max((site.could_deliver(router, gateway) for gateway in able), default=0)
            lost = 1 - mean_delivered(samples, router, seconds=15 if site.faults.are_random else 3)
            # A router leaves a gateway only for one with half the loss. Lost BFD packets add short interruptions.
            allowed = 2 * (1 - best) + 0.1 if site.faults.are_random else 1 - best
            assert lost <= allowed + 0.001, f"a gateway could carry {router}, and none does"
        assert longest_duplicate_s(samples, router) < 6, f"two gateways answer for {router}"


@pytest.mark.parametrize("seed", sorted({*range(SEEDS), *ONCE_FAILED}))
def test_generated_history(seed):
    chance = random.Random(seed)
    site = generated_site(seed, chance)
    print(site.gateways, site.routers)  # noqa: T201 - pytest shows the history if the test fails
    faulty_until_s = dict.fromkeys(site.gateways, -math.inf)
    for _ in range(3):
        action = operate(chance, site)
        site.run(chance.choice([0.1, 3]))
        faults = generated_faults(chance, site)
        print(f"{site.now_s:.1f}", action, faults)  # noqa: T201
        earlier = len(site.promotions)
        site.run(chance.uniform(0.1, 8), faults)
        part = interrupt(chance, site, faults)
        print(f"{site.now_s:.1f} without:", part)  # noqa: T201
        settle_s = SETTLE_LOSS_S if faults.are_random else SETTLE_S
        if part == "centrals":
            settle_s += HEARTBEAT_STALE_S  # until then, the outage may explain a host's silence
        samples = site.run(settle_s, faults)
        check_traffic(site, samples)
        moved = [promotion.port for _, promotion in site.promotions[earlier:]]
        most_moves = 5 if faults.underlay else 3  # BFD itself flaps on a lossy underlay
        assert all(moved.count(router) <= most_moves for router in moved), "a router keeps moving"
        broken = {*faults.off, *faults.no_carrier, *(gateway for gateway, _ in faults.dead_hops)}
        if broken != set(site.gateways):
            faulty_until_s |= dict.fromkeys(broken, site.now_s)

    earlier = len(site.promotions)
    site.run(SETTLE_S, Faults())
    check_recovery(site)
    for at_s, promotion in site.promotions[earlier:]:
        if promotion.cause is Cause.FAILBACK and site.routers[promotion.port].kind != "preempt":
            assert at_s - faulty_until_s[promotion.gateway] >= FAILBACK_S - 1, "it fails back too early"


def check_recovery(site):
    """Without faults, routers leave drained gateways and return to their preferred ones, and lose no packet."""

    def is_in_place(router):
        answering = site.answering(router)
        if len(answering) != 1:
            return False  # the old gateway of a planned move is just being resumed
        (active,) = answering
        request = site.requests.get(router)
        preferred = request.gateway if request else site.nb.preferred.get(router, "g1")
        may_stay = site.routers[router].kind == "manual" or preferred in site.drained
        has_all_standbys = len(site.sb.orders[router]) == len(site.gateways)
        return has_all_standbys and active not in site.drained and (active == preferred or may_stay)

    for _ in range(40):  # repeated faults prolong the hold-down
        if site.handover is None and all(map(is_in_place, site.routers)):
            return
        assert impaired_s(site.run(10)) == 0, "a planned move loses packets"
    pytest.fail("the routers do not return")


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
