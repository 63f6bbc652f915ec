"""Finds the routers whose active gateway is up, but is known not to forward their traffic. Pure."""

from collections.abc import Collection

from ovenbird.model.reports.facts import State
from ovenbird.plan.gateways.requirements import CUT_OFF_CHECKS
from ovenbird.plan.status.causes import causes_first
from ovenbird.plan.status.observation import RouterView, Snapshot

FAILOVER_S = 3.0
"""A failure that is younger than this is probably being failed over."""


def why_not_forwarding(snapshot: Snapshot, router: RouterView, without_ip: Collection[tuple[str, str]]) -> str:
    """Return the failed check, or "". `without_ip` has the gateways whose IP probes fail, each with the next hop."""
    if not router.active or (report := snapshot.reports.get(router.active)) is None:
        return ""
    fitness = report.facts.fitness
    if any(path.is_working for hop in router.next_hops if (path := fitness.ip_paths.get(hop))):
        return ""  # such as a next hop that forwards, but ignores ARP probes
    failed = {
        what: found.evidence
        for what, found in (*fitness.host.items(), *fitness.physnets.get(router.physnet, {}).items())
        if found.state is State.BAD and report.elapsed_s(found.since_s) >= FAILOVER_S
    }
    failed |= {
        hop: "its IP probes fail" for hop in router.next_hops - failed.keys() if (router.active, hop) in without_ip
    }
    # A router with two address families still has traffic while one next hop works.
    needed = CUT_OFF_CHECKS | (router.next_hops if router.next_hops.issubset(failed) else frozenset())
    return next((f"{what}: {failed[what]}" for what in causes_first(sorted(needed & failed.keys()))), "")
