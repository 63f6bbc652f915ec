"""Which members of a bond carry traffic."""

import pytest

from ovenbird.model.reports.sections import BondReport
from ovenbird.plan.chassis.bonds import linux_bond, ovs_bond

BOTH = ("eth1", "eth2")


def member(name, mii="up", aggregator=None, port_state=None):
    lacp = f"Aggregator ID: {aggregator}\n    port state: {port_state}\n" if aggregator else ""
    return f"\nSlave Interface: {name}\nMII Status: {mii}\n{lacp}"


def lacp(partner="02:00:00:00:00:fe"):
    return f"MII Status: up\nActive Aggregator Info:\n\tAggregator ID: 1\n\tPartner Mac Address: {partner}\n"


def test_active_backup_bond_names_its_active_member_only_while_that_works():
    text = "Currently Active Slave: eth1\nMII Status: up\n" + member("eth1") + member("eth2", "down")
    assert linux_bond(text, BOTH) == BondReport(up=("eth1",), down=("eth2",), active="eth1")
    assert linux_bond(text, ["eth2"]) == BondReport(down=BOTH)


@pytest.mark.parametrize(
    ("text", "up"),
    [
        (lacp() + member("eth1", "up", 1, 61) + member("eth2", "up", 1, 61), BOTH),
        (lacp() + member("eth1", "up", 1, 61) + member("eth2", "up", 2, 61), ("eth1",)),
        (lacp() + member("eth1", "up", 1, 61) + member("eth2", "up", 1, 13), ("eth1",)),
        (lacp("00:00:00:00:00:00") + member("eth1", "up", 1, 77) + member("eth2", "up", 2, 69), ("eth1",)),
    ],
    ids=["both distribute", "another aggregator", "a member has lost its partner", "no partner"],
)
def test_lacp_member_with_a_carrier_may_carry_nothing(text, up):
    assert linux_bond(text, BOTH).up == up


def test_open_vswitch_bond_needs_a_carrier_and_an_enabled_member():
    shown = "---- b ----\nactive member mac: 02:00:00:00:00:01(eth1)\n\nmember eth1: enabled\n\nmember eth2: disabled\n"
    assert ovs_bond(shown, BOTH, BOTH, "br-ext") == BondReport(
        up=("eth1",), down=("eth2",), active="eth1", bridge="br-ext"
    )
    assert ovs_bond("", BOTH, ["eth2"], "br-ext") == BondReport(up=("eth2",), down=("eth1",), bridge="br-ext")
