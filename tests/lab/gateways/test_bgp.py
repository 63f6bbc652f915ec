"""An external network that gateways reach by BGP: its routes follow the active gateway of each router.

    outside 192.0.2.1                                    BIRD, AS 64600
       | r-g1 10.98.1.0/30          | r-g2 10.98.2.0/30
      g1                           g2                    BIRD, AS 64601; no layer 2 between them
    net 172.20.0.0/24, next hop 172.20.0.254 on both     r1: blue vm1 (floating IP), vm2 (SNAT); r2: green vm3

The tests check packets and the kernel routes of the upstream host.
"""

import re
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from tests.lab.cluster.gateways.failover_support import outages_ms
from tests.lab.cluster.site import SPACING_MS, RunningCluster, ping, quiet
from tests.lab.gateways.bgp_support import filtered
from tests.lab.labs import Topology
from tests.lab.listening import is_served, serving
from tests.waiting import eventually_sync

from ovenbird.host.wire import routed_beacon
from ovenbird_lab.drill.load.load import Load, Stream
from ovenbird_lab.lab.faults import Fault, Kill, LinkDown, Partition, PowerOff, Stop
from ovenbird_lab.lab.faults.network import SwitchOutage
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node, Workload

GATEWAYS = ("g1", "g2")
FAR, NEXT_HOP = "192.0.2.1", "172.20.0.254"
R1, R2, FLOATING, OTHER_FLOATING = "172.20.0.1", "172.20.0.2", "172.20.0.101", "172.20.0.102"
OF_R1 = (R1, FLOATING)
PORT_HOSTS = {"vm1": "n1", "vm2": "n1", "vm3": "n1"}
LAB_FILE = f"""
gateways: {{hold_down_s: 1}}
routed: true
outside: [{{address: {FAR}/24}}]
nodes:
  - {{name: c1, roles: [central]}}
  - {{name: g1, roles: [gateway], uplink: false}}
  - {{name: g2, roles: [gateway], uplink: false}}
  - {{name: n1, roles: [compute], uplink: false}}
"""
pytestmark = [pytest.mark.lab, pytest.mark.topology(Topology.of(LAB_FILE))]
DECLARED = f"""
kind: ExternalNetwork
name: net
spec: {{physnet: routed, cidr: 172.20.0.0/24, gateway: {NEXT_HOP}, pool: [172.20.0.100-172.20.0.199]}}
---
kind: Router
name: r1
spec: {{external: {{network: net, address: {R1}}}, gateways: {{failback: manual}}}}
---
kind: Router
name: r2
spec: {{external: {{network: net, address: {R2}}}, gateways: {{failback: manual}}}}
---
kind: Network
name: blue
spec: {{cidr: 192.168.1.0/24, router: r1}}
---
kind: Network
name: green
spec: {{cidr: 192.168.2.0/24, router: r2}}
---
kind: Port
name: vm1
spec: {{network: blue}}
---
kind: Port
name: vm2
spec: {{network: blue}}
---
kind: Port
name: vm3
spec: {{network: green}}
---
kind: FloatingIP
name: one
spec: {{network: net, port: vm1, address: {FLOATING}}}
---
kind: FloatingIP
name: three
spec: {{network: net, port: vm3, address: {OTHER_FLOATING}}}
"""
STREAMS = (
    Stream(name="snat", node="n1", workload="vm2", target=FAR),
    Stream(name="floating-ip", node="n1", workload="vm1", target=FAR),
    Stream(name="from-outside", node="outside", workload="", target=FLOATING),
)


class Routed(RunningCluster):
    """The cluster and the upstream host's view of it."""

    def central(self) -> Node:
        """Return the only central host."""
        return self.lab.node("c1")

    def workload(self, name: str) -> Workload:
        """Return a workload."""
        return self.lab.node(PORT_HOSTS[name]).workload(name)

    def advertisers(self, address: str) -> set[str]:
        """Return the gateways that advertise an address to the upstream host by BGP."""
        shown = self.outside.run(["birdc", "show", "route", "for", f"{address}/32", "all"], timeout_s=10).stdout
        return set(re.findall(rf"^(?:{re.escape(address)}/32)?\s+unicast \[(\S+) ", shown, re.MULTILINE))

    def sent_by(self, address: str) -> str:
        """Return the gateway through which the upstream host's kernel routes an address, or ""."""
        words = self.outside.run(["ip", "route", "get", address], timeout_s=10).stdout.split()
        return words[words.index("dev") + 1].removeprefix("r-") if "dev" in words else ""

    def is_routed_via(self, gateway: str) -> bool:
        """Whether only this gateway advertises and receives the addresses of r1, and traffic flows both ways."""
        routes = {address: (self.advertisers(address), self.sent_by(address)) for address in OF_R1}
        assert routes == dict.fromkeys(OF_R1, ({gateway}, gateway))
        return self.flows()

    def flows(self) -> bool:
        """Whether every stream can reach its target."""
        for stream in STREAMS:
            node = self.lab.node(stream.node)
            place = node.workload(stream.workload) if stream.workload else node
            assert ping(place, stream.target), stream.name
        return True

    def gateways_healthy(self) -> bool:
        """Whether all gateways are healthy."""
        shown = {one["name"]: one for one in self.api.get("/v1/gateways")["gateways"]}
        assert all(shown[name]["good"] and not shown[name]["unfit"] for name in GATEWAYS), shown
        return True

    def is_healthy(self) -> bool:
        """Whether the cluster is healthy and r1 is reachable through its active gateway."""
        seen = self.status()
        assert seen["verdict"] == "healthy", [one["message"] for one in seen["reasons"]]
        return self.gateways_healthy() and self.is_routed_via(self.active("r1"))

    @contextmanager
    def traffic(self) -> Iterator[Load]:
        """Run all traffic streams."""
        with Load(self.lab, STREAMS, interval_ms=SPACING_MS) as load:
            eventually_sync(lambda: all(load.received(stream.name) for stream in STREAMS), within_s=20)
            yield load


@pytest.fixture(scope="module")
def running(shared_lab: Lab) -> Routed:
    site = Routed(shared_lab)
    site.apply(DECLARED)
    for port, node in PORT_HOSTS.items():
        spec = {"type": "namespace", "address": "dhcp"}
        site.api.post("/v1/attachments", {"port": port, "node": node, "spec": spec})
    return site


@pytest.fixture
def site(running: Routed, lab: Lab) -> Routed:
    """The cluster, healthy before the test and healed after it."""
    eventually_sync(lambda: quiet(running.is_healthy), within_s=60, every_s=0.2)
    return running


def other(gateway: str) -> str:
    return next(name for name in GATEWAYS if name != gateway)


@pytest.mark.ci
def test_workloads_and_upstream_reach_each_other_across_subnets(site: Routed) -> None:
    active = site.active("r1")
    with site.capture("outside", f"r-{active}", "icmp") as seen:
        assert ping(site.workload("vm2"), FAR)
        assert ping(site.workload("vm1"), FAR)
        for source in OF_R1:
            eventually_sync(lambda source=source: seen.matching(rf"{source} > {FAR}"), within_s=10)
    assert not site.advertisers(NEXT_HOP), "the next hop is local to the gateways and is not advertised"
    assert not site.advertisers("172.20.0.150"), "an unused address is not advertised"
    # A late packet at the former active gateway is sent back upstream instead of following the host's own routes.
    late = ["ip", "route", "get", R1, "from", FAR, "iif", "eth2"]
    assert f"via {site.lab.spec.routed_links[GATEWAYS.index(other(active))].neighbor} " in (
        site.lab.node(other(active)).run(late, timeout_s=10).stdout
    )
    shown = site.cli("gateway", "list").out
    assert all(re.search(rf"^{name}\b", shown, re.MULTILINE) for name in GATEWAYS), shown


def test_workloads_cannot_reach_cluster_services_through_the_upstream_router(site: Routed) -> None:
    """The upstream host takes the central host's address, to simulate an upstream router with a route to it."""
    central, database = site.lab.spec.nodes[0].address, 6642
    gateway = site.lab.node(site.active("r1"))
    site.outside.run(["ip", "address", "add", f"{central}/32", "dev", "lo"]).checked()
    try:
        with serving(site.outside, "0.0.0.0", database), serving(site.workload("vm1"), "0.0.0.0", 80):
            assert is_served(site.workload("vm2"), FAR, database), "other addresses are reachable"
            assert not is_served(site.workload("vm2"), central, database)
            assert is_served(site.outside, FLOATING, 80, source=central), (
                "connections initiated by that host still get replies"
            )
            gateway.run(["nft", "flush", "ruleset"]).checked()
            eventually_sync(lambda: "hook forward" in gateway.run(["nft", "list", "ruleset"]).stdout, within_s=10)
            assert not is_served(site.workload("vm2"), central, database)
    finally:
        site.outside.run(["ip", "address", "del", f"{central}/32", "dev", "lo"]).checked()


def test_routers_on_one_network_reach_each_other_on_any_gateways(site: Routed) -> None:
    """On the same gateway they share a bridge. On different gateways there is no layer 2 between them."""

    def reach() -> bool:
        assert ping(site.workload("vm2"), OTHER_FLOATING), "by SNAT to the other's floating IP"
        assert ping(site.workload("vm3"), FLOATING), "by floating IP"
        return True

    for to in (site.active("r1"), other(site.active("r1")), site.active("r1")):
        site.cli("gateway", "move", "r2", "--to", to, "--wait")
        eventually_sync(lambda to=to: site.active("r2") == to and site.sent_by(R2) == to, within_s=20)
        eventually_sync(lambda: quiet(reach), within_s=20)


def test_a_drain_moves_the_route(site: Routed) -> None:
    active, standby = site.active("r1"), other(site.active("r1"))
    with site.traffic() as load:
        start_ns = time.time_ns()
        done = site.cli("gateway", "drain", active, "--wait")
        assert done.status == 0, done
        eventually_sync(lambda: quiet(lambda: site.is_routed_via(standby)), within_s=20)
        outages = outages_ms(load.stop()[0], start_ns, time.time_ns())
    assert site.cli("gateway", "undrain", active).status == 0
    print("outages_ms", outages)  # noqa: T201 - `pytest -rP` shows it
    assert all(outage < site.outage_limit_ms() for outage in outages.values()), outages


@pytest.mark.parametrize("kind", ["vswitchd", "uplink", "bird hangs", "power"])
def test_route_moves_to_the_standby_when_the_active_gateway_fails(site: Routed, kind: str) -> None:
    active, standby = site.active("r1"), other(site.active("r1"))
    fault: Fault = {
        "vswitchd": lambda: Kill(lab=site.lab, node=active, daemon="vswitchd"),
        "uplink": lambda: LinkDown(lab=site.lab, node=active, interface="eth2"),
        "bird hangs": lambda: Stop(lab=site.lab, node=active, daemon="bird"),
        "power": lambda: PowerOff(lab=site.lab, node=active),
    }[kind]()
    limit_ms = site.outage_limit_ms()
    with site.traffic() as load:
        start_ns = time.time_ns()
        fault.inject()
        fault.verify_injected()
        eventually_sync(lambda: quiet(lambda: site.is_routed_via(standby)), within_s=20)
        if kind == "uplink":
            eventually_sync(lambda: active in site.cli("status").out, within_s=10)
        outages = outages_ms(load.stop()[0], start_ns, time.time_ns())
    print(kind, "outages_ms", outages)  # noqa: T201 - `pytest -rP` shows it
    assert all(0 < outage < limit_ms for outage in outages.values()), outages


def test_gateway_whose_ovn_controller_misses_a_failover_stops_advertising(site: Routed) -> None:
    active, standby = site.active("r1"), other(site.active("r1"))
    appctl = ["ovn-appctl", "-t", "ovn-controller"]
    LinkDown(lab=site.lab, node=active, interface="eth2").inject()
    site.lab.node(active).run([*appctl, "debug/pause"]).checked()
    eventually_sync(lambda: site.active("r1") == standby, within_s=10, every_s=0.05)
    site.lab.node(active).run([*appctl, "debug/resume"]).checked()
    routes = ["ip", "route", "show", "table", "111", R1]
    eventually_sync(lambda: not site.lab.node(active).run(routes).stdout, within_s=8)


@pytest.mark.parametrize("recovers", ["both", "standby"])
def test_routes_stay_while_all_gateways_are_isolated_and_follow_the_recovery(site: Routed, recovers: str) -> None:
    active, standby = site.active("r1"), other(site.active("r1"))

    def is_bound() -> bool:
        return any(row["chassis"] for row in site.sb("Port_Binding", "chassis", where=["type=chassisredirect"]))

    outage = SwitchOutage(lab=site.lab, plane="data")
    outage.inject()
    eventually_sync(lambda: not is_bound(), within_s=10)
    # The gateways keep telling each other that they are isolated, so the routes have had time to change.
    with site.capture("outside", f"r-{active}", f"icmp[4:2] = {routed_beacon.ISOLATED}") as seen:
        eventually_sync(lambda: len(seen.matching("echo request")) > 10, within_s=10)
    assert [site.advertisers(address) for address in OF_R1] == [{active}] * 2

    if recovers == "standby":
        Partition(lab=site.lab, nodes=(active,), plane="data").inject()
    outage.heal()
    serving_afterwards = standby if recovers == "standby" else active
    eventually_sync(lambda: quiet(lambda: site.is_routed_via(serving_afterwards)), within_s=20)


def test_killed_bird_is_restarted_and_routes_return(site: Routed) -> None:
    active = site.active("r1")
    fault = Kill(lab=site.lab, node=active, daemon="bird")
    fault.inject()
    eventually_sync(fault.is_back, within_s=10)
    eventually_sync(lambda: quiet(lambda: site.is_routed_via(site.active("r1"))), within_s=30)
    status = Path(f"/proc/{site.lab.node(active).daemon('bird').pid}/status").read_text()
    assert "0" not in re.search(r"^Uid:(.*)$", status, re.MULTILINE)[1].split(), "BIRD does not run as root"


def with_both_routers_on_one_gateway(site: Routed) -> tuple[str, str]:
    """Return the active gateway once its probes are answered, and the standby, which cannot probe."""
    active = site.active("r1")
    assert site.cli("gateway", "move", "r2", "--to", active, "--wait").status == 0
    with site.capture("outside", f"r-{active}", "icmp") as seen:
        eventually_sync(lambda: len(seen.matching("echo reply")) > 8, within_s=20)
    return active, other(active)


def causes_since(site: Routed, began_s: float) -> list[str]:
    changes = site.api.get("/v1/gateways/history")["changes"]
    return sorted(change["cause"] for change in changes if change["at_ms"] > 1000 * began_s)


def rules_in_status(site: Routed) -> list[tuple[str, str]]:
    return [(reason["rule"], reason["subject"]) for reason in site.status()["reasons"]]


def test_routers_leave_a_gateway_whose_host_drops_forwarded_packets(site: Routed) -> None:
    active, standby = with_both_routers_on_one_gateway(site)
    began_s = time.time()
    with filtered(site.lab.node(active), "forward", "drop"):
        eventually_sync(lambda: site.sent_by(R1) == site.sent_by(R2) == standby, within_s=10, every_s=0.2)
        print(f"moved after {time.time() - began_s:.1f} s")  # noqa: T201 - `pytest -rP` shows it
        eventually_sync(lambda: quiet(site.flows), within_s=5)
        eventually_sync(lambda: causes_since(site, began_s) == ["trial", "unfit"], within_s=10)
        assert rules_in_status(site) == [("gateway.no_forwarding", active)]
    eventually_sync(lambda: quiet(site.is_healthy), within_s=60, every_s=0.5)


def test_upstream_router_that_stops_answering_pings_moves_nothing(site: Routed) -> None:
    def is_unverified() -> bool:
        return "is not verified" in " ".join(site.status()["warnings"])

    with_both_routers_on_one_gateway(site)
    neighbors = ", ".join(link.neighbor for link in site.lab.spec.routed_links)
    with site.traffic() as load:
        began_s, start_ns = time.time(), time.time_ns()
        with filtered(site.outside, "input", f"ip daddr {{ {neighbors} }} icmp type echo-request drop"):
            eventually_sync(is_unverified, within_s=20, every_s=0.5)
            assert rules_in_status(site) == []
            site.apply(DECLARED.replace("pool:", f"monitors: [{FAR}], pool:"))
            eventually_sync(lambda: not is_unverified(), within_s=20, every_s=0.5)
            site.apply(DECLARED)
        outages = outages_ms(load.stop()[0], start_ns, time.time_ns())
    assert causes_since(site, began_s) == []
    assert all(outage < site.outage_limit_ms() for outage in outages.values()), outages
