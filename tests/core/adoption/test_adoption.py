"""The settings of an adopted host follow from its switch, and whatever prevents the adoption is reported at once."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from ovenbird.model.cluster import Bfd
from ovenbird.plan.adoption.inventory import INVENTORY
from ovenbird.plan.adoption.ovsdb_settings import Setting
from ovenbird.plan.adoption.settings import ExistingOvn, adoption_of, cluster_settings, content_digest
from ovenbird.plan.chassis.switch import vlan_bridge

SETTINGS = {
    "system-id": "5d2c",
    "hostname": "h1.example.org",
    "ovn-remote": "tcp:10.0.0.9:6642",
    "ovn-encap-type": "geneve",
    "ovn-encap-ip": "10.0.0.1",
    "ovn-bridge-mappings": "physnet_1:br-ex,storage:br-bonded",
    "ovn-cms-options": "enable-chassis-as-gw,availability-zones=east,enable-chassis-as-extport-host",
}


def existing(**changed: str) -> ExistingOvn:
    settings = SETTINGS | {key.replace("_", "-"): value for key, value in changed.items()}
    values = {Setting("Open_vSwitch", ".", "external_ids", key): value for key, value in settings.items()}
    for bridge, ports in (("br-int", "br-int"), ("br-ex", "br-ex,eth1"), ("br-bonded", "bond0,bond1,br-bonded")):
        values |= {Setting("Bridge", bridge, "name"): bridge, Setting("Bridge", bridge, "ports"): ports}
        values |= {Setting("Port", bridge, "interfaces"): bridge, Setting("Interface", bridge, "type"): "internal"}
    values |= {Setting("Port", "eth1", "interfaces"): "eth1", Setting("Port", "bond0", "interfaces"): "eth2,eth3"}
    return ExistingOvn(values=values | {Setting("Port", "bond1", "interfaces"): "eth4,eth5"})


def having(*settings: str) -> ExistingOvn:
    """Return the gateway with more settings, each as `TABLE RECORD COLUMN[:KEY] VALUE`."""
    words = (each.split(" ", 3) for each in settings)
    added = {Setting(table, record, *field.split(":")): value for table, record, field, value in words}
    return ExistingOvn(values={**existing().values, **added})


def test_gateway_keeps_its_names_bridges_and_options():
    found = adoption_of(existing(), "h1", (), {})
    assert (found.roles, found.uplinks, found.problems) == (("gateway", "compute"), {"physnet_1": "eth1"}, ())
    assert found.fields == {
        "chassis": "5d2c",
        "hostname": "h1.example.org",
        "zone": "east",
        "bridges": {"physnet_1": "br-ex"},
        "bridge_mappings": {"storage": "br-bonded"},
        "cms_options": ("enable-chassis-as-extport-host",),
    }
    assert ["br-bonded" in each for each in found.warnings] == [True]


def test_only_bond_of_a_bridge_becomes_its_uplink():
    found = adoption_of(having("Bridge br-bonded ports bond0,br-bonded"), "h1", (), {})
    assert (found.uplinks["storage"], found.warnings, found.problems) == ("bond0", (), ())


@pytest.mark.parametrize(
    ("found", "roles", "uplinks", "named"),
    [
        (ExistingOvn(), (), {}, ["runs no OVN"]),
        (existing(ovn_cms_options=""), (), {}, ["whether it is a gateway"]),
        (existing(), ("compute",), {}, ["enable-chassis-as-gw"]),
        (existing(), (), {"physnet_1": "eht1", "ext": "eth2"}, ["eht1", "ext"]),
        (existing(ovn_encap_type="vxlan", ovn_encap_ip="fd00::1", ovn_bridge="br0"), (), {}, ["vxlan", "fd00", "br0"]),
        (ExistingOvn(has_databases=True), ("central", "compute"), {}, ["not configured"]),
        (existing(ovn_bridge_mappings="a:br-bonded,b:br-bonded"), (), {}, ["br-bonded"]),
        (existing(ovn_chassis_mac_mappings="physnet_1:nonsense"), (), {}, ["nonsense"]),
        (replace(existing(), system_id_override="other"), (), {}, ["system-id-override"]),
    ],
)
def test_all_problems_are_named(found, roles, uplinks, named):
    problems = adoption_of(found, "h1", roles, uplinks).problems
    assert all(word in problem.message for word, problem in zip(named, problems, strict=True))


@pytest.mark.parametrize(
    "settings",
    [
        ["Open_vSwitch . external_ids:ovn-is-interconn true"],
        ["Open_vSwitch . external_ids:ovn-remote-5d2c tcp:10.0.0.9:6642"],
        ["Manager pssl:6640 target pssl:6640"],
        ["Bridge br-ex controller tcp:127.0.0.1:6633"],
        ["Bridge br-ex fail_mode secure"],
        ["Bridge br-ex fail_mode secure", "Bridge br-ex flows priority=0 actions=NORMAL\nip actions=drop"],
        ["Bridge br-ex name br-ex", "Bridge br-ex datapath_type netdev"],
        ["Port br-phy name br-phy"],
        [f"Port {vlan_bridge('physnet_1')} name {vlan_bridge('physnet_1')}"],
        ["Port eth7 external_ids:ovenbird-port uplink"],
        ["NB_Global . ipsec true"],
        ["Chassis far other_config:is-remote true"],
        ["Encap h7 type vxlan"],
        ["Encap h7 ip fd00::7"],
        ["Encap h7 ip 127.0.0.1"],
        ["Chassis h7 encaps h7 geneve,h7 geneve"],
        ["Open_vSwitch . external_ids:ovn-encap-ip 127.0.0.1"],
        ["Open_vSwitch . external_ids:ovn-enable-flow-based-tunnels true"],
        ["Open_vSwitch . external_ids:ovn-enable-flow-based-tunnels-5d2c True"],
        ["NB_Global . options:enable_chassis_nb_cfg_update false"],
    ],
)
def test_setting_that_would_not_keep_working_is_refused(settings):
    (problem,) = adoption_of(having(*settings), "h1", (), {}).problems
    assert settings[0].split()[0] in problem.message


def test_harmless_forms_of_those_settings_are_accepted():
    found = having(
        "Open_vSwitch . external_ids:ovn-encap-tos-5d2c inherit",
        "Manager ptcp:6640 target ptcp:6640",
        "Bridge br-bonded controller tcp:127.0.0.1:6633",
        "Bridge br-bonded fail_mode secure",
        "Bridge br-ex fail_mode secure",
        "Bridge br-ex flows cookie=0x1f, priority=0 actions=NORMAL",
        "NB_Global . ipsec false",
        "NB_Global . options:enable_chassis_nb_cfg_update true",
        "Open_vSwitch . external_ids:ovn-enable-flow-based-tunnels true",
        "Open_vSwitch . external_ids:ovn-enable-flow-based-tunnels-5d2c false",
        "Chassis h7 other_config:datapath-type ",
        "Chassis h8 other_config:datapath-type system",
        "Chassis h8 encaps h8 geneve",
    )
    assert adoption_of(found, "h1", (), {}).problems == ()


def test_chassis_with_another_datapath_is_refused_by_its_hostname():
    found = having("Chassis 77aa other_config:datapath-type netdev", "Chassis 77aa hostname dpdk1")
    (problem,) = adoption_of(found, "h1", (), {}).problems
    assert "netdev on 77aa (dpdk1); system on 5d2c" in problem.message


def test_cluster_takes_the_datapath_of_the_chassis_if_its_first_host_is_none():
    found = ExistingOvn(values={Setting("Chassis", "h7", "other_config", "datapath-type"): "netdev"})
    assert (cluster_settings(found), cluster_settings(ExistingOvn())) == ({"datapath": "netdev"}, {"datapath": "auto"})


def test_chassis_without_a_hostname_setting_keeps_the_kernels():
    assert adoption_of(replace(existing(hostname=""), hostname="h1.lan"), "h1", (), {}).fields["hostname"] == "h1.lan"


def test_cluster_keeps_the_timers_that_were_set():
    assert cluster_settings(replace(existing(), election_timer_ms=500)) == {"datapath": "system"}
    kept = cluster_settings(replace(having("NB_Global . options:bfd-mult 5"), election_timer_ms=8000))
    assert (kept["election_timer_ms"], kept["own_bfd"]) == (8000, Bfd(min_rx_ms=1000, min_tx_ms=100, mult=5))


def test_manual_has_the_inventory():
    page = (Path(__file__).parents[3] / "docs/how-to/adopt.md").read_text()

    def code(words: str) -> str:
        return ", ".join(f"`{word}`" for word in words.split())

    rows = [
        f"| {': '.join(filter(None, map(code, (rule.columns, rule.keys))))} | {rule.treatment.value} | {rule.note} |"
        for rule in INVENTORY
    ]
    assert [line for line in page.splitlines() if line.startswith("| `")] == rows


def test_digest_changes_with_what_clients_write_but_not_with_the_state_of_ports():
    def digest(**port: object) -> str:
        record = {"_date": len(port), "NB_Global": {"g": {"nb_cfg": len(port)}}, "Logical_Switch_Port": {"p": port}}
        return content_digest(f"OVSDB JSON 1 x\n{{}}\nOVSDB JSON 2 y\n{json.dumps(record)}\n")

    assert digest(name="vm") == digest(name="vm", up=True) != digest(name="vm", addresses="dynamic")
