"""Guests without an Attachment, plugged in as libvirt and Incus do it: at startup and during migration."""

import json
import re
import subprocess
from collections.abc import Iterator

import pytest
from tests.lab.cluster.site import ADDRESS as OTHERS
from tests.lab.cluster.site import COMPUTES, RunningCluster, ping, ping_output
from tests.waiting import eventually_sync

from ovenbird.plan.chassis.guests import MAX_REPORTED

pytestmark = pytest.mark.lab

ADDRESS, MAC = "192.168.1.70", "52:54:00:00:00:70"
UUID = "09b11c53-8b5c-4eeb-8f00-d84eaa0aaa4f"
TTL = {"n1": 61, "n2": 62}
"""The TTL shows which host's guest replied."""
PLUG = f"""
ip netns add guest
ip link add $1 type veth peer name eth0 netns guest
ip -n guest link set eth0 address {MAC} up
ip -n guest address add {ADDRESS}/24 dev eth0
ip netns exec guest sysctl -q -w net.ipv4.ip_default_ttl=$0
ip netns exec guest ethtool -K eth0 tx off > /dev/null
ip link set $1 up
ovs-vsctl add-port br-int $1
"""
AS_LIBVIRT = f"""
ovs-vsctl set interface $1 'external-ids:attached-mac="{MAC}"' external-ids:iface-id={UUID} \\
    external-ids:port-profile=guest external-ids:iface-status=active
"""
INTERFACE = {"n1": "vnet0", "n2": "guest"}
"""libvirt sets the port's name in `external_ids`. Incus and LXC provide only the interface name."""
UNPLUG = "ovs-vsctl --if-exists del-port $0; ip link del $0; ip netns del guest"
ANNOUNCE = f"""
import socket
mac = bytes.fromhex("{MAC}".replace(":", ""))
wire = socket.socket(socket.AF_PACKET, socket.SOCK_RAW)
wire.bind(("eth0", 0))
wire.send(b"\\xff" * 6 + mac + b"\\x80\\x35\\0\\1\\x08\\0\\6\\4\\0\\3" + mac + bytes(4) + mac + bytes(4) + bytes(18))
"""
"""The RARP frame that QEMU sends after a migration."""


def declared(*hosts: str) -> str:
    there = f", hosts: [{', '.join(hosts)}]" if hosts else ""
    return f"""
{{kind: SecurityGroup, name: guest, spec: {{in: [{{protocol: icmp, from: [{OTHERS["vm3"]}/32]}}]}}}}
---
kind: Port
name: guest
spec: {{network: blue, address: {ADDRESS}, mac: '{MAC}', security_groups: [guest]{there}}}
"""


def answering(site: RunningCluster) -> str:
    """Return the host whose guest answers, "" if none does."""
    found = re.search(r"ttl=(\d+)", ping_output(site.workload("vm3"), ADDRESS)[1])
    return next((name for name, ttl in TTL.items() if found and int(found[1]) == ttl), "")


@pytest.fixture
def site_with_guest(site: RunningCluster) -> Iterator[RunningCluster]:
    site.apply(declared())
    yield site
    for name in COMPUTES:
        unplug(site, name)
    site.delete(("Port", "guest"), ("SecurityGroup", "guest"))


def plug(site: RunningCluster, host: str) -> None:
    script = PLUG + (AS_LIBVIRT if host == "n1" else "")
    argv = ["sh", "-e", "-c", script, str(TTL[host]), INTERFACE[host]]
    site.lab.node(host).run(argv, timeout_s=20).checked(subject=host)


def unplug(site: RunningCluster, host: str) -> None:
    site.lab.node(host).run(["sh", "-c", UNPLUG, INTERFACE[host]], timeout_s=20)


@pytest.mark.ci
def test_guest_gets_its_port_and_rules_on_any_host_and_keeps_them_when_it_migrates(
    site_with_guest: RunningCluster,
) -> None:
    site = site_with_guest
    plug(site, "n1")
    eventually_sync(lambda: answering(site) == "n1", within_s=20)
    assert not ping(site.workload("vm1"), ADDRESS), "its rules allow only vm3"

    done = site.cli("apply", "-f", "-", "--wait", given=declared("n1", "n2"))
    assert done.status == 0, done
    plug(site, "n2")
    eventually_sync(lambda: any(row["additional_chassis"] for row in binding(site)), within_s=20)
    assert {answering(site) for _ in range(5)} == {"n1"}, "the destination is active before the migration has finished"

    argv = ["ip", "netns", "exec", "guest", "python3", "-c", ANNOUNCE]
    site.lab.node("n2").run(argv, timeout_s=10).checked(subject="n2")
    unplug(site, "n1")
    eventually_sync(lambda: answering(site) == "n2", within_s=20)
    site.apply(declared("n2"))
    eventually_sync(lambda: not any(row["additional_chassis"] for row in binding(site)), within_s=20)
    assert answering(site) == "n2"
    assert not ping(site.workload("vm1"), ADDRESS), "its rules did not follow it"
    assert site.cli("describe", "port", "guest", "-o", "json").json["host"] == "n2"
    assert ["guest", "n2", "guest", "attached"] in [
        line.split()[:4] for line in site.cli("port", "list").out.splitlines()
    ]


def test_guest_restarts_on_another_host_although_its_old_port_was_left_behind(site_with_guest: RunningCluster) -> None:
    site = site_with_guest
    old = site.lab.node("n2")
    plug(site, "n2")
    eventually_sync(lambda: answering(site) == "n2", within_s=20)
    old.run(["sh", "-c", "ip link del guest; ip netns del guest"], timeout_s=20).checked(subject="n2")
    plug(site, "n1")
    eventually_sync(lambda: site.vswitch("n2", "Interface", "name", where=["name=guest", "ofport=-1"]), within_s=15)
    eventually_sync(lambda: all(answering(site) == "n1" for _ in range(10)), within_s=20)
    eventually_sync(lambda: site.status()["verdict"] == "healthy", within_s=30, every_s=0.5)


def test_status_reports_duplicate_claims_unknown_ports_and_wrong_mac_addresses(
    site_with_guest: RunningCluster,
) -> None:
    site = site_with_guest
    for host in COMPUTES:
        plug(site, host)
    site.lab.node("n1").run(["ovs-vsctl", "add-port", "br-int", "typo", "--", "set", "Interface", "typo",
                             "type=internal", "external_ids:iface-id=wbe1"], timeout_s=10).checked()  # fmt: skip
    by_name = "ip link add wbe2 type veth peer name wbe2-peer; ovs-vsctl add-port br-int wbe2"
    site.lab.node("n1").run(["sh", "-e", "-c", by_name], timeout_s=10).checked()
    misspelt = (f"on n1 has no network: it is plugged in as {name}, but no Port has" for name in ("wbe1", "wbe2"))
    expected = ("guests on n1 and n2 claim Port/guest", *misspelt)
    try:
        eventually_sync(lambda: all(each in site.cli("status").out for each in expected), within_s=30, every_s=1)
        unplug(site, "n2")
        other_mac = declared().replace(MAC, "52:54:00:00:00:71")
        assert site.cli("apply", "-f", "-", "--force", given=other_mac).status == 0
        wrong = f"Port/guest on n1: the guest uses the MAC address {MAC} instead of the port's"
        eventually_sync(lambda: wrong in site.cli("status").out, within_s=30, every_s=1)
    finally:
        site.lab.node("n1").run(
            ["sh", "-c", "ovs-vsctl del-port typo -- del-port wbe2; ip link del wbe2"], timeout_s=10
        )


def test_status_warns_while_a_container_offloads_checksums_to_the_userspace_datapath(
    site_with_guest: RunningCluster,
) -> None:
    site, host = site_with_guest, site_with_guest.lab.node("n2")
    plug(site, "n2")
    inside = ["ip", "netns", "exec", "guest"]
    is_userspace = "netdev" in host.run(["ovs-vsctl", "get", "Bridge", "br-int", "datapath_type"]).stdout

    def is_warned() -> bool:
        return any("port guest" in each and "checksum offload" in each for each in site.status()["warnings"])

    with host.popen([*inside, "cat"], stdin=subprocess.PIPE):  # a container has a process
        host.run([*inside, "ethtool", "-K", "eth0", "tx", "on"]).checked()
        eventually_sync(lambda: is_warned() == is_userspace, within_s=20, every_s=1)
        host.run([*inside, "ethtool", "-K", "eth0", "tx", "off"]).checked()
        eventually_sync(lambda: not is_warned(), within_s=15, every_s=1)


def test_metadata_ports_do_not_hide_a_guest_without_a_port(site: RunningCluster) -> None:
    """Neutron plugs in a localport for each network, which is never bound. A host reports only a few unbound ports."""
    names, host = [f"meta{number}" for number in range(MAX_REPORTED)], site.lab.node("n1")
    nbctl = ["ovn-nbctl", "--no-leader-only", "--timeout=10"]
    declare = "".join(f" -- lsp-add neutron {name} -- lsp-set-type {name} localport" for name in names)
    plug_in = "-- add-port br-int {0} -- set Interface {0} type=internal external_ids:iface-id={0} "
    site.central().run([*nbctl, "ls-add", "neutron", *declare.split()], timeout_s=20).checked()
    try:
        host.run(["ovs-vsctl", *"".join(map(plug_in.format, (*names, "wbe1"))).split()], timeout_s=30).checked()
        expected = "on n1 has no network: it is plugged in as wbe1, but no Port has"
        eventually_sync(lambda: expected in site.cli("status").out, within_s=30, every_s=1)
        assert "meta" not in site.cli("status").out
    finally:
        unplug_all = "".join(f"-- --if-exists del-port {name} " for name in (*names, "wbe1"))
        host.run(["ovs-vsctl", *unplug_all.split()], timeout_s=30)
        site.central().run([*nbctl, "ls-del", "neutron"], timeout_s=20)


def test_plan_names_the_guest_that_would_keep_its_mtu(site_with_guest: RunningCluster) -> None:
    site = site_with_guest
    blue = site.api.get("/v1/objects/Network/blue")["spec"]
    lower = json.dumps({"kind": "Network", "name": "blue", "spec": blue | {"mtu": 1300}})

    def planned() -> str:
        done = site.cli("plan", "-f", "-", given=lower)
        assert done.status == 0, done
        return " ".join((done.out + done.err).split())

    assert "running guests" not in planned(), "the agent reconfigures vm1 and vm3"
    plug(site, "n1")
    eventually_sync(lambda: "the running guests of guest keep the MTU 1442 (now 1300)" in planned(), within_s=10)


def binding(site: RunningCluster) -> list[dict[str, object]]:
    return site.sb("Port_Binding", "chassis", "additional_chassis", where=["logical_port=guest"])


def test_unknown_hosts_are_refused(site: RunningCluster) -> None:
    done = site.cli("apply", "-f", "-", given=declared("n1", "n9"))
    assert done.status == 2
    assert "n9 is not a host that runs workloads" in done.err
