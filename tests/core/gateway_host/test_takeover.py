"""Which flows a standby may copy, from whom, and when it uses them."""

import struct

import pytest

from ovenbird.host.openflow import flow_copies
from ovenbird.plan.gateway_host.forwarding.takeover import is_active, is_copyable, redirect_ports, source_for

HERE = 'is_chassis_resident("cr-r_ext")'
ORDER = ("g1", "g2", "g3")


@pytest.mark.parametrize(
    ("match", "can_be_copied"),
    [
        (f'ip && ip4.dst == 172.16.0.5 && inport == "r_ext" && {HERE}', True),
        (f"ct.new && !ct.rel && ip4 && (!ct.trk || !ct.rpl) && {HERE}", True),
        (f"ip && !{HERE}", False),
        (f"ip && !({HERE})", False),
        (f"ip && !(ip4.dst == 172.16.0.5 && {HERE})", False),
        (f"ip4.dst == $allowed && {HERE}", True),
        (f"inport == @web && {HERE}", False),
        (f'{HERE} && is_chassis_resident("vm")', False),
    ],
)
def test_only_flows_that_depend_on_nothing_but_the_port_are_copied(match, can_be_copied):
    assert (redirect_ports(match), is_copyable(match)) == (["cr-r_ext"], can_be_copied)


@pytest.mark.parametrize(
    ("gateway", "sessions", "source", "becomes_active"),
    [
        ("g2", {"g1": True, "g3": True}, "g1", False),
        ("g3", {"g1": True, "g2": True}, "", False),
        ("g3", {"g1": False, "g2": True}, "g2", False),
        ("g2", {"g1": False, "n1": True}, "", True),
        ("g2", {"g1": None, "n1": True}, "", False),
        ("g2", {"g1": False, "n1": False}, "", False),
        ("g2", {"g1": False, "n1": False, "host of another router": True}, "", False),
        ("g1", {"g2": True}, "", True),
        ("g4", {"g1": False, "n1": True}, "", False),
    ],
)
def test_standby_follows_the_rule_of_ovn_controller(gateway, sessions, source, becomes_active):
    assert source_for(gateway, ORDER, sessions) == source
    assert is_active(gateway, ORDER, {"n1"}, sessions) == becomes_active


@pytest.mark.parametrize(
    "actions",
    [
        struct.pack("!HHIH6x", 0, 16, 3, 0),
        struct.pack("!HHIHBBI", 0xFFFF, 16, 0x2320, 34, 0, 2, 7),
        bytes(8),
        b"\0\x19\1",
    ],
    ids=["output", "conjunction", "empty", "truncated"],
)
@pytest.mark.parametrize("is_cloned", [False, True])
def test_action_that_means_something_else_on_another_host_is_refused(actions, is_cloned):
    clone = struct.pack("!HHIH6x", 0xFFFF, 16 + len(actions), 0x2320, 42) * is_cloned
    with pytest.raises(ValueError, match="action"):
        flow_copies.renumbered(clone + actions, int, int)
