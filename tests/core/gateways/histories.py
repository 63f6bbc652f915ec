"""Generates histories of faults, operations and ordinary events for the simulation, and checks what is promised.

`python -m tests.core.gateways.histories 500` prints the moves of that many, for a comparison between two commits.
"""

import math
import os
import random
import sys
from contextlib import redirect_stdout
from dataclasses import replace
from itertools import groupby, permutations

import pytest
from tests.core.gateways.control_room import NEXT_HOP
from tests.core.gateways.simulation import COMPUTES, FOREIGN, Faults, Router, SimulatedGateways

from ovenbird.model.cluster import GatewaySettings
from ovenbird.model.reports.heartbeat import HEARTBEAT_STALE_S
from ovenbird.plan.gateways.values import Cause

SEEDS = int(os.environ.get("OVENBIRD_SEEDS", "12"))
seeded = pytest.mark.parametrize("seed", range(math.ceil(SEEDS / 50)))
SETTLE_S = 25
"""A gateway may have to boot and sit out its hold-down before it can show that another has lost a tunnel."""
SETTLE_LOSS_S = 50
"""The manual allows 30 s of loss before a move, and a second fault may have to be measured after the first."""
FAILBACK_S = 60
TRIAL_OUTAGE_S = 7
"""A router that tries a gateway which is still filtered has no traffic until its probes are known to be lost."""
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
ONCE_FAILED_UPSTREAM = {
    11: "all routers left a drained gateway for a filtered one, without a trial",
    44: "the restart of an agent used up a router's only trial",
    50: "a trial timed out as its router arrived on a gateway that had to rejoin the group",
    275: "the first misses on a full link counted as a dead next hop",
    420: "an isolated gateway counted as back, because it was the first to report to a new controller",
}


def impaired_s(samples):
    """Return the time until no more traffic was lost."""
    began_s = samples[0].at_s - samples[0].lasted_s
    return max((sample.at_s - began_s for sample in samples if min(sample.delivered.values()) < 1), default=0)


def longest_duplicate_s(samples, router):
    """Return the longest time for which two gateways answered for a router."""
    runs = groupby(samples, key=lambda sample: len(sample.answering[router]) > 1)
    return max((sum(sample.lasted_s for sample in run) for is_duplicate, run in runs if is_duplicate), default=0)


def generated_site(seed, chance):
    gateways = ("g1", "g2", "g3")[: chance.choice([2, 2, 3])]
    hosts = chance.choice([COMPUTES, COMPUTES, ("n1", *gateways), gateways])
    routers = {}
    for name, kind in (("a", "delayed"), ("b", chance.choice(["delayed", "manual", "preempt"])), ("f", FOREIGN)):
        routers[name] = Router(tuple(chance.sample(hosts, chance.randint(1, 2))), kind)
    return SimulatedGateways(seed, gateways=len(gateways), routers=routers)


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


def with_upstream_trouble(chance, site, faults):
    """Sometimes add a policer to these faults, or replace them with a filter that only the IP probes notice."""
    roll, filtered = chance.random(), {chance.choice(site.gateways): 1}
    if roll < 0.2:
        return Faults(**dict.fromkeys(chance.choice([["ip_out"], ["ip_in"], ["ip_out", "ip_in"]]), filtered))
    if roll < 0.3:
        return replace(faults, icmp_per_s=chance.choice([0, 1, 12]))
    if roll < 0.33 and not faults.are_random:
        return replace(faults, arp_per_s=8)
    return faults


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
    results = (result for agent in site.agents.values() for result in agent.ip_prober.results.values())
    if site.faults.is_filtered and not any(result.has_answered for result in results):
        return  # nothing tells this from a target that ignores pings, which the status says
    for router in site.routers:
        senders = site.senders(router)
        # A host whose ovn-controller is down can neither take a router over nor follow it to another gateway.
        stopped = set(site.faults.no_ovn_controller)
        able = [gateway for gateway in site.gateways if gateway not in stopped and not is_isolated(site, gateway)]
        if senders and stopped.isdisjoint(senders):
            best = max((site.could_deliver(router, gateway) for gateway in able), default=0)
            is_filtered = site.faults.is_filtered
            lost = 1 - mean_delivered(samples, router, seconds=15 if site.faults.are_random or is_filtered else 3)
            # A router leaves a gateway only for one with half the loss. Lost BFD packets add short interruptions.
            allowed = 2 * (1 - best) + 0.1 if site.faults.are_random else 1 - best
            allowed += TRIAL_OUTAGE_S / 15 if is_filtered else 0
            assert lost <= allowed + 0.001, f"a gateway could carry {router}, and none does"
        assert longest_duplicate_s(samples, router) < 6, f"two gateways answer for {router}"


def run_history(seed):
    """Run three rounds of faults, the recovery and an ordinary event, and return the site."""
    chance, upstream = random.Random(seed), random.Random(f"upstream {seed}")
    site = generated_site(seed, chance)
    print(site.gateways, site.routers)  # noqa: T201 - pytest shows the history if the test fails
    faulty_until_s = dict.fromkeys(site.gateways, -math.inf)
    for _ in range(3):
        action = operate(chance, site)
        site.run(chance.choice([0.1, 3]))
        faults = generated_faults(chance, site)
        if seed not in ONCE_FAILED:  # those keep the faults with which they failed
            faults = with_upstream_trouble(upstream, site, faults)
        print(f"{site.now_s:.1f}", action, faults)  # noqa: T201
        earlier = len(site.promotions)
        site.run(chance.uniform(0.1, 8), faults)
        part = interrupt(chance, site, faults)
        print(f"{site.now_s:.1f} without:", part)  # noqa: T201
        settle_s = SETTLE_LOSS_S if faults.are_random or faults.is_filtered else SETTLE_S
        if part == "centrals":
            settle_s += HEARTBEAT_STALE_S  # until then, the outage may explain a host's silence
        samples = site.run(settle_s, faults)
        check_traffic(site, samples)
        moved = [promotion.port for _, promotion in site.promotions[earlier:]]
        most_moves = 3 + 2 * bool(faults.underlay) + 3 * faults.is_filtered  # BFD flaps on a lossy underlay; trials
        assert all(moved.count(router) <= most_moves for router in moved), "a router keeps moving"
        broken = {*faults.off, *faults.no_carrier, *(gateway for gateway, _ in faults.dead_hops)}
        if broken != set(site.gateways):
            faulty_until_s |= dict.fromkeys(broken, site.now_s)
        if faults.is_filtered:  # until a trial has shown the repair, that gateway is no standby for the next fault
            site.run(SETTLE_S, Faults())
            check_recovery(site)

    earlier = len(site.promotions)
    site.run(SETTLE_S, Faults())
    check_recovery(site)
    for at_s, promotion in site.promotions[earlier:]:
        if promotion.cause is Cause.FAILBACK and site.routers[promotion.port].kind != "preempt":
            assert at_s - faulty_until_s[promotion.gateway] >= FAILBACK_S - 1, "it fails back too early"
    check_ordinary_event(upstream, site)
    return site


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

    for _ in range(70):  # repeated faults prolong the hold-down
        if site.handover is None and all(map(is_in_place, site.routers)):
            return
        assert impaired_s(site.run(10)) == 0, "a planned move loses packets"
    pytest.fail("the routers do not return")


def check_ordinary_event(chance, site):
    """With the default settings, an event in which no gateway is broken moves no router and blames no gateway."""
    site.cluster = replace(site.cluster, gateways=GatewaySettings())
    gateway = chance.choice(site.gateways)
    pause = tuple(permutations(site.chassis, 2))
    events = [
        (chance.choice([1, 5, 15]), Faults(arp_loss=1)),
        (10, Faults(arp_per_s=chance.choice([1, 5, 8]))),
        (25, Faults(icmp_per_s=chance.choice([0, 1, 2, 12]))),
        (15, Faults(uplink={gateway: 0.2})),
        (15, Faults(large_inbound={gateway: 1})),
    ]
    if all(set(router.workloads) <= set(COMPUTES) for router in site.routers.values()):
        events.append((chance.choice([1, 2, 4]), Faults(cuts=pause, no_reports=chance.random() < 0.5)))
        events.append((10, Faults(off=(chance.choice(sorted(site.chassis.keys() - set(site.gateways))),))))
    seconds, event = chance.choice(events)
    print(f"{site.now_s:.1f} for {seconds} s:", event)  # noqa: T201
    before, blamed = (list(site.promotions), dict(site.claims)), set(site.state.assessment.reasons)
    for faults in [event] * (2 * seconds) + [Faults()] * 16:
        site.run(0.5, faults)
        assert blamed.issuperset(site.state.assessment.reasons), "a gateway is blamed for an ordinary event"
    assert (site.promotions, site.claims) == before, "an ordinary event moves a router"


def print_moves(seeds):
    for seed in seeds:
        try:
            with redirect_stdout(None):
                site = run_history(seed)
            outcome = ", ".join(
                f"{at_s} {move.port} {move.gateway} {move.cause.value}" for at_s, move in site.promotions
            )
        except (AssertionError, pytest.fail.Exception) as error:
            outcome = f"FAILED: {error}"
        print(seed, outcome, flush=True)  # noqa: T201


if __name__ == "__main__":
    print_moves(range(*map(int, sys.argv[1:])))
