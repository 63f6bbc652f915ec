"""The routes to a gateway's addresses, BIRD's configuration, and the parsing of its replies."""

import pytest
from tests.core.samples import declared

from ovenbird.model.cluster import Bfd, Bgp, Neighbor
from ovenbird.model.objects.kinds import ExternalNetwork, Network, Router
from ovenbird.plan.bgp.bird import Session, configuration, ended_by_bfd, read_sessions, uplink_finding
from ovenbird.plan.bgp.routes import (
    AdvertisedRoute,
    RouteChanges,
    RoutedNetwork,
    advertised_routes,
    changes,
    routed_networks,
    rules,
)
from ovenbird.plan.gateway_host.announcing.schedule import Announcement
from ovenbird.plan.gateways.health.checks import State

NET = RoutedNetwork(
    name="net",
    physnet="routed",
    cidr="172.20.0.0/24",
    gateway="172.20.0.254",
    behind=(("172.20.0.9", "10.1.0.0/24"), ("172.20.0.9", "10.2.0.0/24")),
)
BRIDGE = "br-routed"
R1, R9, FLOATING = "172.20.0.1", "172.20.0.9", "172.20.0.101"


def served(*addresses: str, physnet: str = "routed", vlan: int = 0) -> list[Announcement]:
    return [Announcement("net_localnet", physnet, vlan, "0a:00:00:00:00:01", address) for address in addresses]


def test_served_addresses_and_the_networks_behind_their_routers_get_routes() -> None:
    assert advertised_routes(served(R1, FLOATING), [NET]) == {
        AdvertisedRoute(R1, BRIDGE),
        AdvertisedRoute(FLOATING, BRIDGE),
    }
    assert advertised_routes(served(R9), [NET]) == {
        AdvertisedRoute(R9, BRIDGE),
        AdvertisedRoute("10.1.0.0/24", BRIDGE, R9),
        AdvertisedRoute("10.2.0.0/24", BRIDGE, R9),
    }
    assert advertised_routes([], [NET]) == frozenset()


def test_addresses_of_other_networks_get_no_route() -> None:
    elsewhere = [*served(R1, physnet="ext"), *served(R1, vlan=7), *served("192.0.2.1", "2001:db8::1", "")]
    assert advertised_routes(elsewhere, [NET]) == frozenset()
    assert advertised_routes(served(R1), []) == frozenset()


def test_unchanged_routes_are_untouched() -> None:
    there = {AdvertisedRoute(R1, BRIDGE), AdvertisedRoute("10.1.0.0/24", BRIDGE, R9)}
    wanted = {AdvertisedRoute(R1, BRIDGE), AdvertisedRoute(FLOATING, BRIDGE)}
    assert changes(wanted, wanted) == RouteChanges()
    assert changes(wanted, there) == RouteChanges(
        added=(AdvertisedRoute(FLOATING, BRIDGE),), deleted=(AdvertisedRoute("10.1.0.0/24", BRIDGE, R9),)
    )


def test_a_prefix_that_moves_to_another_router_is_replaced_and_not_deleted() -> None:
    before, after = (AdvertisedRoute("10.1.0.0/24", BRIDGE, via) for via in (R9, R1))
    assert changes({after}, {before}) == RouteChanges(added=(after,))


def test_router_traffic_never_uses_the_hosts_default_route() -> None:
    assert rules(["b", "a"], [NET, NET]) == (
        "iif br-a lookup 111",
        "iif br-b lookup 111",
        "to 0.0.0.0/1 lookup 111 suppress_prefixlength 0",
        "to 128.0.0.0/1 lookup 111 suppress_prefixlength 0",
        "iif br-a unreachable",
        "iif br-b unreachable",
        "to 172.20.0.0/24 lookup 111",
    )
    assert rules([], []) == (), "a host without routed networks has none of our rules"


def test_routed_networks_include_the_prefixes_behind_routers_without_snat() -> None:
    objects = [
        declared("net", ExternalNetwork(physnet="routed", cidr=NET.cidr, gateway=NET.gateway)),
        declared("other", ExternalNetwork(physnet="ext", cidr="172.16.0.0/24", gateway="172.16.0.254")),
        declared("plain", Router.model_validate({"external": {"network": "net", "snat": False}}), address=R9),
        declared("nat", Router.model_validate({"external": {"network": "net"}}), address=R1),
        declared("red", Network(cidr="10.2.0.0/24", router="plain")),
        declared("blue", Network(cidr="10.1.0.0/24", router="plain")),
        declared("green", Network(cidr="10.3.0.0/24", router="nat")),
        declared("alone", Network(cidr="10.4.0.0/24")),
    ]
    assert routed_networks(objects, ["routed"]) == (NET,)
    assert routed_networks(objects, []) == ()


ANSWER = """\
1002-device1    Device     ---        up     06:14:20.913
1006-
1002-carried    Kernel     master4    up     06:14:20.913
1006-  Channel ipv4
1006-    State:          UP
1006-    Routes:         7 imported, 1 exported, 0 preferred
1002-n1         BGP        ---        up     06:14:21.767  Established
1006-  BGP state:          Established
1006-    Neighbor address: 10.98.1.1
1006-    Neighbor AS:      64600
1006-    Source address:   10.98.1.2
1006-  Channel ipv4
1006-    Routes:         1 imported, 3 exported, 1 preferred
1002-n2         BGP        ---        start  06:14:22.001  Connect       Socket: Connection refused
1006-  BGP state:          Connect
1006-    Neighbor address: 10.98.1.5
1006-    Neighbor AS:      64600
1006-    Last error:       Socket: Connection refused
1006-  Channel ipv4
1006-    State:          DOWN
1002-n3         BGP        ---        down   06:14:22.001
1006-  BGP state:          Down
1006-    Neighbor address: 10.98.1.9
0000 """


def answer() -> list[tuple[str, str]]:
    return [(line[:4], line[5:]) for line in ANSWER.splitlines()]


def test_sessions_are_parsed_from_birds_reply() -> None:
    assert read_sessions(answer()) == (
        Session("10.98.1.1", "Established", 1),
        Session("10.98.1.5", "Connect", 0, "Socket: Connection refused"),
        Session("10.98.1.9", "Down"),
    )
    assert read_sessions([]) == ()


UP, NO_DEFAULT = Session("10.98.1.1", "Established", 1), Session("10.98.1.9", "Established", 0)
DEAD = Session("10.98.1.5", "Active", 0, "BFD session down")


@pytest.mark.parametrize(
    ("sessions", "state", "evidence"),
    [
        ([UP], State.OK, "BGP with 10.98.1.1"),
        ([DEAD, UP], State.OK, "BGP with 10.98.1.1"),
        ([DEAD], State.BAD, "no BGP session with 10.98.1.5 (BFD session down)"),
        ([DEAD, NO_DEFAULT], State.BAD, "10.98.1.9 sends no default route"),
        ([], State.BAD, "no BGP neighbor"),
    ],
)
def test_one_neighbor_with_a_default_route_is_enough(sessions: list[Session], state: State, evidence: str) -> None:
    found = uplink_finding(sessions)
    assert found.state is state
    assert evidence in found.evidence


@pytest.mark.parametrize(
    ("error", "is_bfd"),
    [
        ("Error: BFD session down", True),
        ("Received: Cease", True),
        ("Received: Unknown error 6.10", True),
        ("Received: Administrative shutdown", False),
        ("Socket: Connection closed", False),
    ],
)
def test_only_the_end_of_a_working_session_by_bfd_may_be_congestion(error, is_bfd):
    ended = [Session(UP.address, "Idle", 0, error)]
    assert ended_by_bfd([UP], ended) == [UP.address] * is_bfd
    assert ended_by_bfd(ended, ended) == []


def test_bgp_uses_its_own_bfd_timers_or_those_of_the_tunnels() -> None:
    neighbors = (Neighbor(address="10.98.1.1", asn=64600), Neighbor(address="10.98.1.5", asn=64999))
    bgp = Bgp(asn=64601, physnets=("routed",), neighbors=neighbors)
    text = configuration(bgp, "10.99.0.2", Bfd(min_rx_ms=210, min_tx_ms=220, mult=4), "/var/log/bird.log")
    assert "min rx interval 210 ms; min tx interval 220 ms; multiplier 4;" in text
    assert [line.strip() for line in text.splitlines() if "neighbor" in line] == [
        "neighbor 10.98.1.1 as 64600;",
        "neighbor 10.98.1.5 as 64999;",
    ]
    own = Bgp(asn=64601, physnets=("routed",), neighbors=neighbors, bfd=Bfd(min_rx_ms=50, min_tx_ms=60, mult=3))
    assert "min rx interval 50 ms; min tx interval 60 ms; multiplier 3;" in configuration(own, "10.99.0.2", Bfd(), "l")


def test_bird_under_systemd_also_logs_to_syslog() -> None:
    bgp = Bgp(asn=64601, physnets=("routed",), neighbors=(Neighbor(address="10.98.1.1", asn=64600),))
    logs = [line for line in configuration(bgp, "l", Bfd(), "/l", use_syslog=True).splitlines() if "log " in line]
    assert [line.split(" {")[0] for line in logs] == ['log "/l"', "log syslog"]
    assert "syslog" not in configuration(bgp, "l", Bfd(), "/l")
