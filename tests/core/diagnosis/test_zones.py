"""The warnings about zones, and the role changes that they suggest."""

from dataclasses import replace

import pytest

from ovenbird.model.cluster import Cluster, Host, Role
from ovenbird.plan.diagnosis.topology import GatewayPort, Topology
from ovenbird.plan.diagnosis.zones import zone_findings
from ovenbird.plan.objects.inventory import Inventory


def hints(role: Role, zones: str, *ports: GatewayPort) -> list[str]:
    """Each letter is a host's zone, in upper case if the host has the role; "-" has the role and no zone."""
    hosts = tuple(
        Host(
            name=f"h{at}",
            address="",
            zone=zone.lower().strip("-"),
            roles=frozenset({Role.COMPUTE if zone.islower() else role}),
            uplinks={"ext": "eth1"},
        )
        for at, zone in enumerate(zones, 1)
    )
    topology = Topology(cluster=Cluster(name="c", hosts=hosts), inventory=Inventory([]), ports=ports)
    return [one.hint for one in zone_findings(topology)]


@pytest.mark.parametrize("zones", ["ABC", "AABBC", "---", "A--", "Ab"])
def test_spread_central_hosts_get_no_warning(zones: str) -> None:
    assert hints(Role.CENTRAL, zones) == []


@pytest.mark.parametrize(
    ("zones", "hint"),
    [
        ("AABbc", "from h2 to h5 (zone c);"),
        ("AAAbbc", "from h3 to h4 (zone b), then from h2 to h6 (zone c);"),
        ("AABb", "add hosts in other zones"),
        ("AABC", "add hosts in other zones"),
        ("AAABCb", "from h3 to h6 (zone b);"),
    ],
)
def test_suggested_change_gives_no_other_zone_the_majority(zones: str, hint: str) -> None:
    (found,) = hints(Role.CENTRAL, zones)
    assert hint in found


def test_router_needs_gateways_in_two_zones() -> None:
    port = GatewayPort(name="p", router="r", listed=("h1", "h2"), physnets=frozenset({"ext"}))
    assert hints(Role.GATEWAY, "AAb", port) == ["give h3 the role gateway"]
    assert hints(Role.GATEWAY, "AAb", replace(port, listed=(), pinned_to="h1")) == ["give h3 the role gateway"]
    assert "let them use h3" in hints(Role.GATEWAY, "AAB", port)[0]
    assert hints(Role.GATEWAY, "AB", port) == hints(Role.GATEWAY, "--", port) == []
