"""libvirt virtual machines on the hosts of a cluster, configured as in docs/how-to/workloads.md."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.hosts.guests_support import ADDRESS, PACKAGES, PORT, SETTINGS, SYSTEM, documented_domain
from tests.hosts.machine import Machine
from tests.hosts.trio import Trio
from tests.hosts.wires import Wires
from tests.waiting import eventually_sync

pytestmark = [pytest.mark.lab, pytest.mark.timeout(3600)]

FEATURES = """
kind: Network
name: blue
spec: {cidr: 192.168.1.0/24, router: r1, cidr6: '2001:db8:1::/64', dns: [172.16.0.254], domain: blue.example}
---
{kind: SecurityGroup, name: web, spec: {in: [{protocol: any}]}}
---
{kind: Port, name: db, spec: {network: blue, address: 192.168.1.50, holders: [web1]}}
---
kind: LoadBalancer
name: web
spec: {network: public, address: 172.16.0.150, ports: [{port: 80, targets: [{port: web1, target_port: 8080}]}]}
"""


@pytest.fixture(scope="module")
def trio(package: Path, disks: Path, wires: Wires) -> Iterator[Trio]:
    """A cluster of three hosts with libvirt."""
    made = Trio("trixie", package, disks, wires, further=PACKAGES)
    try:
        for machine in made.all:
            machine.write("/etc/libvirt/qemu.conf", SETTINGS)
            machine.write("/etc/libvirt/libvirtd.conf", 'auth_tcp = "none"\n')
            machine.write("/etc/hosts", "".join(f"{each.address} {each.name}\n" for each in made.all))
        made.boot()
        made.create_cluster()
        made.declare()
        yield made
    finally:
        made.remove()


def prepare(machine: Machine) -> None:
    machine.do("sh", "-c", SYSTEM, timeout_s=120)
    machine.do("systemctl", "stop", "libvirtd")
    machine.do("systemctl", "start", "libvirtd-tcp.socket", "libvirtd")


def port_works(trio: Trio) -> bool:
    """Return whether the guest responds only to clients that its security group allows."""
    return trio.ping("vm3", ADDRESS) and not trio.ping("vm1", ADDRESS)


def declare(trio: Trio, *hosts: str) -> None:
    text = PORT.replace("HOSTS", f", hosts: [{', '.join(hosts)}]" if hosts else "")
    trio.all[0].do("sh", "-c", f'echo "{text}" | ovenbird apply --wait -f -', timeout_s=120)


def downloaded_bytes(trio: Trio) -> int:
    shown = trio.machines["h3"].do("ip", "netns", "exec", "vm3", "ss", "-Htni", "state", "established", "sport = 8000")
    return sum(map(int, re.findall(r"bytes_acked:(\d+)", shown)))


def test_guest_keeps_its_port_security_group_and_download_across_a_live_migration(trio: Trio) -> None:
    h1, h2 = trio.machines["h1"], trio.machines["h2"]
    for machine in (h1, h2):
        prepare(machine)
    declare(trio)
    server = "while sleep 0.1; do echo data; done | ip netns exec vm3 busybox nc -l -p 8000"
    trio.machines["h3"].do("systemd-run", "--unit=download", "sh", "-c", server)
    h1.path("/srv/web1.xml").write_text(documented_domain())
    h1.do("virsh", "define", "/srv/web1.xml")
    h1.do("virsh", "start", "web1")
    eventually_sync(lambda: port_works(trio), within_s=300, every_s=1)
    eventually_sync(lambda: downloaded_bytes(trio), within_s=20, every_s=1)

    declare(trio, "h1", "h2")
    with trio.no_packet_loss("vm3", ADDRESS, but=20):
        move = ("virsh", "migrate", "--live", "--persistent", "--undefinesource", "--unsafe", "web1")
        h1.do(*move, "qemu+tcp://h2/system", "tcp://h2", timeout_s=300)
    before = downloaded_bytes(trio)
    eventually_sync(lambda: downloaded_bytes(trio) > before + 100, within_s=20, every_s=1)
    declare(trio)
    assert "running" in h2.do("virsh", "domstate", "web1")
    assert port_works(trio)
    verify_as_the_manual_says(trio)


def in_guest(trio: Trio, command: str) -> str:
    script = f"(echo '{command} 2>&1; exit'; sleep 5) | ip netns exec vm3 busybox nc {ADDRESS} 23"
    return trio.machines["h3"].do("sh", "-c", script, timeout_s=60)


def verify_as_the_manual_says(trio: Trio) -> None:
    """Run the Verification of the pages about workloads, networks, DNS, IPv6, virtual IPs and load balancers."""
    h1, h3 = trio.machines["h1"], trio.machines["h3"]
    h1.do("sh", "-c", f'echo "{FEATURES}" | ovenbird apply --wait -f -', timeout_s=120)
    assert re.search(r"web1 +h2 +guest +attached", h1.do("ovenbird", "port", "list"))
    assert "inside the guest" in h1.run("ovenbird", "port", "exec", "web1", "--", "true").stderr

    assert "192.168.1.11" in in_guest(trio, "nslookup -type=a vm1.blue.example 172.16.0.254")
    eventually_sync(lambda: "2001:db8:1:" in in_guest(trio, "ip -6 address show dev eth0"), within_s=70)
    eventually_sync(lambda: h1.run("ovenbird", "check", "connectivity", "web1", timeout_s=60).ok, within_s=70)
    assert "web1" in h1.do("ovenbird", "check", "connectivity", timeout_s=60)

    in_guest(trio, "ip address add 192.168.1.50/32 dev eth0; arping -c1 -U -I eth0 -s 192.168.1.50 192.168.1.50")
    eventually_sync(lambda: trio.ping("vm3", "192.168.1.50"), within_s=10)
    assert "web1" in h1.do("ovenbird", "describe", "lb", "web")
    assert "udhcpc" in h3.do("ip", "netns", "exec", "vm3", "busybox", "wget", "-qO-", "http://172.16.0.150/init")
