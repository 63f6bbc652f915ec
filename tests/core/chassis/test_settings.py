"""Which changes to the settings of Open vSwitch are noticed, and how each is reverted."""

import pytest

from ovenbird.plan.chassis.settings import changes, is_generated, watched_columns

ETH1 = {"name": "eth1", "type": "", "admin_state": "up", "mtu": 1500}
TUNNEL = {"name": "ovn-g2-0", "type": "geneve", "options": {"key": "flow"}, "ingress_policing_rate": 0}


@pytest.mark.parametrize(
    ("table", "row", "changed", "text", "command"),
    [
        (
            "Interface",
            ETH1,
            {"admin_state": "down"},
            "admin_state of Interface eth1 was changed to down",
            "ip link set eth1 up",
        ),
        (
            "Interface",
            ETH1 | {"type": "system"},
            {"mtu": 1400},
            "mtu of Interface eth1 was changed to 1400",
            "ip link set eth1 mtu 1500",
        ),
        (
            "Interface",
            TUNNEL,
            {"options": {}, "ingress_policing_rate": 8},
            "ingress_policing_rate of Interface ovn-g2-0 was changed to 8",
            "ovs-vsctl set Interface ovn-g2-0 ingress_policing_rate=0",
        ),
        (
            "Port",
            {"name": "eth1", "tag": None},
            {"tag": 7},
            "tag of Port eth1 was changed to 7",
            "ovs-vsctl set Port eth1 'tag=[]'",
        ),
        (
            "Port",
            {"name": "eth1", "trunks": frozenset({2, 1})},
            {"trunks": frozenset()},
            "trunks of Port eth1 was changed to []",
            "ovs-vsctl set Port eth1 'trunks=[1,2]'",
        ),
        (
            "Open_vSwitch",
            {"other_config": {"kept": "1"}},
            {"other_config": {"kept": "1", "flow-limit": "9" * 100}},
            f"other_config:flow-limit of Open_vSwitch was changed to {'9' * 80}",
            "ovs-vsctl remove Open_vSwitch . other_config flow-limit",
        ),
        (
            "Bridge",
            {"name": "br-ext", "other_config": {"dp-desc": "Rack 7"}},
            {"other_config": {}},
            "other_config:dp-desc of Bridge br-ext was changed to []",
            """ovs-vsctl set Bridge br-ext 'other_config:dp-desc="Rack 7"'""",
        ),
        (
            "Bridge",
            {"name": "br-ext", "rstp_enable": False},
            {"rstp_enable": True},
            "rstp_enable of Bridge br-ext was changed to true",
            "ovs-vsctl set Bridge br-ext rstp_enable=false && systemctl restart ovenbird-ovs-vswitchd",
        ),
    ],
)
def test_change_is_described_with_the_command_that_reverts_it(table, row, changed, text, command):
    assert [(change.text, change.command) for change in changes(table, row, row | changed)] == [(text, command)]


@pytest.mark.parametrize(
    ("table", "row", "changed"),
    [
        pytest.param("Interface", ETH1, {"mtu": 9000}, id="a larger MTU"),
        pytest.param("Interface", ETH1, {"mtu": None}, id="the device is gone"),
        pytest.param("Interface", ETH1 | {"mtu": None}, {"mtu": 1500}, id="the device has appeared"),
        pytest.param("Interface", ETH1 | {"admin_state": "down"}, {"admin_state": "up"}, id="the link came up"),
        pytest.param("Interface", ETH1 | {"type": "internal"}, {"mtu": 1400}, id="a bridge follows its ports"),
        pytest.param("Interface", ETH1, {"lldp": {"enable": "true"}}, id="a column of a newer schema"),
        pytest.param("Interface", TUNNEL, {"options": {"csum": "true"}}, id="ovn-controller's"),
        pytest.param("Bridge", {"name": "br", "other_config": {}}, {"other_config": {"hwaddr": "x"}}, id="the agent's"),
    ],
)
def test_harmless_and_reconciled_changes_are_ignored(table, row, changed):
    assert list(changes(table, row, row | changed)) == []


def test_ignored_change_hides_no_other():
    row = ETH1 | {"ofport_request": None}
    assert [change.setting for change in changes("Interface", row, row | {"mtu": 9000, "ofport_request": 7})] == [
        "ofport_request"
    ]


@pytest.mark.parametrize(
    ("name", "kind", "is_reverted"),
    [
        ("ovn-g2-0", "geneve", True),
        ("patch-public_localnet-to-br-int", "patch", True),
        ("to-monitoring", "patch", False),
        ("my-tunnel", "geneve", False),
        ("ovn-guest", "", False),
    ],
)
def test_only_generated_ports_are_reverted_and_an_operators_own_are_left_alone(name, kind, is_reverted):
    assert is_generated({"name": name, "type": kind}) is is_reverted


def test_status_columns_are_not_watched():
    ephemeral = {"ephemeral": True}
    columns = {"tag": {}, "mtu": ephemeral, "statistics": ephemeral, "ofport": {}, "cur_cfg": {}, "external_ids": {}}
    tables = ("Open_vSwitch", "Bridge", "Port", "Interface")
    schema = {"tables": {table: {"columns": columns} for table in (*tables, "QoS")}}
    assert watched_columns(schema) == {table: ["tag", "mtu"] for table in tables}
