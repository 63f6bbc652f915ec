"""VLAN networks, and a router that needs no tunnel. Verified with packet captures."""

import contextlib
import os
import re
import signal
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.lab.cluster.site import CENTRALS, FULL, OUTSIDE, RunningCluster, ping, ping_output
from tests.lab.guest_events import shell
from tests.waiting import eventually_sync

from ovenbird.model.errors import UserError
from ovenbird.plan.chassis.controller_settings import chassis_mac
from ovenbird_lab.lab.faults import Kill, Partition
from ovenbird_lab.lab.node import Workload

pytestmark = [pytest.mark.lab, pytest.mark.topology(FULL)]

EXAMPLE = Path(__file__).parents[4] / "examples/vlan-networks.yaml"
PLACES = {"rack-web1": "n1", "rack-web2": "n2", "rack-db1": "n2"}
WEB1, WEB2, DB1 = "192.168.21.11", "192.168.21.12", "192.168.22.11"
FLOATING, DISTRIBUTED = "172.16.0.121", "172.16.0.122"
FULL_MTU = 1500
DECLARED = [
    ("FloatingIP", "rack-web1-public"),
    ("FloatingIP", "rack-db1-public"),
    *(("Port", port) for port in PLACES),
    ("Network", "rack-web"),
    ("Network", "rack-db"),
    ("Router", "rack"),
]


@pytest.fixture(scope="module")
def racks(whole: RunningCluster) -> Iterator[RunningCluster]:
    """The cluster with the example's networks and workloads."""
    declared = EXAMPLE.read_text()
    whole.apply(declared.replace("redirect: bridged", "redirect: bridged, failback_delay_s: 5"))
    for port, node in PLACES.items():
        spec = {"type": "namespace", "address": "dhcp"}
        whole.api.post("/v1/attachments", {"port": port, "node": node, "spec": spec})
    try:
        yield whole
    finally:
        for port in PLACES:
            whole.api.delete(f"/v1/attachments/{port}")
        whole.delete(*DECLARED)
        whole.settled()


def vm(site: RunningCluster, port: str) -> Workload:
    return site.lab.node(PLACES[port]).workload(port)


@pytest.mark.ci
def test_the_first_vlan_network_works_when_apply_returns(whole: RunningCluster) -> None:
    """Runs before `racks` declares the others."""
    network = "{kind: Network, name: first, spec: {cidr: 192.168.20.0/24%s}}"
    places = {"first1": "n1", "first2": "n2"}
    ports = [f"{{kind: Port, name: first{n}, spec: {{network: first, address: 192.168.20.1{n}}}}}" for n in (1, 2)]
    whole.apply("\n---\n".join((network % "", *ports)))
    try:
        for port, node in places.items():
            spec = {"type": "namespace", "address": "static"}
            whole.api.post("/v1/attachments", {"port": port, "node": node, "spec": spec})
        eventually_sync(lambda: all(whole.bound_to(port) for port in places), within_s=20)
        first1 = whole.lab.node("n1").workload("first1")
        eventually_sync(lambda: ping(first1, "192.168.20.12"), within_s=20)
        # With a `vlan` filter, newer versions of libpcap drop the first frame.
        with whole.capture("n2", "eth1") as seen:
            assert whole.cli("apply", "--wait", "-f", "-", given=network % ", physnet: ext, vlan: 200").status == 0
            assert ping(first1, "192.168.20.12")
            eventually_sync(lambda: seen.matching("vlan 200,", "echo request"), within_s=5)
    finally:
        for port in places:
            whole.api.delete(f"/v1/attachments/{port}")
        whole.delete(*(("Port", port) for port in places), ("Network", "first"))


@pytest.mark.ci
def test_full_size_frames_pass_everywhere_without_a_tunnel(racks: RunningCluster) -> None:
    web1 = vm(racks, "rack-web1")
    paths = {"same network": WEB2, "other network": DB1, "outside": OUTSIDE}
    for target in paths.values():
        eventually_sync(lambda target=target: ping(web1, target, size=FULL_MTU), within_s=30)
    assert web1.run(["cat", "/sys/class/net/eth0/mtu"]).stdout.strip() == str(FULL_MTU)
    # BFD and the tunnel probes use the tunnels constantly with VNI 0. Workload traffic has other VNIs.
    with racks.capture("n1", "eth0", "udp port 6081 and udp[12:4] != 0") as tunnelled:
        for target in paths.values():
            eventually_sync(lambda target=target: ping(web1, target, size=FULL_MTU), within_s=10)
        for address in (FLOATING, DISTRIBUTED):
            eventually_sync(lambda address=address: ping(racks.outside, address, size=FULL_MTU), within_s=20)
    assert tunnelled.lines == []


def test_routed_traffic_between_hosts_uses_the_chassis_mac(racks: RunningCluster) -> None:
    web1 = vm(racks, "rack-web1")
    eventually_sync(lambda: ping(web1, DB1) and ping(web1, WEB2), within_s=30)  # the switches learn from the replies
    with (
        racks.capture("outside", "eth0", "icmp or (vlan and icmp)") as flooded,
        racks.capture("n2", "eth1", "vlan and icmp") as seen,
    ):
        eventually_sync(lambda: ping(web1, DB1), within_s=10)
        eventually_sync(lambda: seen.matching(DB1, "echo request"), within_s=5)
        eventually_sync(lambda: ping(web1, WEB2), within_s=10)
        eventually_sync(lambda: seen.matching(WEB2, "echo request"), within_s=5)
    (routed, *_), (switched, *_) = seen.matching(DB1, "echo request"), seen.matching(WEB2, "echo request")
    assert chassis_mac("n1", "ext_vlans") in routed
    assert "vlan 202," in routed
    assert "vlan 201," in switched
    assert chassis_mac("n1", "ext_vlans") not in switched, "switched traffic keeps the workload's own MAC address"
    assert not flooded.matching(WEB2, "echo request"), "the switches know where the workload is"


def test_outbound_traffic_reaches_the_active_gateway_over_the_external_network(racks: RunningCluster) -> None:
    web2 = vm(racks, "rack-web2")
    eventually_sync(lambda: ping(web2, OUTSIDE), within_s=30)
    gateway = racks.active("rack")
    with racks.capture(gateway, "eth1", "icmp or (vlan and icmp)") as seen:
        eventually_sync(lambda: ping(web2, OUTSIDE), within_s=10)
        eventually_sync(lambda: seen.matching(f"{OUTSIDE} > {WEB2}", "echo reply"), within_s=5)
    (redirected, *_) = seen.matching(f"{WEB2} > {OUTSIDE}", "echo request")
    assert chassis_mac("n2", "ext") in redirected
    assert "vlan" not in redirected
    same_ping = redirected.partition(f"{WEB2} > ")[2]  # the gateway's IP probes are echo requests too
    (translated, *_) = (line for line in seen.matching(same_ping) if WEB2 not in line)
    assert racks.api.get("/v1/objects/Router/rack")["assigned"]["mac"] in translated.partition(" > ")[0]
    (back, *_) = seen.matching(f"{OUTSIDE} > {WEB2}", "echo reply")
    assert "vlan 201," in back
    assert chassis_mac(gateway, "ext_vlans") in back


def test_another_gateway_takes_over(racks: RunningCluster, breakable: RunningCluster) -> None:
    web2 = vm(racks, "rack-web2")
    eventually_sync(lambda: ping(web2, OUTSIDE), within_s=30)
    gateway = racks.active("rack")
    fault = Kill(lab=racks.lab, node=gateway, daemon="vswitchd")
    fault.inject()
    eventually_sync(lambda: racks.active("rack") not in ("", gateway), within_s=20)
    eventually_sync(lambda: ping(web2, OUTSIDE, size=FULL_MTU), within_s=20)
    eventually_sync(lambda: ping(racks.outside, FLOATING, size=FULL_MTU), within_s=20)


def test_outbound_traffic_resumes_after_a_restart_of_ovn_controller(
    racks: RunningCluster, breakable: RunningCluster
) -> None:
    def flows() -> str:
        return shell(racks.lab.node("n1"), "ovs-ofctl dump-flows br-int table=0")

    web1 = vm(racks, "rack-web1")
    eventually_sync(lambda: ping(web1, OUTSIDE), within_s=30)
    shell(racks.lab.node("n1"), "ovs-ofctl add-flow br-int table=0,cookie=0xdead,priority=1,metadata=0xdead,actions=")
    Kill(lab=racks.lab, node="n1", daemon="ovn-controller").inject()
    eventually_sync(lambda: "0xdead" not in flows(), within_s=20)  # the new process has replaced the flows
    eventually_sync(lambda: ping(web1, OUTSIDE), within_s=5)


def downgrade(site: RunningCluster, node: str) -> Kill:
    """Stop a host's agent and leave its switch as earlier versions did, with both names mapped to br-ext."""
    agent = Kill(lab=site.lab, node=node, daemon="agent")
    agent.inject()
    command = "ovs-vsctl del-br br-ext_vlans -- del-port patch-ext-to-ext_vlans -- set Open_vSwitch ."
    mappings = "external_ids:ovn-bridge-mappings=ext:br-ext,ext_vlans:br-ext"
    site.lab.node(node).run([*command.split(), mappings]).checked(subject=node)
    eventually_sync(lambda: bridge_of(site, node, "rack-web") == "br-ext", within_s=20)
    return agent


def bridge_of(site: RunningCluster, node: str, network: str) -> str:
    return site.lab.node(node).run(["ovs-vsctl", "port-to-br", f"patch-{network}_localnet-to-br-int"]).stdout.strip()


def is_upgraded(site: RunningCluster, node: str) -> bool:
    (chassis,) = site.sb("Chassis", "other_config", where=[f"name={node}"])
    bridges = bridge_of(site, node, "rack-web"), bridge_of(site, node, "public")
    mappings = chassis["other_config"]["ovn-bridge-mappings"]
    return (bridges, mappings) == (("br-ext_vlans", "br-ext"), "ext:br-ext,ext_vlans:br-ext_vlans")


@contextlib.contextmanager
def uninterrupted(source: Workload, *targets: str) -> Iterator[None]:
    """Ping the targets every 25 ms; at most one echo to each may be lost, apart from those in flight at the end."""
    for target in targets:
        eventually_sync(lambda target=target: ping(source, target), within_s=30)
    argv = ["ping", "-n", "-i", "0.025", "-w", "120"]
    logs = [tempfile.TemporaryFile("w+") for _ in targets]  # noqa: SIM115
    pings = [
        source.popen([*argv, to], stdout=log, start_new_session=True) for to, log in zip(targets, logs, strict=True)
    ]
    try:
        yield
        assert all(ping(source, target) for target in targets)
    finally:
        for one in pings:
            os.killpg(one.pid, signal.SIGINT)
            one.wait(timeout=10)
    for log in logs:
        with log:
            log.seek(0)
            answered = {int(number) for number in re.findall(r"icmp_seq=(\d+) ttl", log.read())}
        assert len(lost := set(range(1, max(answered))) - answered) <= 1, sorted(lost)


def test_hosts_that_map_a_bridge_twice_are_upgraded_one_by_one_under_traffic(
    racks: RunningCluster, breakable: RunningCluster
) -> None:
    agents = {node: downgrade(racks, node) for node in ("n1", racks.active("rack"))}

    def patches() -> list[object]:
        where = ["name=patch-br-int-to-rack-web_localnet"]
        return [racks.vswitch(node, "Interface", "_uuid", "ofport", where=where) for node in agents]

    before = patches()
    with uninterrupted(vm(racks, "rack-web1"), WEB2, DB1, OUTSIDE):
        for node, agent in agents.items():
            agent.heal()
            eventually_sync(lambda node=node: is_upgraded(racks, node), within_s=30, every_s=0.3)
    assert patches() == before, "br-int and its flows stay as they are"


def test_a_host_that_is_upgraded_without_the_central_hosts_keeps_forwarding(
    racks: RunningCluster, breakable: RunningCluster
) -> None:
    agent = downgrade(racks, "n1")
    apart = Partition(lab=racks.lab, nodes=("n1",), peers=CENTRALS)
    with uninterrupted(vm(racks, "rack-web1"), WEB2, DB1):
        apart.inject()
        agent.heal()
        eventually_sync(lambda: racks.vswitch("n1", "Bridge", "name", where=["name=br-ext_vlans"]), within_s=30)
        assert ping(vm(racks, "rack-web1"), WEB2)
        assert bridge_of(racks, "n1", "rack-web") == "br-ext"
        apart.heal()
        eventually_sync(lambda: is_upgraded(racks, "n1"), within_s=40, every_s=0.3)


def test_a_host_that_boots_into_the_new_version_has_its_vlans(racks: RunningCluster, breakable: RunningCluster) -> None:
    downgrade(racks, "n1")
    racks.lab.power_off("n1")
    racks.lab.power_on("n1")
    eventually_sync(lambda: ping(vm(racks, "rack-web2"), WEB1), within_s=40)
    eventually_sync(lambda: is_upgraded(racks, "n1"), within_s=20, every_s=0.3)
    eventually_sync(lambda: ping(vm(racks, "rack-web1"), OUTSIDE), within_s=20)


def test_attaching_to_an_unsuitable_host_is_refused(racks: RunningCluster) -> None:
    racks.api.delete("/v1/attachments/rack-web2")
    refused, at_gateway = (racks.cli("port", "attach", "rack-web2", "--node", node) for node in ("g3", "g1"))
    again = racks.cli("port", "attach", "rack-web2", "--node", PLACES["rack-web2"], "--wait")
    assert refused.status == 3
    assert "Port/rack-web2 cannot be attached to g3: g3 has no uplink to ext" in refused.err
    assert "Network/rack-web is on VLAN 201 of ext" in refused.err
    assert at_gateway.status == 3
    assert "a standby gateway would send with the MAC address of the active one" in at_gateway.err
    assert again.status == 0, again.err


def test_oversized_packet_is_rejected(racks: RunningCluster) -> None:
    web1 = vm(racks, "rack-web1")
    eventually_sync(lambda: ping(web1, OUTSIDE), within_s=30)
    status, output = ping_output(web1, OUTSIDE, size=FULL_MTU + 1)
    assert status != 0
    assert "message too long" in output.lower()


@contextlib.contextmanager
def physical_machine(site: RunningCluster) -> Iterator[Workload]:
    """Yield a machine outside OVN on the VLAN of rack-web, whose default gateway is the router."""
    script = """
        ip netns add machine
        ip link add machine up type veth peer name eth0 netns machine
        ip netns exec machine ethtool -K eth0 tx off > /dev/null
        ip -n machine link set eth0 up
        ip -n machine address add 192.168.21.200/24 dev eth0
        ip -n machine route add default via 192.168.21.1
        ovs-vsctl add-port br-trunk machine tag=201
    """
    shell(site.outside, script)
    try:
        yield site.outside.workload("machine")
    finally:
        shell(site.outside, "ovs-vsctl del-port machine; ip link del machine; ip netns del machine")


def test_load_balancer_makes_no_further_host_answer_arp(racks: RunningCluster) -> None:
    """It is refused with the releases in which it would."""
    listener = "ports: [{port: 80, targets: [{port: rack-web2}]}]"
    balancer = f"{{kind: LoadBalancer, name: inner, spec: {{network: rack-web, {listener}}}}}"
    with physical_machine(racks) as machine, contextlib.ExitStack() as stack:
        eventually_sync(lambda: ping(machine, WEB1), within_s=20)
        try:
            racks.apply(balancer)
            stack.callback(racks.delete, ("LoadBalancer", "inner"))
        except UserError as error:
            assert ["in their own VLAN" in problem.message for problem in error.problems] == [True]
        assert racks.cli("wait").status == 0
        replies = machine.run(["arping", "-b", "-c3", "-w4", "-I", "eth0", WEB1]).stdout
        assert "Received 3 response" in replies, replies


def test_one_host_routes_for_a_physical_machine_and_another_takes_over(
    racks: RunningCluster, breakable: RunningCluster
) -> None:
    def each_arrives_once() -> bool:
        for target in (DB1, OUTSIDE, "192.168.21.1"):
            output = machine.run(["ping", "-n", "-c3", "-i0.2", "-W1", target]).stdout
            assert " 3 received, 0%" in output, output
        return True

    with physical_machine(racks) as machine:
        eventually_sync(each_arrives_once, within_s=10)
        assert ping(vm(racks, "rack-db1"), "192.168.21.200")
        racks.lab.power_off(racks.active("rack"))
        eventually_sync(each_arrives_once, within_s=20)


def test_status_names_the_host_to_which_a_vlan_is_not_trunked(racks: RunningCluster, breakable: RunningCluster) -> None:
    def reasons() -> list[str]:
        return [each["message"] for each in racks.status()["reasons"] if each["rule"] == "host.vlan_missing"]

    eventually_sync(lambda: racks.facts("n2").get("vlans") == {"ext:201": True, "ext:202": True}, within_s=30)
    with racks.capture("outside", "eth0", "ether dst 03:6f:76:62:69:72 and vlan 201") as beacons:
        with racks.untrunked("n2", 202):
            began_s = time.monotonic()
            assert not ping(vm(racks, "rack-web1"), DB1)
            assert eventually_sync(reasons, within_s=40, every_s=1) == ["VLAN 202 of ext does not reach n2"]
        sent = len(beacons.matching("ethertype"))
        assert 0 < sent <= (time.monotonic() - began_s) / 2 + 1, "four hosts take turns"
    eventually_sync(lambda: not reasons(), within_s=20, every_s=1)
