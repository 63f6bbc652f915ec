"""Generates histories in which hosts lose SB while routers fail over and move, and checks that none acts on old orders.

`python -m tests.core.gateways.missed_changes 500` prints the seeds that fail.
"""

import random
import sys
from contextlib import redirect_stdout
from dataclasses import replace
from itertools import permutations

from tests.core.gateways.histories import generated_site, operate
from tests.core.gateways.simulation import Faults

SETTLE_S = 35
"""A heartbeat is overdue after 15 s, and a host counts as stranded 10 s later. A move may follow."""
MOVE_S = 5


def without_sb(chance, site):
    """Return the fault of one or two hosts that have lost SB, alone or with their heartbeat."""
    hosts = tuple(chance.sample(sorted(site.chassis), chance.choice([1, 1, 1, 2])))
    return Faults(**{chance.choice(["no_management", "no_management", "no_sb"]): hosts})


def with_event(chance, site, loss):
    """Add the failure of a gateway, of a rack, or of a host that has lost SB."""
    gateway, lost = chance.choice(site.gateways), chance.choice(loss.no_management + loss.no_sb)

    def isolating(*hosts):
        return {"cuts": tuple(pair for pair in permutations(site.chassis, 2) if not set(hosts).isdisjoint(pair))}

    events = [{"off": (gateway,)}, {"no_carrier": (gateway,)}, isolating(gateway), isolating(gateway, lost)]
    return replace(loss, **chance.choice([*events, {"off": (lost,)}]))


def run_with_any_controller(chance, site, seconds, faults):
    """Let the controller change at a random moment, or not at all."""
    first_s = chance.uniform(0.1, min(seconds, chance.choice([1, 15])))
    site.run(first_s, faults)
    if chance.random() < 0.4:
        site.change_controller()
    site.run(max(0.1, seconds - first_s))


def check_router(site, router):
    assert len(site.answering(router)) <= 1, f"two gateways serve {router}"
    # A host that has booted without SB has no flows, as in stock OVN.
    live = [host for host in site.senders(router) if site.chassis[host].sb.orders]
    current = [host for host in live if site.reaches_sb(host)]
    working = {gateway for gateway in site.gateways if site.uplink(gateway)}
    # Nothing tells the controller of a dead uplink, and a gateway with workloads cannot yield. Stock OVN stays too.
    is_unnoticed = any(not site.reaches_sb(one) and site.has_workloads(one) for one in site.faults.no_carrier)
    if any(map(site.reaches_sb, working)) and not is_unnoticed:
        assert site.delivered(router, current) == 1, f"a gateway could serve {router}, and none does"
    # Hosts without SB cannot follow. The router must be where they send, if they agree and that gateway can have it.
    chosen = {site.chassis[host].gateway_for(router) for host in live if host not in current}
    if len(chosen) == 1 and chosen <= working - site.drained:
        (gateway,) = chosen
        if site.reaches_sb(gateway) or router in site.chassis[gateway].serving:
            assert site.delivered(router, live) == 1, f"a host sends to {gateway}, which does not serve {router}"


def check_routers(site):
    for router in site.routers:
        check_router(site, router)


def run_history(seed):
    chance = random.Random(f"missed changes {seed}")
    site = generated_site(seed, chance)
    print(site.gateways, site.routers)  # noqa: T201 - pytest shows the history if the test fails
    loss, lasts = without_sb(chance, site), chance.random() < 0.7
    for _ in range(2):
        site.run(chance.choice([0.1, 1, 4, 20]), loss)
        action = operate(chance, site)
        site.run(chance.choice([0.1, 3]))
        event, seconds = with_event(chance, site, loss), chance.choice([3, 8, 12])
        after = chance.choice([loss, loss, event if event.off or event.no_carrier else loss]) if lasts else Faults()
        print(f"{site.now_s:.1f}", action, f"for {seconds} s:", event, "then:", after)  # noqa: T201
        run_with_any_controller(chance, site, seconds, event)
        run_with_any_controller(chance, site, SETTLE_S, after)
        try:
            check_routers(site)
        except AssertionError:  # a failback may just be under way
            site.run(MOVE_S)
            check_routers(site)
    return site


def print_failures(seeds):
    for seed in seeds:
        try:
            with redirect_stdout(None):
                run_history(seed)
        except AssertionError as error:
            print(seed, error, flush=True)  # noqa: T201


if __name__ == "__main__":
    print_failures(range(*map(int, sys.argv[1:])))
