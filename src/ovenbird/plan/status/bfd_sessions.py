"""Determines which chassis need BFD sessions, and which chassis their peers see as down. Pure."""

from itertools import combinations, product

from ovenbird.model.reports.heartbeat import MISSED_HEARTBEAT_S, is_reporting
from ovenbird.plan.gateways.health.bfd_vote import BfdEndpoint, dead_peers
from ovenbird.plan.gateways.requirements import OVS_VSWITCHD
from ovenbird.plan.status.observation import RouterView, Snapshot


def sessions_needed(routers: tuple[RouterView, ...]) -> list[tuple[str, str]]:
    """Return the sorted, unique pairs of chassis between which gateway groups need BFD.

    Sessions run between the gateways of a group, and from each gateway to every chassis with workloads behind the
    router. A group with one gateway needs none (ovn-controller's bfd.c; ovn-sb(5), HA_Chassis_Group, ref_chassis).
    """
    pairs: set[tuple[str, str]] = set()
    for gateways, peers in {(router.gateways, router.peers) for router in routers}:
        names = [name for name, _ in gateways]
        if len(names) < 2:
            continue
        pairs |= {(min(pair), max(pair)) for pair in combinations(names, 2)}
        pairs |= {(min(pair), max(pair)) for pair in product(names, peers - set(names))}
    return sorted(pairs)


def down_by_bfd(snapshot: Snapshot) -> frozenset[str]:
    """Return the chassis that a majority of their BFD peers see as down."""
    return dead_peers(
        BfdEndpoint(host=one.host, peer=one.peer, up=one.up, has_heartbeat=is_reporting(one.age_s))
        for one in snapshot.bfd
    )


def reports_without_tunnels(snapshot: Snapshot, host: str) -> bool:
    """Return whether a host that its peers see as down is known to be up, because its agent reports the failure too."""
    report = snapshot.reports.get(host)
    ages_s = (one.heartbeat_age_s for one in snapshot.chassis if one.name == host)
    if report is None or report.facts.leaving or not is_reporting(next(ages_s, None), MISSED_HEARTBEAT_S):
        return False
    lost = (one.host for one in snapshot.bfd if one.peer == host and one.up is False)
    switch = report.facts.daemons.get(OVS_VSWITCHD)
    # Without ovs-vswitchd, its database keeps the last state of the sessions.
    return (switch is not None and not switch.alive) or not any(map(report.facts.bfd_up.get, lost))
