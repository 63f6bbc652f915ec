"""Broadcasts work up to the sizes at which `check` warns, and `status` reports their loss beyond those."""

import json
import socket

import pytest
from tests.lab.cluster.site import OUTSIDE, RunningCluster, ping
from tests.lab.differential.wire import entered
from tests.lab.guest_events import network_namespace, shell
from tests.lab.labs import Topology
from tests.waiting import eventually_sync

from ovenbird.host.gateways.forwarding import isolation
from ovenbird.host.wire import reflection, vlan_beacon
from ovenbird.plan.diagnosis.datapath_limits import MAX_ROUTERS, MAX_WORKLOADS
from ovenbird_lab.lab.lab import Lab

pytestmark = [pytest.mark.lab, pytest.mark.destructive]

ROUTER_ADVERTISEMENT = bytes.fromhex(
    "333300000001 020000000001 86dd 6000000000103aff"
    "fe800000000000000000000000000001 ff020000000000000000000000000001 86003c2f400000000000000000000000"
)
TOO_MANY = 440
ETHERTYPE = 0x88B6
SPLIT = "controller(userdata=00.00.00.1b"
"""With this action, ovn-controller 25.03 delivers a flood in several parts, each of which stays below the limit."""


def declare(site: RunningCluster, objects: list[tuple[str, str, dict]]) -> None:
    text = "\n---\n".join(json.dumps({"kind": kind, "name": name, "spec": spec}) for kind, name, spec in objects)
    done = site.cli("apply", "-f", "-", "--wait", "--timeout", "200", given=text, timeout_s=240)
    assert done.status == 0, done


def floods(site: RunningCluster) -> dict[str, str]:
    return {
        each["subject"]: each["message"] for each in site.api.get("/v1/check")["findings"] if "flood" in each["rule"]
    }


def start_guests(site: RunningCluster, numbers: range) -> None:
    declare(site, [("Port", f"p{n}", {"network": "big", "port_security": n > 0}) for n in numbers])
    host = site.lab.node("h1")
    links = "".join(f"link add p{n} up type veth peer name g{n}\nlink set g{n} up\n" for n in numbers)
    host.run(["ip", "-batch", "-"], stdin=links, timeout_s=120).checked()
    ports = (f"-- add-port br-int p{n} -- set Interface p{n} external_ids:iface-id=p{n}" for n in numbers)
    shell(host, f"ovs-vsctl {' '.join(ports)}")
    eventually_sync(
        lambda: len(site.sb("Port_Binding", "up", where=["up=true", 'type=""'])) == numbers.stop, within_s=60, every_s=1
    )


def broadcast_arrives(site: RunningCluster, at: str) -> bool:
    with (
        entered(network_namespace(site.lab.node("h1"))),
        socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as sender,
        socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as receiver,
    ):
        sender.bind(("g0", 0))
        receiver.bind((at, ETHERTYPE))
        receiver.settimeout(2)
        sender.send((b"\xff" * 6 + b"\2\0\0\0\0\1" + ETHERTYPE.to_bytes(2)).ljust(60, b"\0"))
        try:
            return bool(receiver.recv(100))
        except TimeoutError:
            return False


@pytest.mark.topology(Topology.of("nodes: [{name: h1, roles: [central, compute]}]"))
def test_guests_of_one_network_on_one_host(lab: Lab) -> None:
    site = RunningCluster(lab)
    shell(lab.node("h1"), "sysctl -qw net.ipv6.conf.default.disable_ipv6=1")
    declare(site, [("Network", "big", {"cidr": "10.80.0.0/22"})])
    start_guests(site, range(MAX_WORKLOADS))
    eventually_sync(lambda: broadcast_arrives(site, f"g{MAX_WORKLOADS - 1}"), within_s=10)
    assert floods(site) == {}

    start_guests(site, range(MAX_WORKLOADS, TOO_MANY))
    eventually_sync(lambda: floods(site).get("Network/big", "").startswith(f"h1 runs {TOO_MANY} of"), within_s=10)
    if SPLIT in lab.node("h1").run(["ovs-ofctl", "-O", "OpenFlow15", "dump-flows", "br-int"]).stdout:
        eventually_sync(lambda: all(broadcast_arrives(site, f"g{n}") for n in (1, TOO_MANY - 1)), within_s=10)
        return
    eventually_sync(lambda: not broadcast_arrives(site, "g1"), within_s=10)

    def is_reported() -> bool:
        assert not broadcast_arrives(site, "g1")
        return any("over 4096 resubmit actions" in each["message"] for each in site.status()["reasons"])

    eventually_sync(is_reported, within_s=20)
    assert site.status()["verdict"] == "degraded"


@pytest.mark.topology(Topology.of("nodes: [{name: h1, roles: [central, gateway]}]"))
def test_routers_on_one_external_network(lab: Lab) -> None:
    site, count = RunningCluster(lab), MAX_ROUTERS
    public = {"physnet": "ext", "cidr": "172.16.0.0/24", "gateway": OUTSIDE}
    routers = [
        ("Router", f"r{n}", {"external": {"network": "public", "address": f"172.16.0.{n}"}})
        for n in range(1, count + 2)
    ]
    declare(site, [("ExternalNetwork", "public", public), *routers[:-1]])
    assert floods(site) == {}
    ends = ("172.16.0.1", f"172.16.0.{count}")
    for address in ends:
        eventually_sync(lambda address=address: ping(site.outside, address), within_s=30)

    # The upstream router fails over, and announces its new MAC address with a broadcast.
    mac = "02:00:00:00:fe:02"
    shell(site.outside, f"ip link set eth0 address {mac}")

    def have_learned() -> bool:
        shell(site.outside, f"arping -q -c1 -w0 -U -I eth0 {OUTSIDE} || :")
        return all(ping(site.outside, address) for address in ends)

    # Other hosts send beacons, and the upstream router an advertisement. Both take more steps than an ARP request.
    with entered(network_namespace(site.outside)), socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as sender:
        sender.bind(("eth0", 0))
        for group in (vlan_beacon.GROUP, isolation.GROUP, reflection.GROUP):
            sender.send(vlan_beacon.beacon_frame(group, b"\2\0\0\0\0\1", 0, b""))
        sender.send(ROUTER_ADVERTISEMENT)

    eventually_sync(have_learned, within_s=10)
    assert "resubmit" not in lab.node("h1").logs()["ovs-vswitchd"].read_text()
    declare(site, routers[-1:])
    assert list(floods(site)) == ["ExternalNetwork/public"]
