"""Which interfaces may become a workload's port, and how a guest's interface is bound."""

import pytest

from ovenbird.model.cluster import Host, Role
from ovenbird.plan.chassis.attaching import why_not_interface
from ovenbird.plan.chassis.guests import IFACE_ID, REPLACED, binding_keys

HOST = Host(
    name="n1", address="10.0.0.1", roles=frozenset({Role.COMPUTE}), uplinks={"ext": "eth1"}, underlay_interface="eth0"
)


@pytest.mark.parametrize(
    ("name", "refusal"),
    [
        ("tap0", ""),
        ("tap0; reboot", "'tap0; reboot' is not a valid interface name"),
        (7, "7 is not a valid interface name"),
        ("eth0", "interface eth0 has the cluster address of n1"),
        ("eth1", "interface eth1 is n1's uplink to ext"),
        *(
            (name, f"{name} is one of Ovenbird's own bridges")
            for name in ("br-int", "br-phy", "br-ext", "br-ext_vlans")
        ),
    ],
)
def test_interface_that_the_host_needs_cannot_be_attached(name, refusal):
    assert why_not_interface(name, HOST) == refusal


@pytest.mark.parametrize(
    ("ids", "is_declared", "keys"),
    [
        ({}, True, {IFACE_ID: "web"}),
        ({}, None, {IFACE_ID: "web"}),
        ({}, False, {}),
        ({IFACE_ID: "other"}, None, {IFACE_ID: "web", REPLACED: "other"}),
        ({IFACE_ID: "web"}, True, {}),
        ({IFACE_ID: "web", REPLACED: "other"}, None, {}),
        ({IFACE_ID: "web", REPLACED: "other"}, True, {REPLACED: None}),
        ({IFACE_ID: "web", REPLACED: "other"}, False, {REPLACED: None, IFACE_ID: "other"}),
    ],
)
def test_guest_is_bound_without_the_database_and_gets_its_id_back_if_the_port_does_not_exist(ids, is_declared, keys):
    assert binding_keys("web", ids, is_declared=is_declared) == keys
