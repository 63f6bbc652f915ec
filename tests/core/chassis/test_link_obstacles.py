"""The conditions that prevent an interface's addresses from moving to a bridge."""

from typing import Any

import pytest

from ovenbird.plan.chassis.links import KernelState, move_obstacles

ETH0 = {"link_type": "ether", "flags": ["UP"]}


def count(*, rules: str = "", family: str = "inet", in_userspace: bool = False, **links: dict[str, Any]) -> int:
    state = KernelState(links={"eth0": ETH0, **links}, routes={}, rules={}, neighbours={}, nexthops={})
    ruleset = f"table {family} guard {{\n\tchain input {{\n{rules}\n\t}}\n}}\n"
    return len(list(move_obstacles(state, ruleset, "eth0", "br-ext", in_userspace=in_userspace)))


@pytest.mark.parametrize(
    ("rules", "is_refused"),
    [
        ('iifname "eth0" tcp dport 22 accept', True),
        ('oif "eth0" masquerade', True),
        ('iifname != "eth0" accept', True),
        ('iifname { "lo", "eth0" } accept', True),
        ('iifname "eth0" drop\n\t}\n\tchain other {\niifname "br-ext" drop', True),
        ('iifname { "eth0", "br-ext" } accept', False),
        ('iifname "eth0" accept comment "SSH"\niifname "br-ext" accept', False),
        ('iifname "eth0" goto filter_IN_public\ngoto filter_IN_public', False),
        ('iifname "eth01" accept', False),
        ('\t}\n\tchain ufw-user-input {\niifname "eth0" accept', False),
    ],
)
def test_firewall_rules_must_apply_to_the_bridge_too(rules: str, is_refused: bool) -> None:
    assert count(rules=rules) == is_refused
    assert count(rules=rules, family="netdev") == 0, "netdev chains see the packets before Open vSwitch does"


def test_interfaces_on_top_are_refused_unless_they_keep_working() -> None:
    def upper(kind: str, *flags: str) -> dict[str, Any]:
        return {"link": "eth0", "flags": flags, "linkinfo": {"info_kind": kind}}

    assert count(up0=upper("macvlan", "UP"), up1=upper("macvlan"), up2=upper("veth", "UP")) == 1
    assert [count(up0=upper("vlan", "UP"), in_userspace=each) for each in (False, True)] == [0, 1]


def test_an_interface_must_be_ethernet_and_have_no_master() -> None:
    assert count(eth0={**ETH0, "link_type": "infiniband", "master": "vrf0"}) == 2
    assert count(eth0={**ETH0, "master": "ovs-system"}) == 0
