"""The settings of an adopted host follow from its switch, and whatever prevents the adoption is reported at once."""

from __future__ import annotations

import json

import pytest

from ovenbird.plan.host.adoption import ExistingOvn, adoption_of, content_digest
from ovenbird.plan.host.switch import BridgeView, PortView, SwitchView

SETTINGS = {
    "system-id": "5d2c",
    "hostname": "h1.example.org",
    "ovn-encap-type": "geneve",
    "ovn-encap-ip": "10.0.0.1",
    "ovn-bridge-mappings": "physnet_1:br-ex,storage:br-bonded",
    "ovn-cms-options": "enable-chassis-as-gw,availability-zones=east,enable-chassis-as-extport-host",
}


def existing(**changed: str) -> ExistingOvn:
    def bridge(*ports: str) -> BridgeView:
        views = {name: PortView(uuid=name, mark="", interface_uuid=name, interface_ids={}) for name in ports}
        return BridgeView(uuid="", datapath_type="", secure=False, mac="", ports=views)

    settings = SETTINGS | {key.replace("_", "-"): value for key, value in changed.items()}
    bridges = {"br-int": bridge(), "br-ex": bridge("br-ex", "eth1"), "br-bonded": bridge("bond0")}
    return ExistingOvn(switch=SwitchView(uuid="", external_ids=settings, bridges=bridges), nics={"eth1"})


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


@pytest.mark.parametrize(
    ("found", "roles", "uplinks", "named"),
    [
        (ExistingOvn(), (), {}, ["runs no OVN"]),
        (existing(ovn_cms_options=""), (), {}, ["whether it is a gateway"]),
        (existing(), ("compute",), {}, ["enable-chassis-as-gw"]),
        (existing(), (), {"physnet_1": "eht1", "ext": "eth2"}, ["eht1", "ext"]),
        (existing(ovn_encap_type="vxlan", ovn_encap_ip="fd00::1", ovn_bridge="br0"), (), {}, ["vxlan", "fd00", "br0"]),
    ],
)
def test_all_problems_are_named(found, roles, uplinks, named):
    problems = adoption_of(found, "h1", roles, uplinks).problems
    assert all(word in problem.message for word, problem in zip(named, problems, strict=True))


def test_digest_changes_with_what_clients_write_but_not_with_the_state_of_ports():
    def digest(**port: object) -> str:
        record = {"_date": len(port), "NB_Global": {"g": {"nb_cfg": len(port)}}, "Logical_Switch_Port": {"p": port}}
        return content_digest(f"OVSDB JSON 1 x\n{{}}\nOVSDB JSON 2 y\n{json.dumps(record)}\n")

    assert digest(name="vm") == digest(name="vm", up=True) != digest(name="vm", addresses="dynamic")
