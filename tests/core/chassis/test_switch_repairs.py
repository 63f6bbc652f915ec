"""The exact configuration of a chassis, and how each deviation from it is repaired and described."""

from dataclasses import replace

import pytest
from tests.core.chassis.switch_support import COMPUTE, GATEWAY, VM1, applied, wanted, with_port

from ovenbird.model.cluster import Bgp, tunnel_bridge
from ovenbird.plan.chassis import switch
from ovenbird.plan.chassis.controller_settings import chassis_mac
from ovenbird.plan.chassis.switch import Datapath, PortView, WantedBridge, WantedPort, describe_steps, plan_switch

NIC_MAC, MAPPINGS = "02:00:00:00:00:aa", "ovn-bridge-mappings"


def foreign_port(uuid):
    return PortView(uuid=uuid, mark="", interface_uuid="", interface_ids={})


def with_bridge(view, name, **columns):
    return replace(view, bridges={**view.bridges, name: replace(view.bridges[name], **columns)})


def with_ids(view, **ids):
    return replace(view, external_ids={**view.external_ids, **ids})


def test_bridges_of_a_gateway():
    to_vlans, from_vlans = "patch-ext-to-ext_vlans", "patch-ext_vlans-to-ext"
    uplink = WantedPort(name="eth1", mark="uplink")
    assert {bridge.datapath for bridge in wanted().bridges} == {Datapath.NETDEV}
    assert {bridge.name: (bridge.secure, bridge.mac, bridge.ports) for bridge in wanted().bridges} == {
        "br-int": (True, "", ()),
        "br-ext": (False, "", (uplink, WantedPort(name=to_vlans, mark="to-vlan-bridge", peer=from_vlans))),
        "br-ext_vlans": (False, "", (WantedPort(name=from_vlans, mark="to-provider-bridge", peer=to_vlans),)),
        "br-phy": (False, NIC_MAC, (WantedPort(name="eth0", mark="underlay"),)),
    }
    assert switch.managed_bridges(GATEWAY) == {"br-int", "br-ext", "br-ext_vlans"}


def test_bridge_of_a_routed_network_has_no_uplink_and_the_same_mac_on_all_gateways():
    host = replace(GATEWAY, uplinks={}, bgp=Bgp(asn=65001, neighbors=(), physnets=("a", "b")))
    assert wanted(host, Datapath.SYSTEM).bridges[1:] == tuple(
        WantedBridge(name=f"br-{name}", datapath=Datapath.SYSTEM, mac=switch.routed_mac(name)) for name in "ab"
    )


def test_derived_mac_addresses_never_change():
    """Hosts of different versions must agree on them, and the physical network has learned them."""
    assert (switch.routed_mac("ext"), chassis_mac("n1", "ext")) == ("0a:5a:f5:05:bb:43", "0a:d4:de:8e:20:c4")


def test_settings_of_ovn_controller():
    assert wanted(COMPUTE, Datapath.SYSTEM).external_ids.items() >= {
        ("system-id", "n1"),
        ("hostname", "n1"),
        ("ovn-bridge", "br-int"),
        ("ovn-encap-type", "geneve"),
        ("ovn-chassis-mac-mappings", None),
        ("ovn-monitor-all", "false"),
        ("ovn-remote-probe-interval", str(COMPUTE.sb_probe_ms)),
    }
    assert wanted().external_ids["ovn-monitor-all"] == "true", "a standby must have the flows of all its routers"
    assert wanted(southbound="unix:copy").external_ids["ovn-remote"] == "unix:copy"


def test_adopted_host_keeps_its_own_settings():
    host = replace(
        COMPUTE,
        hostname="n1.example.org",
        zone="east",
        cms_options=("availability-zones=a:b",),
        monitor_all=True,
        chassis_macs={"old": NIC_MAC, "new": NIC_MAC},
        bridge_mappings={"old": "br0"},
        wait_before_clear_ms=8000,
    )
    assert switch.keeping_flows(wanted(host), host).external_ids.items() >= {
        ("hostname", "n1.example.org"),
        ("ovn-cms-options", "availability-zones=a:b"),
        ("ovn-monitor-all", "true"),
        ("ovn-chassis-mac-mappings", f"new:{NIC_MAC},old:{NIC_MAC}"),
        (MAPPINGS, "old:br0"),
        ("ovn-ofctrl-wait-before-clear", "8000"),
    }


WANTED = wanted(attached=(VM1,))
CORRECT = applied(WANTED)


@pytest.mark.parametrize(
    ("view", "description", "creates_link"),
    [
        (with_ids(CORRECT, hostname="x", **{"system-id": "x"}), "settings hostname, system-id", False),
        (with_bridge(CORRECT, "br-int", secure=False), "bridge br-int", True),
        (with_bridge(CORRECT, "br-phy", mac="02:00:00:00:00:bb"), "bridge br-phy", True),
        (with_bridge(CORRECT, "br-ext", lacks_own_port=True), "port br-ext of br-ext", True),
        (with_bridge(CORRECT, "br-ext", ports={}), "port eth1 of br-ext, port patch-ext-to-ext_vlans of br-ext", False),
        (
            with_port(CORRECT, "br-int", "w-vm1", foreign_port("p")),
            "settings attached-mac, iface-id of an interface",
            False,
        ),
        (with_port(CORRECT, "br-ext", "eth9", replace(foreign_port("p"), mark="uplink")), "port eth9 of br-ext", False),
        (replace(CORRECT, bridges={**CORRECT.bridges, "old": CORRECT.bridges["br-ext_vlans"]}), "bridge old", False),
    ],
)
def test_repair_is_described_for_the_event(view, description, creates_link):
    steps = plan_switch(WANTED, view)
    assert describe_steps(steps, view) == description
    assert any(map(switch.creates_link, steps)) is creates_link


@pytest.mark.parametrize(("bridge", "added"), [("br-int", {"OpenFlow10", "OpenFlow15"}), ("br-ext", {"OpenFlow10"})])
def test_operators_openflow_versions_are_extended_by_the_necessary_ones(bridge, added):
    (step,) = plan_switch(WANTED, with_bridge(CORRECT, bridge, protocols=frozenset({"OpenFlow13"})))
    assert step.protocols == {"OpenFlow13", *added}
    assert plan_switch(WANTED, with_bridge(CORRECT, bridge, protocols=step.protocols)) == ()


def test_ovns_patch_ports_leave_a_bridge_whose_network_gets_another():
    patch = "patch-public_localnet-to-br-int"
    old = replace(CORRECT.bridges["br-int"], uuid="old", ports={patch: foreign_port("a"), "eth5": foreign_port("b")})
    view = replace(CORRECT, bridges={**CORRECT.bridges, "br0": old, "br1": replace(old, uuid="unmapped")})
    view = with_port(view, "br-ext_vlans", "patch-rack_localnet-to-br-int", foreign_port("c"))
    view = with_ids(view, **{MAPPINGS: "ext:br0, ext_vlans:br-ext_vlans, gone:br1"})
    assert plan_switch(WANTED, view)[1:] == (switch.RemovePort("old", "a", patch),)


def test_bridge_of_a_tunnel_network_exists_only_with_the_userspace_datapath():
    bridge = switch.wanted_tunnel_bridge("eth2")
    port = WantedPort(name="eth2", mark="underlay")
    assert bridge == WantedBridge(name=tunnel_bridge("eth2"), datapath=Datapath.NETDEV, ports=(port,))
    in_kernel = wanted(COMPUTE, Datapath.SYSTEM)
    view = applied(replace(in_kernel, bridges=(*in_kernel.bridges, bridge)))
    view = with_port(view, bridge.name, bridge.name, foreign_port("own port"))
    assert (view.bridge_of("eth2"), view.bridge_of("eth3")) == (bridge.name, "")
    assert plan_switch(in_kernel, view) == (switch.RemoveBridge(f"bridge {bridge.name}"),)
    assert not any(isinstance(step, switch.RemoveBridge) for step in plan_switch(wanted(COMPUTE), view))


def test_removed_bridge_does_not_hold_up_the_repairs_of_others():
    view = with_port(CORRECT, "br-ext", "eth9", replace(foreign_port("p"), mark="uplink"))
    view = replace(view, bridges={"old": replace(CORRECT.bridges["br-ext_vlans"], uuid="old"), **view.bridges})
    assert describe_steps(plan_switch(WANTED, view), view) == "bridge old, port eth9 of br-ext"


OWN = "ext:br-ext,ext_vlans:br-ext_vlans"


@pytest.mark.parametrize("mappings", [f"{OWN},incusbr0:incusovn1", f"zone:br0,{OWN}"])
def test_mapping_of_another_systems_bridge_is_left_as_it_is(mappings):
    assert plan_switch(WANTED, with_ids(CORRECT, **{MAPPINGS: mappings})) == ()


def test_mapping_of_another_system_is_kept_on_a_host_without_uplinks():
    assert plan_switch(wanted(COMPUTE), with_ids(applied(wanted(COMPUTE)), **{MAPPINGS: "incusbr0:incusovn1"})) == ()


@pytest.mark.parametrize("damaged", ["", "ext:br0,ext_vlans:br-ext_vlans,", f"{OWN},other:br-ext,", f"{OWN},a:br-int,"])
def test_repair_of_the_own_mappings_keeps_those_of_others(damaged):
    (step,) = plan_switch(WANTED, with_ids(CORRECT, **{MAPPINGS: f"{damaged}incusbr0:incusovn1"}))
    assert step.set == {MAPPINGS: f"{OWN},incusbr0:incusovn1"}


def test_mappings_that_the_host_no_longer_declares_are_removed():
    view = applied(wanted(replace(GATEWAY, bridge_mappings={"old": "br0"})))
    view = with_ids(view, **{MAPPINGS: f"{view.external_ids[MAPPINGS]},incusbr0:incusovn1"})
    step = plan_switch(wanted(replace(GATEWAY, uplinks={})), view)[0]
    assert (step.set, switch.OWN_MAPPINGS in step.remove) == ({MAPPINGS: "incusbr0:incusovn1"}, True)
