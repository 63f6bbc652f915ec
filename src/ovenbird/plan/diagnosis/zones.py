"""Warns about what the failure of one zone would stop. Hosts without a zone count as independent. Pure."""

from collections import Counter, defaultdict
from collections.abc import Iterator

from ovenbird.model.cluster import Cluster, Role
from ovenbird.model.problems import first_few
from ovenbird.plan.diagnosis.topology import Topology, Weakness, warning


def zone_findings(topology: Topology) -> Iterator[Weakness]:
    """Yield the warnings. A single host is the matter of other rules."""
    yield from _majorities(topology.cluster)
    yield from _routers(topology)


def _majorities(cluster: Cluster) -> Iterator[Weakness]:
    total, counts = len(cluster.centrals), Counter(host.zone for host in cluster.centrals if host.zone)
    for zone, count in sorted(counts.items()):
        if count > 1 and 2 * count >= total:
            names = [host.name for host in cluster.centrals if host.zone == zone]
            message = f"it has {count} of {total} central hosts ({', '.join(names)}): its failure blocks all changes"
            yield warning("zone.database_majority", f"zone {zone}", message, _central_hint(cluster, zone, names))


def _central_hint(cluster: Cluster, zone: str, names: list[str]) -> str:
    counts, most = Counter(host.zone for host in cluster.centrals), max(1, (len(cluster.centrals) - 1) // 2)
    moves: list[str] = []
    for host in cluster.hosts:
        if host.zone and not host.is_central and counts[host.zone] < most < counts[zone]:
            counts.update({host.zone: 1, zone: -1})
            moves.append(f"from {names[counts[zone]]} to {host.name} (zone {host.zone})")
    if counts[zone] > most:
        return f"add hosts in other zones, and move the role central so that no zone has more than {most}"
    return f"move the role central {', then '.join(moves)}; see `ovenbird docs change-configuration`"


def _routers(topology: Topology) -> Iterator[Weakness]:
    hosts = {host.name: host for host in topology.cluster.hosts}
    listed, physnets = defaultdict[str, set[str]](set), defaultdict[str, frozenset[str]](frozenset)
    for port in topology.ports or ():
        listed[port.router] |= hosts.keys() & set(port.listed)
        physnets[port.router] |= port.physnets
    pinned = {port.router for port in topology.ports or () if port.pinned_to}
    found = defaultdict[tuple[str, frozenset[str]], list[str]](list)
    for router, names in sorted(listed.items()):
        if router in pinned:  # the controller moves it to any gateway
            names.update(
                name for name, host in hosts.items() if Role.GATEWAY in host.roles and physnets[router] <= host.physnets
            )
        zones = {hosts[name].zone for name in names}
        if len(names) > 1 and len(zones) == 1 and (zone := zones.pop()):
            found[zone, physnets[router]].append(router)
    for (zone, needed), routers in found.items():
        message = f"it has all gateways of {first_few(routers)}: its failure stops their external traffic"
        yield warning("zone.all_gateways", f"zone {zone}", message, _gateway_hint(topology.cluster, zone, needed))


def _gateway_hint(cluster: Cluster, zone: str, physnets: frozenset[str]) -> str:
    others = [host for host in cluster.hosts if host.zone != zone and physnets <= host.physnets]
    if gateway := next((host for host in others if Role.GATEWAY in host.roles), None):
        return f"let them use {gateway.name} too: check `gateways.zones` and `gateways.count`, or their own system"
    if others:
        return f"give {others[0].name} the role gateway"
    return f"give a host in another zone the role gateway and an uplink to {', '.join(sorted(physnets))}"
