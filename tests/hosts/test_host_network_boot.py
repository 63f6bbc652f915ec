"""Open vSwitch starts before the network and before guests, without the agent, the cluster or an address."""

import json
import re
import textwrap
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from tests.cache import CHECKOUT
from tests.hosts import guests_support as guests
from tests.hosts.images import root_with_all, root_with_ifupdown
from tests.hosts.machine import Machine, reboot
from tests.hosts.trio import EXAMPLE, PACKAGE
from tests.hosts.wires import UNDERLAY, Wires
from tests.waiting import eventually_sync

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1800)]

OWN_BRIDGE = """
auto vmbr0
iface vmbr0 inet static
    address ADDRESS/24
    ovs_type OVSBridge
    ovs_ports eth0
    ovs_extra set Bridge vmbr0 datapath_type=netdev

allow-vmbr0 eth0
iface eth0 inet manual
    ovs_bridge vmbr0
    ovs_type OVSPort
    up sysctl -w net.ipv4.conf.eth0.arp_ignore=8 net.ipv4.conf.eth0.rp_filter=1
"""
"""As on Proxmox VE. With the userspace datapath, the kernel still receives on eth0 and must not respond there."""
OPERATORS_UNIT = """
[Unit]
After=ovenbird-ovs-vswitchd.service ovenbird-ovn-northd.service
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=ip link show br-int
[Install]
WantedBy=multi-user.target
"""
DATABASE = "/var/lib/openvswitch/conf.db"
SCHEMA = "/usr/share/openvswitch/vswitch.ovsschema"


@pytest.fixture
def new_host(package: Path, disks: Path, wires: Wires) -> Iterator[Callable[..., Machine]]:
    """A function that returns a running machine with the package installed; `files` are written before it boots."""
    made = []

    def make(release: str, root: Path, files: dict[str, str]) -> Machine:
        machine = Machine("h1", 41, root, disks / "boot", wires)
        made.append(machine)
        machine.place(PACKAGE).write_bytes(package.read_bytes())
        for path, text in files.items():
            machine.write(path, text.replace("ADDRESS", machine.address))
        machine.boot()
        machine.do("apt-get", "install", "--yes", "--no-install-recommends", PACKAGE, timeout_s=1200)
        return machine

    wires.add_underlay_address(f"{UNDERLAY}.254")
    yield make
    for machine in made:
        machine.remove()


@pytest.fixture
def bridged(new_host: Callable[..., Machine]) -> Machine:
    """A host whose address is on the operator's own OVS bridge."""
    masked = {f"/etc/systemd/system/systemd-networkd{unit}.service": "" for unit in ("", "-wait-online")}
    return new_host("bookworm", root_with_ifupdown(), {"/etc/network/interfaces": OWN_BRIDGE, **masked})


def await_reachable(machine: Machine, wires: Wires) -> None:
    eventually_sync(lambda: wires.outside("ping", "-c", "1", "-W", "1", machine.address).returncode == 0, within_s=20)


def await_healthy(machine: Machine) -> None:
    eventually_sync(lambda: machine.ask("status").get("verdict") == "healthy", within_s=120, every_s=1)


def reboot_without_agent(machine: Machine) -> None:
    """Cut the power and boot without the agent, like a host whose Python is broken."""
    machine.do("ovs-vsctl", "set", "Open_vSwitch", ".", "other_config:flow-restore-wait=true")  # as on any gateway
    machine.do("systemctl", "mask", "ovenbird")
    machine.pull_the_plug()
    machine.boot()


def start_agent(machine: Machine) -> None:
    machine.do("sh", "-c", "systemctl unmask ovenbird && systemctl start ovenbird")
    await_healthy(machine)


def main_pid(machine: Machine, daemon: str) -> str:
    return machine.do("systemctl", "show", "--property=MainPID", "--value", f"ovenbird-{daemon}").strip()


def test_a_host_on_its_own_ovs_bridge_has_its_network_and_br_int_after_a_reboot(bridged: Machine, wires: Wires) -> None:
    refused = bridged.run("ovenbird", "init", "--uplink", "ext=eth0")
    assert (refused.status, "vmbr0" in refused.stderr) == (2, True), refused.stderr
    bridged.do("ovenbird", "init", "--uplink", "ext=eth1", timeout_s=120)
    await_reachable(bridged, wires)
    change = "ovenbird get host h1 -o yaml | sed s/eth1/eth0/ | ovenbird apply -f -"
    assert "Host/h1: h1 has no interface eth0" in bridged.run("sh", "-c", change).stderr
    bridged.path("/etc/systemd/system/guests.service").write_text(OPERATORS_UNIT)
    bridged.do("systemctl", "enable", "guests")

    reboot_without_agent(bridged)
    await_reachable(bridged, wires)
    assert bridged.do("systemctl", "is-active", "networking", "guests").split() == ["active", "active"]
    started_at_boot = main_pid(bridged, "ovs-vswitchd")
    start_agent(bridged)
    assert main_pid(bridged, "ovs-vswitchd") == started_at_boot

    for daemon in ("ovs-vswitchd", "ovn-northd"):  # although another unit is ordered after them
        before = main_pid(bridged, daemon)
        bridged.do("systemctl", "stop", f"ovenbird-{daemon}")
        eventually_sync(lambda: main_pid(bridged, daemon) not in {before, "0"}, within_s=30)  # noqa: B023
    await_reachable(bridged, wires)
    await_healthy(bridged)


def test_a_central_host_without_a_chassis_keeps_its_own_ovs_bridge(bridged: Machine, wires: Wires) -> None:
    bridged.do("ovenbird", "init", "--roles", "central", timeout_s=120)
    await_reachable(bridged, wires)
    reboot([bridged])
    await_reachable(bridged, wires)
    await_healthy(bridged)

    bridged.do("apt-get", "remove", "--yes", "ovenbird", timeout_s=600)
    await_reachable(bridged, wires)
    reboot([bridged])
    await_reachable(bridged, wires)


def test_veth_pair_to_an_existing_ovs_bridge_is_an_uplink_across_a_reboot(bridged: Machine) -> None:
    manual = (CHECKOUT / "docs/how-to/host-network.md").read_text()
    (stanza,), (for_ovs,) = re.findall(r" *auto ovn0[^`]*", manual), re.findall(r"`(up ovs-vsctl[^`]*)`", manual)
    with bridged.path("/etc/network/interfaces").open("a") as interfaces:
        interfaces.write(re.sub(r"up .* master .*", for_ovs, textwrap.dedent(stanza)))
    bridged.do("ifup", "ovn0")
    bridged.do("ovenbird", "init", "--uplink", "ext=ovn0", timeout_s=120)
    reboot([bridged])
    await_healthy(bridged)
    assert [bridged.do("ovs-vsctl", "port-to-br", end).strip() for end in ("ovn0", "ovn1")] == ["br-ext", "vmbr0"]


def test_bird_runs_in_its_unit_and_is_restarted(bridged: Machine) -> None:
    bridged.do("ovenbird", "init", "--uplink", "ext=eth1", timeout_s=120)
    bgp = {"asn": 64601, "physnets": ["routed"], "neighbors": [{"address": f"{UNDERLAY}.254", "asn": 64600}]}
    spec = {"address": bridged.address, "roles": ["central", "gateway", "compute"], "bgp": bgp}
    host = json.dumps({"kind": "Host", "name": "h1", "spec": spec})
    bridged.do("sh", "-c", 'echo "$1" | ovenbird apply -f -', "sh", host)
    eventually_sync(lambda: main_pid(bridged, "bird") != "0", within_s=30)
    before = main_pid(bridged, "bird")
    bridged.do("systemctl", "stop", "ovenbird-bird")
    eventually_sync(lambda: main_pid(bridged, "bird") not in {before, "0"}, within_s=30)
    assert "SIGKILL" not in bridged.do("journalctl", "--unit=ovenbird-bird")


@pytest.mark.parametrize("release", ["bookworm", "trixie"])
def test_a_host_with_one_interface_is_reachable_if_the_agent_does_not_start(
    new_host: Callable[..., Machine], wires: Wires, release: str
) -> None:
    host = new_host(release, root_with_all(release), {})
    host.do("ovenbird", "init", "--uplink", "ext=eth0", timeout_s=120)
    older = """s/^\\( *"version": "\\)[0-9.]*/\\18.0.0/; /"cksum"/d"""
    host.do("sh", "-c", f"sed '{older}' {SCHEMA} | ovsdb-client convert unix:/run/openvswitch/db.sock /dev/stdin")

    reboot_without_agent(host)
    await_reachable(host, wires)
    assert not host.run("ovs-vsctl", "port-to-br", "eth0").ok, "the kernel's datapath would take its packets"
    assert host.do("ovsdb-client", "get-schema-version") == host.do("ovsdb-tool", "schema-version", SCHEMA)
    assert host.do("ovsdb-tool", "db-version", f"{DATABASE}.backup8.0.0").strip() == "8.0.0"
    start_agent(host)
    assert host.address in host.do("ip", "address", "show", "br-ext")
    await_reachable(host, wires)


def test_an_autostart_guest_runs_and_has_its_network_after_a_reboot(new_host: Callable[..., Machine]) -> None:
    # A first boot enables every unit, and libvirtd does not start with that socket and no certificate.
    files = {"/etc/libvirt/qemu.conf": guests.SETTINGS, "/etc/systemd/system/libvirtd-tls.socket": ""}
    host = new_host("trixie", root_with_all("trixie", *guests.PACKAGES), files)
    host.do("ovenbird", "init", "--uplink", "ext=eth1", timeout_s=120)
    host.do("ovenbird", "apply", "-f", EXAMPLE, "--wait", timeout_s=120)
    host.do("sh", "-c", f'echo "{guests.PORT.replace("HOSTS", "")}" | ovenbird apply --wait -f -', timeout_s=120)
    host.do("ovenbird", "port", "attach", "vm3", "--node", "h1", "--wait", timeout_s=120)
    host.do("sh", "-c", guests.SYSTEM, timeout_s=120)
    host.path("/srv/web1.xml").write_text(guests.documented_domain())
    host.do("sh", "-c", "virsh define /srv/web1.xml && virsh autostart web1")

    reboot([host])
    eventually_sync(lambda: "running" in host.run("virsh", "domstate", "web1").stdout, within_s=30)
    ping = ("ip", "netns", "exec", "vm3", "ping", "-c", "1", "-W", "1", guests.ADDRESS)
    eventually_sync(lambda: host.run(*ping).ok, within_s=300, every_s=1)
