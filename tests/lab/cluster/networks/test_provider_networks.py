"""Provider networks: bridge mappings, VLAN tags and MTU. Verified with packet captures."""

import pytest
from tests.lab.cluster.site import (
    ADDRESS,
    CHASSIS,
    DISTRIBUTED,
    FLOATING,
    FULL,
    HOME,
    OUTSIDE,
    OUTSIDE_VLAN,
    R1,
    VLAN,
    RunningCluster,
    ping,
    ping_output,
)
from tests.waiting import eventually_sync

pytestmark = [pytest.mark.lab, pytest.mark.topology(FULL)]
PATCH = "patch-public_localnet-to-br-int"
WORKLOAD_MTU = 1442
"""An underlay MTU of 1500, minus 20 for IPv4, 8 for UDP, 16 for Geneve with its option and 14 for Ethernet."""


@pytest.mark.ci
def test_chassis_with_an_uplink_have_the_mapping_and_the_patch_pair(site: RunningCluster) -> None:
    mappings = {
        row["name"]: row["other_config"].get("ovn-bridge-mappings", "")
        for row in site.sb("Chassis", "name", "other_config")
    }
    assert mappings == {name: "ext:br-ext,ext_vlans:br-ext_vlans" if name != "g3" else "" for name in CHASSIS}

    for router, localnet in (("r1", "public_localnet"), ("tenant", "tenant-uplink_localnet")):
        gateway = site.active(router)
        patches = {
            row["name"]: row["options"]["peer"]
            for row in site.vswitch(gateway, "Interface", "name", "options", where=["type=patch"])
        }
        ours = {
            row["name"]
            for row in site.vswitch(gateway, "Port", "name", where=[f"external_ids:ovn-localnet-port={localnet}"])
        }
        assert len(ours) == 2
        assert all(patches[port] in ours for port in ours), "the two ends are each other's peer"
        bridges = {site.lab.node(gateway).run(["ovs-vsctl", "port-to-br", port]).stdout.strip() for port in ours}
        assert bridges == {"br-int", "br-ext"}


def test_deleted_patch_port_of_the_active_gateway_is_restored(breakable: RunningCluster) -> None:
    site = breakable
    gateway = site.lab.node(site.active("r1"))
    eventually_sync(lambda: ping(site.workload("vm1"), OUTSIDE), within_s=10)
    before = site.vswitch(gateway.name, "Interface", "_uuid", where=[f"name={PATCH}"])
    gateway.run(["ovs-vsctl", "--timeout=5", "del-port", "br-ext", PATCH], timeout_s=10).checked(subject="del-port")
    eventually_sync(
        lambda: site.vswitch(gateway.name, "Interface", "_uuid", where=[f"name={PATCH}"]) not in ([], before),
        within_s=10,
    )
    eventually_sync(lambda: ping(site.workload("vm1"), OUTSIDE), within_s=10)


@pytest.mark.ci
def test_frames_of_a_vlan_network_are_tagged_on_the_wire_and_others_are_not(site: RunningCluster) -> None:
    with site.capture("outside", "eth0", "icmp or (vlan and icmp)") as seen:
        eventually_sync(lambda: ping(site.workload("vm4"), OUTSIDE_VLAN), within_s=10)
        eventually_sync(lambda: ping(site.workload("vm1"), OUTSIDE), within_s=10)
        for words in ((OUTSIDE_VLAN, "request"), (OUTSIDE_VLAN, "reply"), (OUTSIDE, "request"), (OUTSIDE, "reply")):
            eventually_sync(lambda words=words: seen.matching(*words), within_s=5)
    assert all(f"vlan {VLAN}," in line for line in seen.matching(OUTSIDE_VLAN))
    assert not any("vlan" in line for line in seen.matching(OUTSIDE))


def test_dhcp_advertises_an_mtu_that_works_on_every_path(site: RunningCluster) -> None:
    for vm in HOME:
        assert site.workload(vm).run(["cat", "/sys/class/net/eth0/mtu"]).stdout.strip() == str(WORKLOAD_MTU)
    paths = {
        "same network, other host": ("vm1", ADDRESS["vm3"]),
        "other network, other host": ("vm1", ADDRESS["vm2"]),
        "SNAT through the gateway": ("vm1", OUTSIDE),
        "floating IP on the gateway": ("vm2", OUTSIDE),
        "floating IP on the host": ("vm3", OUTSIDE),
        "VLAN": ("vm4", OUTSIDE_VLAN),
    }
    for vm, target in paths.values():
        eventually_sync(lambda vm=vm, target=target: ping(site.workload(vm), target, size=WORKLOAD_MTU), within_s=5)
    status, output = ping_output(site.workload("vm1"), OUTSIDE, size=WORKLOAD_MTU + 1)
    assert status != 0
    assert "message too long" in output.lower()


def test_oversized_inbound_packet_gets_fragmentation_needed(site: RunningCluster) -> None:
    router = {FLOATING: R1, DISTRIBUTED: DISTRIBUTED}
    for address, answers in router.items():
        site.outside.run(["ip", "route", "flush", "cache"])
        eventually_sync(lambda address=address: ping(site.outside, address, size=WORKLOAD_MTU), within_s=5)
        expected = f"From {answers} icmp_seq=1 Frag needed and DF set (mtu = {WORKLOAD_MTU})"
        eventually_sync(
            lambda address=address, expected=expected: expected in ping_output(site.outside, address, size=1500)[1],
            within_s=10,
        )
        # After the ICMP error, the sender fragments its packets, and they arrive.
        free = ["ping", "-n", "-c1", "-W1", "-M", "dont", "-s", "1472", address]
        eventually_sync(lambda free=free: site.outside.run(free, timeout_s=10).ok, within_s=10)
        site.outside.run(["ip", "route", "flush", "cache"])


def test_mtu_check_is_exact_on_a_vlan(site: RunningCluster) -> None:
    """ovn-northd allows 4 bytes more where a localnet port has a `tag_request`, but the check sees no tag."""
    address = "10.101.0.50"
    site.apply(f"kind: FloatingIP\nname: tagged\nspec: {{network: tenant-uplink, port: vm4, address: {address}}}")
    try:
        eventually_sync(lambda: ping(site.outside, address, size=WORKLOAD_MTU), within_s=15)
        too_big = WORKLOAD_MTU + 1
        eventually_sync(lambda: "Frag needed" in ping_output(site.outside, address, size=too_big)[1], within_s=10)
    finally:
        site.outside.run(["ip", "route", "flush", "cache"])
        site.delete(("FloatingIP", "tagged"))
