"""Traffic through a router's gateway: gateway selection on compute hosts, ARP replies, and NAT."""

import json
import os
import re
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from tests.lab.cluster.gateway_watch import GatewayWatch
from tests.lab.cluster.site import COMPUTES, GATEWAYS, OUTSIDE, R1, SPACING_MS, RunningCluster, ping, ping_output
from tests.releases import OVN
from tests.waiting import eventually, eventually_sync

from ovenbird.model.versions import is_older
from ovenbird_lab.drill.load.load import Load, Stream
from ovenbird_lab.drill.record.outage import largest
from ovenbird_lab.lab.node import Node, Workload

pytestmark = pytest.mark.lab

PORT = "cr-r1_public"
SERVER = """
import socket, sys
server = socket.create_server(("", 8080))
print("up", flush=True)
while True:
    connection, client = server.accept()
    connection.sendall(f"{sys.argv[1]} sees {client[0]}".encode())
    connection.close()
"""
CLIENT = "import socket,sys; print(socket.create_connection((sys.argv[1], int(sys.argv[2])), 2).recv(99).decode())"


@contextmanager
def serving(place: Node | Workload, name: str) -> Iterator[None]:
    """Run a server that replies with its name and the client address that it sees."""
    started = place.popen(["python3", "-c", SERVER, name], stdout=subprocess.PIPE, text=True, start_new_session=True)
    try:
        assert started.stdout.readline() == "up\n"
        yield
    finally:
        os.killpg(started.pid, signal.SIGKILL)
        started.wait(timeout=10)
        started.stdout.close()


def members(site: RunningCluster, router: str) -> list[str]:
    return [one["chassis"] for one in site.router(router)["gateways"]]


@pytest.mark.ci
def test_compute_hosts_select_the_gateway_with_an_active_backup_bundle_in_priority_order(site: RunningCluster) -> None:
    for compute in COMPUTES:
        tunnels = {
            str(row["ofport"]): row["options"]["remote_ip"]
            for row in site.vswitch(compute, "Interface", "ofport", "options", where=["type=geneve"])
        }
        addresses = {host.address: host.name for host in site.lab.spec.cluster().hosts}
        flows = site.lab.node(compute).run(["ovs-ofctl", "dump-flows", "br-int"], timeout_s=10).checked().stdout
        bundles = {
            tuple(addresses[tunnels[port]] for port in found.split(","))
            for found in re.findall(r"bundle\(eth_src,0,active_backup,ofport,members:([0-9,]+)\)", flows)
        }
        own = ("r1", "tenant") if compute == "n1" else ("r1",)
        routers = ("r1", "r2", "r3", "tenant") if is_older(OVN, "25.03.1") else own  # newer hosts omit the others
        assert bundles == {tuple(members(site, router)) for router in routers}


@pytest.mark.ci
def test_only_the_active_gateway_answers_arp_for_its_router(site: RunningCluster) -> None:
    active, standby = site.active("r1"), site.standby("r1")
    mac = site.api.get("/v1/objects/Router/r1")["assigned"]["mac"]
    with site.capture("outside", "eth0", "arp") as seen, site.capture(standby, "eth1", "arp") as at_standby:
        for _ in range(3):
            site.outside.run(["ip", "neighbour", "flush", "all"])
            ping(site.outside, R1)
        request = rf"Request who-has {R1} \(?.*tell {OUTSIDE}|Request who-has {R1} tell {OUTSIDE}"
        eventually_sync(lambda: len(seen.matching(rf"Reply {R1} is-at {mac}")) >= 3, within_s=5)
        eventually_sync(lambda: at_standby.matching(request), within_s=5)
    assert len(seen.matching(rf"Reply {R1} is-at")) == len(seen.matching(request)), "one reply per request"
    # On the standby's uplink, requests arrive but no reply leaves.
    assert not at_standby.matching(rf"^[0-9.]+ {mac} > ", rf"Reply {R1} is-at")
    assert site.fdb(mac) == f"x-{active}"


def test_previous_gateway_stops_answering_arp_after_a_move(breakable: RunningCluster) -> None:
    site = breakable
    active, standby = site.active("r1"), site.standby("r1")
    mac = site.api.get("/v1/objects/Router/r1")["assigned"]["mac"]
    assert site.cli("gateway", "move", "r1", "--to", standby, "--wait").status == 0
    try:
        eventually_sync(lambda: site.fdb(mac) == f"x-{standby}", within_s=5)
        with site.capture(active, "eth1", "arp") as at_former, site.capture(standby, "eth1", "arp") as at_new:
            site.outside.run(["ip", "neighbour", "flush", "all"])
            eventually_sync(lambda: ping(site.outside, R1), within_s=5)
            eventually_sync(lambda: at_new.matching(rf"^[0-9.]+ {mac} > ", rf"Reply {R1} is-at {mac}"), within_s=5)
        # It receives the flooded request, but sends no reply.
        assert at_former.matching(rf"Request who-has {R1} ")
        assert not at_former.matching(rf"^[0-9.]+ {mac} > ", rf"Reply {R1} is-at")
    finally:
        site.cli("gateway", "move", "r1", "--to", active, "--wait")


async def test_cleanly_stopped_ovn_controller_hands_over_immediately(breakable: RunningCluster) -> None:
    site = breakable
    active, standby = site.active("r1"), site.standby("r1")
    sockets = site.southbound_remotes()
    async with GatewayWatch(sockets, PORT) as watch:
        stream = Stream(name="snat", node="n1", workload="vm1", target=OUTSIDE)
        with Load(site.lab, [stream], interval_ms=SPACING_MS) as load:
            load.wait_flowing(timeout_s=60)
            site.controller(active, "exit")
            await eventually(lambda: standby in {claim.chassis for claim in watch.history}, within_s=15)
            await eventually(lambda: ping(site.workload("vm1"), OUTSIDE), within_s=10)
            record = load.stop()[0][0]
    gap = largest(record, record.sent[0][1], record.received[-1][1])
    print("outage_ms", gap.ms)  # noqa: T201 - `pytest -rP` shows it
    assert gap.ms < 5000


def test_router_sends_fragmentation_needed_for_an_oversized_packet(site: RunningCluster) -> None:
    vm1 = site.workload("vm1")
    try:
        # A workload that ignores the MTU from DHCP.
        vm1.run(["ip", "link", "set", "eth0", "mtu", "1500"]).checked()
        vm1.run(["ip", "route", "flush", "cache"])
        pattern = re.compile(r"Frag needed and DF set \(mtu = 1442\)|mtu ?= ?1442")
        eventually_sync(lambda: pattern.search(ping_output(vm1, OUTSIDE, size=1500)[1]), within_s=10)
        assert not ping(vm1, OUTSIDE, size=1500)
        eventually_sync(lambda: ping(vm1, OUTSIDE, size=1442), within_s=5)
    finally:
        vm1.run(["ip", "link", "set", "eth0", "mtu", "1442"])
        vm1.run(["ip", "route", "flush", "cache"])


@pytest.mark.ci
def test_port_forwards_on_the_routers_address_coexist_with_snat(site: RunningCluster) -> None:
    vms = ((2222, "vm1"), (2223, "vm2"))
    ports = [{"port": port, "targets": [{"port": vm, "target_port": 8080}]} for port, vm in vms]
    spec = {"network": "public", "address": R1, "ports": ports}
    site.apply(json.dumps({"kind": "LoadBalancer", "name": "ssh", "spec": spec}))
    try:
        with (
            serving(site.workload("vm1"), "vm1"),
            serving(site.workload("vm2"), "vm2"),
            serving(site.outside, "upstream"),
        ):
            for port, vm in vms:
                first = eventually_sync(lambda port=port: reply(site.outside, R1, str(port)), within_s=15)
                assert first == f"{vm} sees {OUTSIDE}"
            # SNAT with the same address still works.
            eventually_sync(lambda: reply(site.workload("vm1"), OUTSIDE, "8080") == f"upstream sees {R1}", within_s=15)
            eventually_sync(lambda: ping(site.workload("vm1"), OUTSIDE), within_s=10)
            # The router itself still answers.
            eventually_sync(lambda: ping(site.outside, R1), within_s=10)
            assert reply(site.outside, R1, "8080") == "", "ports that are not forwarded stay closed"

            # A target may also have its own floating IP, even a stateless one.
            floating = {"network": "public", "port": "vm1", "address": "172.16.0.152", "stateless": True}
            site.apply(json.dumps({"kind": "FloatingIP", "name": "moving", "spec": floating}))
            eventually_sync(lambda: reply(site.outside, "172.16.0.152", "8080") == f"vm1 sees {OUTSIDE}", within_s=15)
            eventually_sync(lambda: reply(site.outside, R1, "2222") == f"vm1 sees {OUTSIDE}", within_s=15)
    finally:
        there = {item["name"] for item in site.api.get("/v1/objects", query={"kind": "FloatingIP"})["objects"]}
        site.delete(("LoadBalancer", "ssh"), *((("FloatingIP", "moving"),) if "moving" in there else ()))


def reply(place: Node | Workload, address: str, port: str) -> str:
    """Return the reply of a `serving` server, or "" if it does not respond."""
    done = place.run(["timeout", "3", "python3", "-c", CLIENT, address, port], timeout_s=10)
    return done.stdout.strip() if done.ok else ""


def tracked(site: RunningCluster, address: str) -> list[str]:
    """Return the gateways' conntrack entries that involve an address."""
    dumps = [site.lab.node(name).run(["ovs-appctl", "dpctl/dump-conntrack"], timeout_s=10).stdout for name in GATEWAYS]
    return [line for text in dumps for line in text.splitlines() if address in line]


@pytest.mark.ci
@pytest.mark.parametrize(("stateless", "address"), [(True, "172.16.0.150"), (False, "172.16.0.151")])
def test_stateless_floating_ip_creates_no_conntrack_entries(
    site: RunningCluster, stateless: bool, address: str
) -> None:
    spec = {"network": "public", "port": "vm1", "address": address, "stateless": stateless}
    site.apply(json.dumps({"kind": "FloatingIP", "name": "moving", "spec": spec}))
    try:
        with site.capture("outside", "eth0", "icmp") as seen:
            eventually_sync(lambda: ping(site.outside, address), within_s=15)
            # One ping is not enough: until it is revalidated, a datapath flow may translate to the previous address.
            request = rf"{address} > {OUTSIDE}: ICMP echo request"
            eventually_sync(lambda: ping(site.workload("vm1"), OUTSIDE) and seen.matching(request), within_s=5)
        assert bool(tracked(site, address)) is not stateless
    finally:
        site.delete(("FloatingIP", "moving"))
