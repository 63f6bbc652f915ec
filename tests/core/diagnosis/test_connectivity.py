"""The selection of connectivity probes, and the request that is sent to hosts."""

import pytest
from tests.core.samples import BLUE, FIP1, PUBLIC, R1, declared

from ovenbird.model.ipv6 import derived_address6
from ovenbird.model.objects.kinds import ExternalNetwork, Network, Port, Router, RouterExternal
from ovenbird.model.records.requests import read_request
from ovenbird.model.reports.connectivity import Echo, EchoBatchRequest
from ovenbird.plan.diagnosis.connectivity import MAX_WORKLOADS, pings_of, sample_ports
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.objects.mtu import CompileContext

GREEN = declared("green", Network(cidr="192.168.2.0/24", router="r1", mtu=1300))


def port(number: int, network: str = "blue") -> object:
    subnet = {"blue": 1, "green": 2}[network]
    address = f"192.168.{subnet}.{number + 10}"
    return declared(f"vm{number}", Port(network=network), address=address, mac=f"0a:00:00:00:01:{number:02x}")


def test_sample_covers_every_network_on_every_host() -> None:
    many = {f"vm{number}": f"n{number % 3}" for number in range(1, 100)}
    view = Inventory([BLUE, GREEN, *(port(number) for number in range(1, 99)), port(99, "green")])  # type: ignore[list-item]
    found = sample_ports(many, view)
    assert len(found) == MAX_WORKLOADS
    assert "vm99" in found
    assert {many[name] for name in found[:4]} == {"n0", "n1", "n2"}


def test_ping_prefers_another_host_and_uses_the_smaller_mtu() -> None:
    places = {"vm1": "n1", "vm2": "n1", "vm3": "n2", "vm4": "n2"}
    view = Inventory([PUBLIC, R1, BLUE, GREEN, FIP1, *map(port, (1, 2, 3)), port(4, "green")])  # type: ignore[list-item]
    pings = [ping for ping in pings_of(sorted(places), places, view, CompileContext()) if ping.source.key.name == "vm1"]  # type: ignore[union-attr]
    assert [(ping.about, str(ping.target), ping.mtu) for ping in pings] == [
        ("network", "Port/vm3 (192.168.1.13)", 1442),
        ("router", "Port/vm4 (192.168.2.14)", 1300),
        ("outside", "172.16.0.254", 1442),
    ]


@pytest.mark.parametrize(
    ("prefix", "upstream", "snat6", "asked"),
    [
        ("fd00:1::/64", "2001:db8::fe", False, False),  # no return route to a unique local prefix
        ("fd00:1::/64", "2001:db8::fe", True, True),
        ("2001:db8:1::/64", "2001:db8::fe", False, True),
        ("2001:db8:1::/64", "fe80::1", True, False),
    ],
)
def test_upstream_router_is_pinged_over_ipv6_only_if_it_can_reply(
    prefix: str, upstream: str, snat6: bool, asked: bool
) -> None:
    public = ExternalNetwork(physnet="ext", cidr="172.16.0.0/24", cidr6="2001:db8::/64", gateway6=upstream)
    router = Router(external=RouterExternal(network="public", snat6=snat6))
    blue = Network(cidr="192.168.1.0/24", cidr6=prefix, router="r1")
    made = (declared("public", public), declared("r1", router, address="172.16.0.1"), declared("blue", blue))
    view = Inventory([*made, port(1), port(2)])  # type: ignore[list-item]
    pings = pings_of(["vm1", "vm2"], {"vm1": "n1", "vm2": "n2"}, view, CompileContext())
    found = [(ping.about, ping.flow.target) for ping in pings if ":" in ping.flow.target and ping.host == "n1"]
    near = derived_address6(prefix, "0a:00:00:00:01:02")
    assert found == [("network", near), *([("outside", upstream)] if asked else [])]


def test_request_round_trips_and_invalid_text_is_none() -> None:
    echo = Echo(
        number=1, host="n1", port="vm1", from_mac="a", to_mac="b", source="1.1.1.1", target="2.2.2.2", sizes=(84, 1442)
    )
    request = EchoBatchRequest(id="x", until_s=5, echoes=(echo,))
    assert read_request(EchoBatchRequest, request.to_text()) == request
    assert [read_request(EchoBatchRequest, text) for text in ("", "{}", '{"id": 3}', "null")] == [None] * 4
