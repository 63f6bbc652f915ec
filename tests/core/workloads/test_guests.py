"""Which port an interface on br-int claims, depending on the tool that plugged it in."""

import pytest

from ovenbird.plan.chassis.guests import claimed_port, port_of


@pytest.mark.parametrize(
    ("interface", "kind", "ids", "port"),
    [
        ("vnet0", "", {"iface-id": "09b11c53-8b5c-4eeb-8f00-d84eaa0aaa4f", "port-profile": "web1"}, "web1"),
        ("vnet0", "", {"iface-id": "web1", "port-profile": "web1"}, ""),
        ("web1", "", {}, "web1"),
        ("w-vm1", "system", {"iface-id": "vm1"}, ""),
        ("ovn-g1-0", "geneve", {}, ""),
        ("patch-br-int-to-public", "patch", {}, ""),
        ("br-int", "internal", {}, ""),
    ],
)
def test_claimed_port_comes_from_the_port_profile_or_the_interface_name(
    interface: str, kind: str, ids: dict[str, str], port: str
) -> None:
    assert claimed_port(interface, kind, ids) == port


@pytest.mark.parametrize(
    ("ids", "port"),
    [
        ({}, "veth7"),
        ({"iface-id": "09b11c53", "port-profile": "wbe1"}, "wbe1"),
        ({"iface-id": "09b11c53", "port-profile": "theirs", "ovn-installed": "true"}, "09b11c53"),
        ({"iface-id": "vm1"}, "vm1"),
    ],
)
def test_an_unbound_guest_is_reported_by_the_name_that_it_claims(ids: dict[str, str], port: str) -> None:
    assert port_of("veth7", "", ids) == port
