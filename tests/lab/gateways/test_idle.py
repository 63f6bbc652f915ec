"""A cluster with default settings, in which nothing is broken, loses no packet and moves no router.

All traffic is started from the outside. A workload's own packets would correct what the switch has learned.
"""

import json
import time
from collections import defaultdict
from dataclasses import replace
from functools import cache

import pytest
from tests.lab.gateways.idle_support import LONG_S, SHORT_S
from tests.lab.labs import Topology, await_healthy
from tests.lab.steady import reasons
from tests.waiting import eventually_sync

from ovenbird.model.cluster import GatewaySettings
from ovenbird.process.waiting import attempts
from ovenbird_lab.drill.connections.site import READY_S, LabCluster
from ovenbird_lab.drill.guarantees import table, testbed
from ovenbird_lab.drill.load.load import Load, Place
from ovenbird_lab.drill.load.testbed import attach, stream, wait_attached
from ovenbird_lab.lab import machines
from ovenbird_lab.lab.topology import OUTSIDE
from ovenbird_lab.lab.wiring import in_network_of

TUTORIAL = "plain-three"
LABS = (TUTORIAL, "bond-dedicated", "vlan-two")
NEAR, FAR = Place(OUTSIDE, "near"), Place(OUTSIDE, "far")
REPLY_NS = 2_000_000_000
WATCH = """
table bridge idle {
    set seen { type ether_addr . ifname; flags dynamic; }
    chain learn {
        type filter hook prerouting priority 0
        iifname { "x-*", "y-*" } add @seen { ether saddr . iifname }
    }
}
"""
pytestmark = [pytest.mark.lab, pytest.mark.destructive, pytest.mark.timeout(LONG_S + 600)]


@cache
def lab_of(name):
    spec = testbed.Testbed(table.LAYOUTS[name]).lab_spec("unnamed")
    return pytest.mark.topology(Topology(replace(spec, gateways=GatewaySettings())))


def declare(cluster, bed):
    """Create a router of each mode. Their workloads run on the last host, which has all roles unless it is n1."""
    documents = list(bed.documents())
    for document in documents:
        document["spec"].get("gateways", {}).pop("failback_delay_s", None)
    cluster.apply(*documents)
    ports = [document["name"] for document in documents if document["kind"] == "Port"]
    for port in ports:
        attach(cluster.api, port, bed.compute)
    wait_attached(cluster.api, ports, READY_S)
    await_healthy(cluster.lab)


def add_clients(lab, bed):
    vlan = testbed.VLAN_ID if bed.layout.uplink == table.VLAN else 0
    machines.add_on_switch(lab, NEAR.workload, ["172.16.0.200/24", "2001:db8::c8/64"], vlan=vlan)
    machines.add_behind_upstream(lab, FAR.workload, "198.18.0.2/24", "198.18.0.1/24")


def streams(cluster, bed):
    """Yield a stream from each client to each kind of external address."""
    for client in (NEAR, FAR):
        for mode in table.MODES:
            tenant, name = testbed.TENANTS[mode], f"{client.workload}/{mode}"
            yield stream(f"{name}/router", client, client, tenant.address)
            yield stream(f"{name}/floating-ip", client, client, tenant.floating_ip)
            yield stream(f"{name}/load-balancer", client, Place(bed.compute, tenant.client), tenant.balancer, "udp")
        yield stream(f"{client.workload}/distributed", client, client, testbed.DISTRIBUTED_ADDRESS)
    for mode in table.MODES:
        yield stream(f"near/{mode}/ipv6", NEAR, NEAR, cluster.api.get(f"/v1/objects/Router/{mode}")["addresses6"][0])


def placement(cluster):
    return {port["name"]: (port["active"], port["since_ms"]) for port in cluster.api.get("/v1/gateways")["routers"]}


def switch_ports(lab):
    """Return the ports on which the external switches have seen each source MAC address."""
    listed = in_network_of(lab.fabric.require_init(), ["nft", "-j", "list", "set", "bridge", "idle", "seen"]).checked()
    ports = defaultdict(list)
    for element in json.loads(listed.stdout)["nftables"][1]["set"]["elem"]:
        mac, port = element["concat"]
        ports[mac].append(port)
    return ports


@pytest.mark.parametrize(
    ("name", "duration_s"),
    [
        pytest.param(TUTORIAL, SHORT_S, id="short", marks=[lab_of(TUTORIAL), pytest.mark.ci]),
        *(pytest.param(name, LONG_S, id=name, marks=lab_of(name)) for name in LABS),
    ],
)
def test_idle_cluster_answers_every_packet(lab, name, duration_s):
    cluster, bed = LabCluster(lab), testbed.Testbed(table.LAYOUTS[name])
    declare(cluster, bed)
    add_clients(lab, bed)
    with Load(lab, list(streams(cluster, bed)), interval_ms=500, duration_s=duration_s + 300) as load:
        assert load.wait_flowing(timeout_s=30) == ()
        eventually_sync(lambda: all(since_ms for _, since_ms in placement(cluster).values()), within_s=10)
        in_network_of(lab.fabric.require_init(), ["nft", "-f", "-"], stdin=WATCH).checked()
        before, began_ns = placement(cluster), time.time_ns()
        problems = {reason for _ in attempts(duration_s, 2) for reason in reasons(cluster.api)}
        ended_ns = time.time_ns() - REPLY_NS
        records, _ = load.stop()

    delivered = {record.name: record.delivered_ratio(began_ns, ended_ns) for record in records}
    seen = switch_ports(lab)
    assert len(seen) > len(before)
    assert {
        "lossy streams": {name: ratio for name, ratio in delivered.items() if ratio < 1},
        "on several ports": {mac: ports for mac, ports in seen.items() if len(ports) > 1},
        "moved": placement(cluster).items() - before.items(),
        "status": problems,
    } == {"lossy streams": {}, "on several ports": {}, "moved": set(), "status": set()}
