"""Debian's Neutron runs on Ovenbird, set up as the manual says."""

import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.cache import CHECKOUT
from tests.hosts import foreign_routers
from tests.hosts.manual import ManualMachines
from tests.hosts.neutron import Neutron, boot_server
from tests.hosts.wires import OUTSIDE, Wires
from tests.waiting import eventually_sync

pytestmark = [pytest.mark.lab, pytest.mark.timeout(3600), pytest.mark.usefixtures("port")]

PAGE = "how-to/neutron.md"
FLOATING, DISTRIBUTED = "172.16.0.21", "172.16.0.22"
METADATA_AGENT = """
[DEFAULT]
state_path = /var/lib/neutron
nova_metadata_host = 127.0.0.1
[agent]
root_helper = env
[oslo_concurrency]
lock_path = /var/lib/neutron
"""
NOVA = """
import http.server
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Type", "text/plain")
        self.end_headers()
        self.wfile.write(self.headers["X-Instance-ID"].encode())
http.server.HTTPServer(("127.0.0.1", 8775), Handler).serve_forever()
"""
"""Stands in for Nova's metadata service, and returns the instance that Neutron's agent has identified."""


@pytest.fixture(scope="module")
def site(package: Path, disks: Path, wires: Wires) -> Iterator[ManualMachines]:
    site = ManualMachines(package, disks / "neutron", wires)
    try:
        yield site
    finally:
        site.remove()


def await_reply(wires: Wires, address: str) -> None:
    eventually_sync(lambda: wires.outside("ping", "-c1", "-W1", address).returncode == 0, within_s=30)


def nbctl(site: ManualMachines, *words: str, host: str = "h1") -> str:
    return site[host].do("ovenbird", "db", "exec", "ovn-nbctl", *words)


@pytest.fixture(scope="module")
def server(site: ManualMachines) -> None:
    """The cluster, and Neutron on a machine outside it."""
    foreign_routers.create_cluster(site)
    neutron = boot_server(site)
    site.follow(PAGE, "Steps", only_on="h1")
    site.copy("h1", "ctl", "/etc/ovn/clients/neutron", "/etc/ovn/neutron-ovn.conf")
    site.follow(PAGE, "Steps", only_on="ctl")
    foreign_routers.manage_routers(site)
    neutron.restart()


def test_manual_connects_a_server_outside_the_cluster(site: ManualMachines) -> None:
    agents = Neutron(site["ctl"]).call("GET", "agents")["agents"]
    assert {one["host"] for one in agents if one["alive"] and "Gateway" in one["agent_type"]} == {"h2", "h3"}


@pytest.fixture(scope="module")
def port(site: ManualMachines, wires: Wires, server: None) -> str:
    """The port of an instance on h3, which the upstream host reaches through a floating IP."""
    neutron = Neutron(site["ctl"])
    outer = neutron.create_networks()
    port = neutron.start_instance("web", "inner", site["h3"])["id"]
    neutron.create("floatingip", floating_network_id=outer, floating_ip_address=FLOATING, port_id=port)
    await_reply(wires, FLOATING)
    return port


@pytest.fixture(scope="module")
def third_chassis(site: ManualMachines, port: str) -> None:
    foreign_routers.make_h1_a_chassis(site)
    Neutron(site["ctl"]).start_instance("third", "inner", site["h1"])


def test_floating_ip_reaches_an_instance(site: ManualMachines, port: str) -> None:
    site["h3"].do("ip", "netns", "exec", "web", "ping", "-c1", "-w5", OUTSIDE)
    site.follow(PAGE, "Verification")
    assert json.loads(site["h1"].do("ovenbird", "describe", "port", port, "-o", "json"))["host"] == "h3"
    assert site["h1"].run("ovenbird", "trace", OUTSIDE, FLOATING, "--tcp", "22").status == 5, "only ICMP is allowed"


@pytest.mark.before("third_chassis")
def test_power_loss_with_only_two_gateways(site: ManualMachines, wires: Wires) -> None:
    foreign_routers.lose_power(site, wires, FLOATING)


@pytest.mark.usefixtures("third_chassis")
def test_uplink_cut(site: ManualMachines, wires: Wires) -> None:
    foreign_routers.cut_uplink(site, wires, FLOATING)


@pytest.mark.usefixtures("third_chassis")
def test_repair_by_neutron_does_not_undo_a_drain(site: ManualMachines, wires: Wires) -> None:
    with foreign_routers.drained(site, wires, FLOATING):
        site.follow(PAGE, "Backup and recovery")


@pytest.mark.usefixtures("third_chassis")
def test_reboot(site: ManualMachines, wires: Wires) -> None:
    foreign_routers.reboot(site, wires, FLOATING)


def test_ports_are_created_while_the_database_leader_loses_power(site: ManualMachines) -> None:
    neutron = Neutron(site["ctl"])
    network = neutron.id_of("network", "inner")

    def is_h2_the_leader() -> bool:
        if (leader := site.status()["databases"]["nb"]["leader"]) not in ("", None, "h2"):
            site["h1"].run("ovenbird", "db", "move-leader", leader, "--database", "nb")
        return leader == "h2"

    eventually_sync(is_h2_the_leader, within_s=60, every_s=1)
    ports = [neutron.create("port", network_id=network)["id"] for _ in range(3)]
    site["h2"].pull_the_plug()
    ports += [neutron.create("port", network_id=network)["id"] for _ in range(5)]
    assert set(ports) <= set(nbctl(site, "--bare", "--columns=name", "list", "Logical_Switch_Port").split())
    site["h2"].boot()
    site.await_verdict("healthy")


def test_metadata_agent_identifies_an_instance(site: ManualMachines) -> None:
    host = site["h3"]
    settings = re.search(r"```ini\n(.*?)```", (CHECKOUT / "docs" / PAGE).read_text(), re.DOTALL)[1]
    host.path("/etc/neutron/metadata.ini").write_text(METADATA_AGENT + settings)
    host.do("systemd-run", "--collect", "--unit=nova", "python3", "-c", NOVA)
    agent = ("neutron-ovn-metadata-agent", "--config-file=/etc/neutron/metadata.ini")
    host.do("systemd-run", "--collect", "--property=TimeoutStopSec=3", "--unit=metadata", *agent)
    neutron = Neutron(site["ctl"])
    query = f"ports?device_owner=network:distributed&network_id={neutron.id_of('network', 'inner')}"
    proxy = neutron.call("GET", query)["ports"][0]["fixed_ips"][0]["ip_address"]
    host.do("ip", "-n", "web", "route", "replace", "169.254.169.254", "via", proxy)  # as DHCP would
    request = ("ip", "netns", "exec", "web", "curl", "--silent", "--max-time", "5", "http://169.254.169.254/latest")
    eventually_sync(lambda: host.run(*request).stdout == "web", within_s=60, every_s=1)
    site.await_verdict("healthy")


@pytest.mark.usefixtures("third_chassis")
def test_vlan_provider_network_connects_hosts_through_their_uplinks(site: ManualMachines) -> None:
    neutron = Neutron(site["ctl"])
    provider = {"provider__network_type": "vlan", "provider__physical_network": "UPLINK"}
    network = neutron.create("network", name="tagged", provider__segmentation_id=100, **provider)["id"]
    neutron.create("subnet", network_id=network, ip_version=4, cidr="192.168.100.0/24", enable_dhcp=False)
    neutron.start_instance("left", "tagged", site["h1"])
    address = neutron.start_instance("right", "tagged", site["h3"])["fixed_ips"][0]["ip_address"]
    site["h1"].do("ip", "netns", "exec", "left", "ping", "-c1", "-w20", address)
    flows = site["h1"].do("ovs-appctl", "dpctl/dump-flows")
    assert "push_vlan(vid=100" in flows
    site.await_verdict("healthy")


@pytest.mark.destructive
@pytest.mark.usefixtures("third_chassis")
def test_distributed_floating_ip_survives_the_loss_of_both_gateway_uplinks(site: ManualMachines, wires: Wires) -> None:
    neutron = Neutron(site["ctl"])
    site["ctl"].do("sh", "-c", "echo 'enable_distributed_floating_ip = true' >> /etc/neutron/plugins/ml2/ml2_conf.ini")
    neutron.restart()
    port = neutron.start_instance("direct", "inner", site["h1"])["id"]
    outer = neutron.id_of("network", "outer")
    neutron.create("floatingip", floating_network_id=outer, floating_ip_address=DISTRIBUTED, port_id=port)
    await_reply(wires, DISTRIBUTED)
    site.await_verdict("healthy")
    with foreign_routers.pinging(wires, "uplinks of both gateways cut", DISTRIBUTED) as (pings,):
        for number in (2, 3):
            wires.set_uplink(number, "down")
        eventually_sync(lambda: site.status().get("verdict") not in (None, "healthy"), within_s=30, every_s=1)
    assert pings.lost <= foreign_routers.MAX_LOST
