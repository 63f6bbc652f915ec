"""A rented server: one NIC, a /32 address, and a gateway that is `onlink`."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.hosts.host_network_firewall_support import (
    Boot,
    boot,  # noqa: F401
    connects,
    follow_advice,
)
from tests.hosts.images import root_with_all
from tests.hosts.machine import Machine, reboot
from tests.hosts.wires import OUTSIDE, UNDERLAY, Wires
from tests.waiting import eventually_sync

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1200)]

NETWORK = f"""
[Match]
Name=eth0
[Network]
Address=ADDRESS/32
[Route]
Gateway={UNDERLAY}.254
GatewayOnLink=yes
InitialCongestionWindow=20
[Route]
Gateway={UNDERLAY}.254
GatewayOnLink=yes
Table=100
[RoutingPolicyRule]
IncomingInterface=eth0
Table=100
Priority=100
"""
INIT = ("ovenbird", "init", "--uplink", "ext=eth0")
DROP_ON_BRIDGE = 'table inet deaf { chain input { type filter hook input priority -300; iifname "br-ext" drop; }; }'


@pytest.fixture
def server(package: Path, disks: Path, wires: Wires) -> Iterator[Machine]:
    machine = Machine("h1", 51, root_with_all("bookworm"), disks / "rented", wires, installed=package)
    try:
        machine.write("/etc/systemd/network/eth0.network", NETWORK.replace("ADDRESS", machine.address))
        wires.add_underlay_address(f"{UNDERLAY}.254")
        machine.boot()
        yield machine
    finally:
        machine.remove()


def routing(machine: Machine) -> list[str]:
    return sorted(machine.do("sh", "-c", "ip -4 route show table all; ip -4 rule").splitlines())


def await_routing(machine: Machine, plain: list[str], link: str, *, within_s: float = 30) -> None:
    """Wait until the link has the routes that eth0 had, and the host reaches an address behind its gateway."""
    wanted = sorted(line.replace("eth0", link) for line in plain)
    eventually_sync(lambda: routing(machine) == wanted, within_s=within_s, every_s=0.5)
    eventually_sync(lambda: machine.run("ping", "-c", "1", "-W", "1", OUTSIDE).ok, within_s=10)


def reasons(machine: Machine) -> set[str]:
    status = machine.ask("status")
    return {each["rule"] for each in status.get("reasons", ())}


def test_a_rented_server_keeps_its_routes_until_the_package_is_removed(server: Machine) -> None:
    plain = routing(server)
    server.do("nft", 'table inet guard { chain input { iifname "eth0" tcp dport 22 accept; }; }')
    refused = server.run(*INIT)
    assert (refused.status, "br-ext" in refused.stderr) == (2, True), refused.stderr
    assert not server.read("/var/lib/ovenbird/cluster.yaml")
    server.do("nft", 'add rule inet guard input iifname "br-ext" tcp dport 22 accept')

    server.do(*INIT, timeout_s=120)
    await_routing(server, plain, "br-ext", within_s=1)
    server.do("networkctl", "reconfigure", "eth0")
    server.do("/usr/lib/systemd/systemd-networkd-wait-online", "--interface=eth0:carrier")
    await_routing(server, plain, "br-ext")
    reboot([server])
    await_routing(server, plain, "br-ext", within_s=60)

    server.do("dpkg", "--remove", "ovenbird", timeout_s=600)
    await_routing(server, plain, "br-ext", within_s=1)
    reboot([server])
    await_routing(server, plain, "eth0")
    assert "br-ext" in server.do("ovs-vsctl", "list-br")
    assert not server.run("ovs-vsctl", "port-to-br", "eth0").ok, "the kernel's datapath would take its packets"


def test_watchdog_rolls_back_a_move_that_cuts_the_host_off_while_the_agent_is_dead(server: Machine) -> None:
    plain = routing(server)
    server.do("nft", DROP_ON_BRIDGE)
    killer = (
        "for _ in $(seq 600); do ip -4 address show br-ext | grep -q inet && break; sleep 0.1; done;"
        " systemctl mask --runtime ovenbird; systemctl kill --signal=KILL ovenbird"
    )
    server.do("systemd-run", "sh", "-c", killer.replace("$", "$$"))
    failed = server.run(*INIT, "-o", "json", timeout_s=120)
    assert "move_given_up" in failed.stdout + failed.stderr
    assert not server.run("systemctl", "is-active", "ovenbird").ok
    await_routing(server, plain, "eth0", within_s=10)

    server.do("sh", "-c", "systemctl unmask --runtime ovenbird && systemctl restart ovenbird")
    eventually_sync(lambda: "host.move_given_up" in reasons(server), within_s=60, every_s=1)
    await_routing(server, plain, "br-phy")

    server.do("nft", "delete table inet deaf")
    server.do(*INIT, timeout_s=120)
    await_routing(server, plain, "br-ext")


def test_uplink_added_later_is_rejected_if_the_firewall_would_lock_the_host_out(
    boot: Boot,  # noqa: F811
    wires: Wires,
) -> None:
    (host,) = boot("ufw")
    follow_advice(host, "ovenbird", "init", "--uplink", "ext=eth1")
    host.do("sh", "-c", "ovenbird get host h1 -o yaml | sed s/eth1/eth0/ | ovenbird apply -f -")
    eventually_sync(lambda: "host.move_given_up" in reasons(host), within_s=60, every_s=1)
    assert "ufw" in json.loads(host.read("/var/lib/ovenbird/uplink-given-up.json"))["reason"]
    eventually_sync(lambda: host.address in host.do("ip", "address", "show", "br-phy"), within_s=30)
    eventually_sync(lambda: connects(wires, host), within_s=10)
