"""Which members of a bond work, and which MAC addresses its bridge must forget."""

import pytest

from ovenbird.model.reports.sections import BondReport
from ovenbird.plan.chassis.bonds import Departures, Learned, learned_locally, linux_bond, macs_in, ovs_bond

BOTH = ("eth1", "eth4")
ROUTER, GUEST = "0a:00:00:00:00:01", "52:54:00:00:00:70"


def active_backup(active, second_status):
    return f"""Bonding Mode: fault-tolerance (active-backup)
Currently Active Slave: {active}
MII Status: up

Slave Interface: eth4
MII Status: {second_status}

Slave Interface: eth1
MII Status: up
"""


def lacp(partner, second_aggregator, second_state):
    def member(name, aggregator, state):
        details = f"details actor lacp pdu:\n    port state: {state}\n" if state else ""
        return f"Slave Interface: {name}\nMII Status: up\nAggregator ID: {aggregator}\n{details}\n"

    bond = f"MII Status: up\nActive Aggregator Info:\n\tAggregator ID: 1\n\tPartner Mac Address: {partner}\n\n"
    return bond + member("eth1", 1, 63) + member("eth4", second_aggregator, second_state)


def test_linux_member_needs_a_carrier_and_the_consent_of_the_driver():
    assert linux_bond(active_backup("eth4", "up"), BOTH) == BondReport(up=BOTH, active="eth4")
    assert linux_bond(active_backup("eth1", "down"), BOTH) == BondReport(up=("eth1",), down=("eth4",), active="eth1")
    assert linux_bond(active_backup("None", "up"), ()) == BondReport(down=BOTH)


def test_member_without_a_carrier_is_not_reported_as_active():
    assert linux_bond(active_backup("eth4", "up"), ["eth1"]) == BondReport(up=("eth1",), down=("eth4",))


@pytest.mark.parametrize(
    ("partner", "aggregator", "state", "down"),
    [
        (ROUTER, 1, 63, ()),
        (ROUTER, 1, None, ()),
        (ROUTER, 2, 63, ("eth4",)),
        (ROUTER, 1, 31, ("eth4",)),
        ("00:00:00:00:00:00", 1, 31, ()),
        ("00:00:00:00:00:00", 2, 31, ("eth4",)),
    ],
)
def test_lacp_member_must_distribute_in_the_active_aggregator(partner, aggregator, state, down):
    assert linux_bond(lacp(partner, aggregator, state), BOTH).down == down


def test_open_vswitch_member_needs_a_carrier_and_must_be_enabled():
    shown = f"---- bond0 ----\nactive member mac: {ROUTER}(eth4)\n\nmember eth1: disabled\n\nmember eth4: enabled\n"
    assert ovs_bond(shown, BOTH, BOTH, "br") == BondReport(up=("eth4",), down=("eth1",), active="eth4", bridge="br")
    assert ovs_bond("", BOTH, ["eth1"], "br") == BondReport(up=("eth1",), down=("eth4",), bridge="br")


def test_entries_behind_the_uplink_are_not_local():
    table = f""" port  VLAN  MAC                Age
    3   101  {ROUTER}    1
    2     0  02:67:3c:d0:84:ff    0
LOCAL     0  {GUEST}    0
"""
    assert learned_locally(table, {1, 2}) == [
        Learned(port=3, vlan=101, mac=ROUTER),
        Learned(port=65534, vlan=0, mac=GUEST),
    ]


def test_mac_addresses_are_found_in_port_bindings_and_chassis_mappings():
    assert macs_in(f"{ROUTER.upper()} 10.0.0.1 fd00::1", "unknown", "", GUEST) == {ROUTER, GUEST}
    assert macs_in(f"ab:{ROUTER},ext:{GUEST}") == {ROUTER, GUEST}


def test_mac_address_that_has_left_is_looked_for_until_late_frames_are_over():
    departures = Departures()
    assert departures.update({ROUTER, GUEST}, {ROUTER}, 10) == set()
    for now_s in (11, 13.9, 14):
        assert departures.update(set(), {ROUTER}, now_s) == {ROUTER, GUEST}
        departures.note_checked(now_s)
    assert departures.update(set(), {ROUTER}, 15) == set()


def test_departure_is_kept_while_the_bridges_cannot_be_checked_and_dropped_on_return():
    departures = Departures()
    departures.update({GUEST}, set(), 0)
    departures.update(set(), set(), 1)
    assert departures.update(set(), set(), 100) == {GUEST}
    assert departures.update({GUEST}, set(), 101) == set()


def test_router_may_have_left_before_the_agent_started():
    assert Departures().update({GUEST}, {ROUTER}, 0) == {ROUTER}
