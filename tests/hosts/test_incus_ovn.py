"""Debian's Incus runs OVN networks on Ovenbird, set up as the manual says."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.hosts import foreign_routers
from tests.hosts.incus import form_cluster, incus, restart_incus
from tests.hosts.manual import ManualMachines
from tests.hosts.wires import Wires
from tests.waiting import eventually_sync

pytestmark = [pytest.mark.lab, pytest.mark.timeout(3600), pytest.mark.usefixtures("network")]

PAGE = "how-to/incus.md"
FORWARD = "172.16.0.60"
OWN_BRIDGE = (
    "ipv4.address=10.10.10.1/24 ipv4.dhcp.ranges=10.10.10.2-10.10.10.199 ipv4.ovn.ranges=10.10.10.200-10.10.10.254 "
    "ipv6.address=none"
)
THIRD_MEMBER = """
switch=$(ovenbird db exec ovn-nbctl ls-list | grep -o 'incus-net[0-9]*-ls-int')
ovenbird db exec ovn-nbctl lsp-add $switch third
ovs-vsctl add-port br-int third -- set Interface third type=internal external_ids:iface-id=third
"""
"""Stands in for an instance on a member that is not a gateway."""


@pytest.fixture(scope="module")
def site(package: Path, disks: Path, wires: Wires) -> Iterator[ManualMachines]:
    site = ManualMachines(package, disks / "incus", wires)
    try:
        yield site
    finally:
        site.remove()


@pytest.fixture(scope="module")
def members(site: ManualMachines) -> None:
    """h2 and h3 are an Incus cluster."""
    foreign_routers.create_cluster(site)
    form_cluster(site)


def test_two_hosts_form_an_incus_cluster(site: ManualMachines) -> None:
    assert incus(site, "cluster list --format=csv").count("ONLINE") == 2


@pytest.fixture(scope="module")
def network(site: ManualMachines, wires: Wires, members: None) -> None:
    """The manual's network, with a container that the upstream host reaches."""
    site.follow(PAGE, "Steps", only_on="h1")
    site.copy("h1", "h2", "/etc/ovn/clients/incus", "/etc/ovn/incus-ovn.sh")
    site.follow(PAGE, "Steps", only_on="h2")
    foreign_routers.manage_routers(site)
    site.follow(PAGE, "Verification")
    incus(site, "launch small c1 --network inner --target h3")
    incus(site, f"network set UPLINK ipv4.routes={FORWARD}/32")
    incus(site, f"network forward create inner {FORWARD} target_address=192.168.60.2")
    eventually_sync(lambda: wires.outside("ping", "-c1", "-W1", FORWARD).returncode == 0, within_s=30)


@pytest.fixture(scope="module")
def third_chassis(site: ManualMachines, network: None) -> None:
    foreign_routers.make_h1_a_chassis(site)
    site["h1"].do("sh", "-ec", THIRD_MEMBER)


def test_manual_creates_a_network_whose_container_is_reachable(site: ManualMachines) -> None:
    assert "arrives" in site["h1"].do("ovenbird", "trace", "172.16.0.254", FORWARD, "-o", "json")


@pytest.mark.before("third_chassis")
def test_power_loss_with_only_two_gateways(site: ManualMachines, wires: Wires) -> None:
    foreign_routers.lose_power(site, wires, FORWARD)
    history = site["h1"].do("ovenbird", "gateway", "history", "-o", "json")
    assert '"resumed"' not in history, "h3 released the router when Incus started on h2"


@pytest.mark.usefixtures("third_chassis")
def test_uplink_cut(site: ManualMachines, wires: Wires) -> None:
    foreign_routers.cut_uplink(site, wires, FORWARD)


@pytest.mark.usefixtures("third_chassis")
def test_restart_of_incus_does_not_undo_a_drain(site: ManualMachines, wires: Wires) -> None:
    with foreign_routers.drained(site, wires, FORWARD):
        for host in ("h2", "h3"):
            restart_incus(site, host)


@pytest.mark.usefixtures("third_chassis")
def test_reboot(site: ManualMachines, wires: Wires) -> None:
    foreign_routers.reboot(site, wires, FORWARD)


def test_bridge_of_incus_works_as_the_uplink(site: ManualMachines) -> None:
    """Each member has a bridge of its own with the same address, so the gateway's bridge answers."""
    for member in ("h2", "h3"):
        incus(site, f"network create own --type=bridge --target {member}")
    incus(site, f"network create own --type=bridge {OWN_BRIDGE}")
    # Incus would create this bridge with the kernel datapath, which the machines may lack.
    row = incus(site, """admin sql global "SELECT 'incusovn' || id FROM networks WHERE name = 'own'" """)
    bridge = re.search(r"incusovn\d+", row)[0]
    for member in ("h2", "h3"):
        datapath = site[member].do("ovs-vsctl", "get", "Bridge", "br-int", "datapath_type").strip()
        site[member].do("ovs-vsctl", "add-br", bridge, "--", "set", "Bridge", bridge, f"datapath_type={datapath}")
    incus(
        site, "network create behind --type=ovn network=own ipv4.address=10.61.0.1/24 ipv4.nat=true ipv6.address=none"
    )
    incus(site, "launch small c2 --network behind --target h3")

    def reaches_the_bridge() -> str:
        return incus(site, "exec c2 -- /bin/busybox ping -c1 -W1 10.10.10.1")

    eventually_sync(reaches_the_bridge, within_s=60, every_s=1)
    for member in ("h2", "h3"):
        site[member].do("systemctl", "restart", "ovenbird")
    site.await_verdict("healthy")
    site.follow(PAGE, "Verification")
    for member in ("h2", "h3"):
        assert f"own:{bridge}" in site[member].do("ovs-vsctl", "get", "open", ".", "external_ids:ovn-bridge-mappings")
    assert reaches_the_bridge()

    for command in ("delete --force c2", "network delete behind", "network delete own"):
        incus(site, command)
    site.await_verdict("healthy")


def test_ca_rotation_waits_for_incus(site: ManualMachines) -> None:
    site["h1"].do("systemd-run", "--collect", "ovenbird", "cert", "rotate-ca")
    for phase, need in (("before", "needs a certificate from the new CA"), ("during", "cannot reconnect")):
        eventually_sync(lambda need=need: is_awaited(site, need), within_s=120, every_s=1)
        incus(site, f"network set inner dns.domain={phase}.example")
        site["h1"].do("sh", "-c", "ovenbird client renew incus > /etc/ovn/incus-ovn.sh")
        site.copy("h1", "h2", "/etc/ovn/clients/incus", "/etc/ovn/incus-ovn.sh")
        site["h2"].do("sh", "/etc/ovn/incus-ovn.sh")
        for host in ("h2", "h3"):
            restart_incus(site, host)
        site["h1"].do("ovenbird", "client", "confirm", "incus")
    eventually_sync(lambda: site["h1"].read("/etc/ovenbird/tls/ca.pem").count("BEGIN") == 1, within_s=120, every_s=1)
    site.await_verdict("healthy")
    for host in ("h2", "h3"):
        incus(site, f"network set inner dns.domain={host}.example", host)
        assert f"{host}.example" in site["h1"].do("ovenbird", "db", "exec", "ovn-nbctl", "list", "DHCP_Options")


def is_awaited(site: ManualMachines, need: str) -> bool:
    """Whether the rotation waits for Incus, and the list of clients says why."""
    operations, clients = (site["h1"].do("ovenbird", each, "list", "-o", "json") for each in ("operation", "client"))
    return "client incus" in operations and need in clients
