"""A chassis host's desired Open vSwitch configuration, and the steps that reconcile it."""

from dataclasses import replace

from tests.core.chassis.switch_support import COMPUTE, GATEWAY, VM1, applied, wanted, with_port

from ovenbird.model.addresses import parse_mac
from ovenbird.model.cluster import Host, interface_name, provider_bridge
from ovenbird.plan.chassis.switch import (
    AddBridge,
    AddPort,
    Datapath,
    PortView,
    RemoveBridge,
    RemovePort,
    SetBridge,
    SetInterface,
    SetKeys,
    SwitchView,
    WantedPort,
    keeping_flows,
    plan_switch,
)


def test_settings_of_a_gateway():
    ids = wanted().external_ids
    assert ids["system-id"] == "g1"
    assert ids["ovn-remote"] == "tcp:10.0.0.1:6642,tcp:10.0.0.2:6642,tcp:10.0.0.3:6642"
    assert ids["ovn-encap-ip"] == "10.0.0.11"
    assert ids["ovn-bridge-mappings"] == "ext:br-ext,ext_vlans:br-ext_vlans"
    assert ids["ovn-cms-options"] == "enable-chassis-as-gw"
    assert ids["ovn-bridge-datapath-type"] == "netdev"


def test_zone_is_published_in_the_format_of_other_ovn_managers():
    assert wanted(replace(GATEWAY, zone="east")).external_ids["ovn-cms-options"] == (
        "enable-chassis-as-gw,availability-zones=east"
    )


def chassis_macs(host: Host) -> dict[str, str]:
    mappings = str(wanted(host).external_ids["ovn-chassis-mac-mappings"])
    return {name: parse_mac(mac) for name, _, mac in (each.partition(":") for each in mappings.split(","))}


def test_each_host_has_its_own_chassis_mac_addresses():
    compute = replace(COMPUTE, uplinks=GATEWAY.uplinks)
    # On external networks, a gateway must use its routers' own MAC addresses.
    assert set(chassis_macs(GATEWAY)) == {"ext_vlans"}
    assert set(chassis_macs(compute)) == {"ext", "ext_vlans"}
    macs = [mac for host in (GATEWAY, replace(GATEWAY, name="g2"), compute) for mac in chassis_macs(host).values()]
    assert len(set(macs)) == 4


def test_compute_host_is_not_advertised_as_a_gateway():
    ids = wanted(COMPUTE, Datapath.SYSTEM).external_ids
    assert (ids["ovn-cms-options"], ids["ovn-bridge-mappings"], ids["ovn-bridge-datapath-type"]) == (None, None, None)


def test_flows_are_kept_across_an_ovn_controller_restart_only_with_conditional_monitoring():
    waits = [
        keeping_flows(wanted(host), host).external_ids["ovn-ofctrl-wait-before-clear"] for host in (COMPUTE, GATEWAY)
    ]
    assert waits == ["500", None]


def test_only_the_userspace_datapath_takes_the_underlay():
    assert {bridge.name for bridge in wanted().bridges} == {"br-int", "br-ext", "br-ext_vlans", "br-phy"}
    assert {bridge.name for bridge in wanted(datapath=Datapath.SYSTEM).bridges} == {"br-int", "br-ext", "br-ext_vlans"}


def test_new_switch_is_configured_in_one_transaction():
    steps = plan_switch(wanted(), SwitchView(uuid="", external_ids={}, bridges={}))
    assert {type(step) for step in steps} == {SetKeys, AddBridge}
    assert len(steps) == 5


def test_switch_in_the_desired_state_needs_no_steps():
    want = wanted(attached=(VM1,))
    assert plan_switch(want, applied(want)) == ()


def test_only_the_wrong_key_is_written_and_a_stale_one_removed():
    view = applied(wanted(COMPUTE))
    view = replace(
        view, external_ids={**view.external_ids, "ovn-encap-ip": "10.9.9.9", "ovn-cms-options": "x", "rundir": "/run"}
    )
    assert plan_switch(wanted(COMPUTE), view) == (
        SetKeys({"ovn-encap-ip": "10.0.0.21"}, frozenset({"ovn-cms-options"})),
    )


def test_empty_datapath_type_equals_system():
    want = wanted(COMPUTE, Datapath.SYSTEM)
    view = applied(want)
    unnamed = replace(view.bridges["br-int"], datapath_type="")
    assert plan_switch(want, replace(view, bridges={"br-int": unnamed})) == ()
    in_userspace = replace(unnamed, datapath_type="netdev")
    assert plan_switch(want, replace(view, bridges={"br-int": in_userspace})) == (
        SetBridge("bridge br-int", want.bridges[0]),
    )


def test_underlay_bridge_is_removed_with_the_userspace_datapath_unless_it_has_foreign_ports():
    before = applied(wanted())
    want = wanted(datapath=Datapath.SYSTEM)
    assert RemoveBridge("bridge br-phy") in plan_switch(want, before)
    others = with_port(before, "br-phy", "tap7", PortView(uuid="p", mark="", interface_uuid="i", interface_ids={}))
    steps = plan_switch(want, others)
    assert RemoveBridge("bridge br-phy") not in steps
    assert RemovePort("bridge br-phy", "port eth0", "eth0") in steps


def test_foreign_ports_are_kept():
    tunnel = PortView(uuid="p", mark="", interface_uuid="i", interface_ids={})
    assert plan_switch(wanted(), with_port(applied(wanted()), "br-int", "ovn-n1-0", tunnel)) == ()


def test_a_workload_that_this_agent_does_not_know_stays_plugged():
    view = applied(wanted(attached=(VM1,)))
    assert plan_switch(wanted(), view) == ()


def test_a_detached_workload_is_unplugged():
    view = applied(wanted(attached=(VM1,)))
    steps = plan_switch(wanted(absent=frozenset({VM1.mark})), view)
    assert steps == (RemovePort("bridge br-int", "port w-vm1", "w-vm1"),)


def test_a_lost_workload_port_is_plugged_again():
    want = wanted(attached=(VM1,))
    assert plan_switch(want, with_port(applied(want), "br-int", "w-vm1", None)) == (AddPort("bridge br-int", VM1),)


def test_changed_mac_updates_only_the_interface():
    view = applied(wanted(attached=(VM1,)))
    moved = replace(VM1, interface_ids={**VM1.interface_ids, "attached-mac": "02:00:00:00:00:99"})
    steps = plan_switch(wanted(attached=(moved,)), view)
    assert steps == (SetInterface("interface w-vm1", {"attached-mac": "02:00:00:00:00:99"}),)


def test_uplink_port_is_replaced_when_its_interface_changes():
    moved = replace(GATEWAY, uplinks={"ext": "eth7"})
    steps = plan_switch(wanted(moved), applied(wanted()))
    assert steps == (
        AddPort("bridge br-ext", WantedPort(name="eth7", mark="uplink")),
        RemovePort("bridge br-ext", "port eth1", "eth1"),
    )


def test_no_bridge_is_mapped_twice():
    uplinks = {"ext": "eth1", "a-long-physical-network": "eth2", "a-long-physical-network2": "eth3"}
    want = wanted(replace(GATEWAY, uplinks=uplinks))
    bridges = [pair.partition(":")[2] for pair in str(want.external_ids["ovn-bridge-mappings"]).split(",")]
    assert len(set(bridges)) == len(bridges) == 6
    assert set(bridges) <= {bridge.name for bridge in want.bridges}


def test_vlan_bridge_is_removed_with_its_uplink():
    steps = plan_switch(wanted(replace(GATEWAY, uplinks={})), applied(wanted()))
    assert RemoveBridge("bridge br-ext_vlans") in steps
    assert {step.name for step in steps if isinstance(step, RemovePort)} == {"eth1", "patch-ext-to-ext_vlans"}


def test_interface_names_fit_and_differ():
    long = [interface_name("w-", f"a-rather-long-port-name-{i}") for i in range(50)]
    assert all(len(name) <= 15 for name in long)
    assert len(set(long)) == 50
    assert provider_bridge("ext") == "br-ext"
    assert len(provider_bridge("a-long-physical-network")) <= 15


def test_provider_bridge_has_the_nic_mac_only_while_it_has_the_nic_address():
    """Neighbors keep reaching the host at the NIC's MAC address, but two interfaces with it would both reply."""
    nic_mac = "02:00:00:00:00:aa"
    shared = wanted(replace(GATEWAY, underlay_interface=""), underlay_bridge="br-ext")
    assert {bridge.name: bridge.mac for bridge in shared.bridges if bridge.mac} == {"br-ext": nic_mac}
    alone = wanted()
    before = applied(shared)
    (step,) = (one for one in plan_switch(alone, before) if isinstance(one, SetBridge))
    assert (step.uuid, step.bridge.mac) == ("bridge br-ext", "")
    assert not any(isinstance(one, SetBridge) for one in plan_switch(alone, applied(alone)))
