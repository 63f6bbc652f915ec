"""Incus and LXC containers, configured as in docs/how-to/workloads.md, get their port, address and security group."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.cache import CHECKOUT
from tests.hosts.containers_support import PACKAGES
from tests.hosts.images import root_with_all
from tests.hosts.machine import Machine
from tests.hosts.wires import OUTSIDE, Wires
from tests.waiting import eventually_sync

pytestmark = [pytest.mark.lab, pytest.mark.timeout(3600)]

ADDRESS = "192.168.1.30"
DECLARED = f"""
kind: SecurityGroup
name: web
spec: {{in: [{{protocol: icmp, from: [192.168.1.40/32]}}]}}
---
{{kind: ExternalNetwork, name: public, spec: {{physnet: ext, cidr: 172.16.0.0/24, gateway: {OUTSIDE}}}}}
---
{{kind: Router, name: r1, spec: {{external: {{network: public}}}}}}
---
{{kind: Network, name: blue, spec: {{cidr: 192.168.1.0/24, router: r1}}}}
---
kind: Port
name: web1
spec: {{network: blue, address: {ADDRESS}, mac: "52:54:00:00:00:30", security_groups: [web]}}
---
{{kind: Port, name: client, spec: {{network: blue, address: 192.168.1.40}}}}
---
{{kind: Port, name: stranger, spec: {{network: blue, address: 192.168.1.41}}}}
"""
IMAGE = """
set -e
mkdir -p /srv/image/rootfs
cd /srv/image/rootfs
mkdir bin sbin dev proc sys run etc tmp
cp /bin/busybox bin/
cat > sbin/init << 'END'
#!/bin/busybox sh
/bin/busybox --install -s /bin
ip link set eth0 up
udhcpc -i eth0 -s /lease -t 100 -T 1
exec sleep 1000000
END
cat > lease << 'END'
#!/bin/busybox sh
[ "$1" = bound ] && ip address add $ip/$mask dev eth0
END
chmod +x sbin/init lease
echo '{architecture: x86_64, creation_date: 1}' > ../metadata.yaml
tar -C .. -czf /srv/image.tar.gz metadata.yaml rootfs
cat > /srv/lxc << 'END'
lxc.uts.name = web1
lxc.rootfs.path = dir:/srv/image/rootfs
lxc.apparmor.profile = unconfined
END
incus admin init --preseed << 'END'
storage_pools: [{name: default, driver: dir}]
profiles: [{name: default, devices: {root: {path: /, pool: default, type: disk}}}]
END
incus image import /srv/image.tar.gz --alias small
"""
"""Creates a minimal system that only runs a DHCP client, as an Incus image and as an LXC configuration."""
DOCUMENT = (CHECKOUT / "docs/how-to/workloads.md").read_text()


@pytest.fixture(scope="module")
def host(package: Path, disks: Path, wires: Wires) -> Iterator[Machine]:
    """A single-host cluster with Incus, LXC, the image and the ports. Its uplink NIC is in a Linux bridge."""
    made = Machine("h1", 1, root_with_all("trixie", *PACKAGES), disks / "incus", wires, installed=package)
    try:
        made.boot()
        made.do("sh", "-c", "ip link add vmbr0 type bridge; ip link set eth1 master vmbr0 up; ip link set vmbr0 up")
        refused = made.run("ovenbird", "init", "--uplink", "ext=eth1", timeout_s=120)
        assert "eth1 is part of the bridge vmbr0" in refused.stderr, refused
        for command in re.findall(
            r"^ {8}(?:pre-)?up (.*)", (CHECKOUT / "docs/how-to/host-network.md").read_text(), re.MULTILINE
        ):
            made.do(*command.split())
        assert "10.0.3.1" in made.do("ip", "-brief", "address", "show", "lxcbr0")  # `init` must not choose it
        made.do("ovenbird", "init", "--uplink", "ext=ovn0", timeout_s=120)
        made.path("/root/declared.yaml").write_text(DECLARED)
        made.do("ovenbird", "apply", "--wait", "-f", "/root/declared.yaml", timeout_s=120)
        made.do("ovenbird", "port", "attach", "client", "stranger", "--node", "h1", "--wait", timeout_s=120)
        made.do("sh", "-c", IMAGE, timeout_s=120)
        ping = ("ip", "netns", "exec", "client", "ping", "-q", "-c", "1", "-W", "2", OUTSIDE)
        eventually_sync(lambda: made.run(*ping).ok, within_s=60, every_s=0.5)
        yield made
    finally:
        made.remove()


def answers(host: Machine, workload: str) -> bool:
    """Return whether a workload can ping the container."""
    return host.run("ip", "netns", "exec", workload, "ping", "-q", "-c", "1", "-W", "2", ADDRESS).ok


def documented_config(section: str) -> str:
    """Return the first code block in a section of the manual."""
    return re.findall(rf"## {section}\n.*?```\w*\n(.*?)```", DOCUMENT, re.DOTALL)[0]


def assert_port_works(host: Machine, *enter: str) -> None:
    """Check that the container has its address, and responds only to clients that its security group allows."""
    eventually_sync(lambda: answers(host, "client"), within_s=60, every_s=0.5)
    assert not answers(host, "stranger")
    assert f"inet {ADDRESS}/24" in host.do(*enter, "--", "ip", "address", "show", "eth0")


def test_incus_container_has_its_port_and_security_group_across_a_restart(host: Machine) -> None:
    host.path("/root/web1.yaml").write_text(documented_config("Incus"))
    host.do("sh", "-c", "incus profile create web1 < /root/web1.yaml")
    host.do("incus", "launch", "small", "web1", "--profile", "default", "--profile", "web1", timeout_s=120)
    assert_port_works(host, "incus", "exec", "web1")
    host.do("incus", "restart", "--force", "web1", timeout_s=120)
    assert_port_works(host, "incus", "exec", "web1")
    host.do("incus", "delete", "--force", "web1", timeout_s=120)


def test_lxc_container_has_its_port_and_security_group_across_a_restart(host: Machine) -> None:
    host.do("mkdir", "-p", "/var/lib/lxc/web1")
    host.path("/var/lib/lxc/web1/config").write_text(host.do("cat", "/srv/lxc") + documented_config("LXC"))
    for _ in range(2):
        host.do("lxc-start", "web1")
        assert_port_works(host, "lxc-attach", "web1")
        host.do("lxc-stop", "--kill", "web1")
        eventually_sync(lambda: not answers(host, "client"), within_s=20)
