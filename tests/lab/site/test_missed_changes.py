"""A host that has lost its management network never acts against the cluster, and holds up only its own routers."""

import contextlib
import json
import signal
import subprocess
import sys
from collections.abc import Iterator

import pytest
from tests.lab.cluster.site import OUTSIDE, RunningCluster, quiet
from tests.lab.guest_events import shell
from tests.lab.labs import Topology, await_healthy
from tests.lab.site.layout import await_headline
from tests.waiting import eventually_sync, stays_true

from ovenbird_lab.drill.guarantees.ordinary import program
from ovenbird_lab.lab.faults import IpDrop, LinkDown, PowerOff, heal
from ovenbird_lab.lab.lab import Lab

LAB_FILE = """
tunnel_network: 10.97.0.0/24
gateways: {hold_down_s: 3}
nodes:
  - {name: c1, roles: [central, compute]}
  - {name: g1, roles: [gateway]}
  - {name: g2, roles: [gateway]}
  - {name: g3, roles: [gateway]}
  - {name: n1, roles: [compute]}
  - {name: n2, roles: [compute]}
"""
ROUTER, BEYOND = "172.16.0.2", "198.51.100.1"
DECLARED = f"""
- {{kind: ExternalNetwork, name: ext, spec: {{physnet: ext, cidr: 172.16.0.0/24, gateway: {OUTSIDE}}}}}
- {{kind: Router, name: r, spec: {{external: {{network: ext, address: {ROUTER}}}, gateways: {{failback: manual}}}}}}
- {{kind: Router, name: other, spec: {{external: {{network: ext}}, gateways: {{failback: manual}}}}}}
- {{kind: Network, name: one, spec: {{cidr: 192.168.201.0/24, router: r}}}}
- {{kind: Network, name: two, spec: {{cidr: 192.168.202.0/24, router: other}}}}
- {{kind: Port, name: a, spec: {{network: one}}}}
- {{kind: Port, name: b, spec: {{network: one}}}}
- {{kind: Port, name: c, spec: {{network: two}}}}
"""
HOSTS = {"a": "n1", "b": "c1", "c": "n2"}
MANAGEMENT, UPLINK, TUNNELS = "eth0", "eth1", "eth3"


def prepare(lab: Lab) -> None:
    site = RunningCluster(lab)
    site.apply(DECLARED)
    for port, host in HOSTS.items():
        assert site.cli("port", "attach", port, "--node", host, "--wait").status == 0


pytestmark = [pytest.mark.lab, pytest.mark.topology(Topology.of(LAB_FILE, prepare=prepare))]


@pytest.fixture
def site(whole: RunningCluster) -> Iterator[RunningCluster]:
    await_healthy(whole.lab)
    assert whole.cli("gateway", "move", "r", "--to", whole.active("r")).status == 0  # makes it the preferred one
    await_traffic(whole, *HOSTS)
    yield whole
    heal(whole.lab)
    whole.lab.up()
    for gateway in ("g1", "g2", "g3"):
        whole.cli("gateway", "undrain", gateway)
    whole.reset_hold_downs()
    await_healthy(whole.lab)


def answers(site: RunningCluster, port: str, target: str = OUTSIDE) -> bool:
    return site.lab.node(HOSTS[port]).run(["ip", "netns", "exec", port, "ping", "-c1", "-W1", target]).ok


def await_traffic(site: RunningCluster, *ports: str, within_s: float = 15) -> None:
    eventually_sync(lambda: all(answers(site, port) for port in ports), within_s=within_s)


def order(site: RunningCluster) -> list[str]:
    return [one["chassis"] for one in site.router("r")["gateways"]]


def unplug(site: RunningCluster, interface: str, host: str) -> LinkDown:
    fault = LinkDown(lab=site.lab, node=host, interface=interface)
    fault.inject()
    return fault


def lose_management(site: RunningCluster, host: str) -> None:
    """Return when the controller knows that the host has missed a change."""
    unplug(site, MANAGEMENT, host)
    await_headline(site, "management network", host)
    shell(site.central(), "ovn-nbctl --wait=sb sync")


def serving(site: RunningCluster, *gateways: str) -> set[str]:
    """Return those of these gateways that answer ARP for the router."""
    with contextlib.ExitStack() as stack:
        words = ("-Q", "out", f"arp[6:2] = 2 and arp src host {ROUTER}")
        captures = {name: stack.enter_context(site.capture(name, UPLINK, *words)) for name in gateways}
        site.outside.run(["arping", "-b", "-c2", "-w3", "-I", "eth0", ROUTER])
    return {name for name, capture in captures.items() if capture.lines}


def test_gateway_that_returns_or_reboots_without_sb_gives_way_until_its_successors_fail(site: RunningCluster) -> None:
    first, second, third = order(site)
    lose_management(site, first)
    tunnels = unplug(site, TUNNELS, first)
    eventually_sync(lambda: order(site)[0] == second, within_s=15)
    tunnels.heal()
    eventually_sync(lambda: "newer priorities" in site.lab.node(first).logs()["agent"].read_text(), within_s=15)
    stays_true(lambda: serving(site, first, second, third) == {second} and answers(site, "a"), for_s=10)

    log, power = site.lab.node(first).logs()["agent"], PowerOff(lab=site.lab, node=first)
    times = log.read_text().count("newer priorities")
    power.inject()
    power.heal()
    eventually_sync(lambda: log.read_text().count("newer priorities") > times, within_s=30)
    stays_true(lambda: serving(site, first, second, third) == {second} and answers(site, "a"), for_s=5)

    for gateway in (second, third):
        PowerOff(lab=site.lab, node=gateway).inject()
    await_traffic(site, "a", "b")


def test_standby_without_sb_does_not_take_over_when_the_drained_gateway_is_switched_off(site: RunningCluster) -> None:
    first, second, third = order(site)
    lose_management(site, second)
    eventually_sync(lambda: site.cli("gateway", "drain", first, "--require-safe").status == 0, within_s=30)
    assert site.active("r") == third
    PowerOff(lab=site.lab, node=first).inject()
    stays_true(lambda: serving(site, second, third) == {third} and answers(site, "a"), for_s=10)


def test_move_to_a_gateway_that_has_just_lost_sb_is_undone(site: RunningCluster) -> None:
    first, second, _ = order(site)
    unplug(site, MANAGEMENT, second)
    uplink = unplug(site, UPLINK, first)
    eventually_sync(lambda: order(site)[0] == second, within_s=5, every_s=0.1)
    uplink.heal()
    await_traffic(site, "a", "b", within_s=5)
    stays_true(lambda: site.active("r") not in ("", second) and answers(site, "a"), for_s=8)


def test_drain_passes_over_a_gateway_that_has_just_lost_sb(site: RunningCluster) -> None:
    first, second, third = order(site)
    unplug(site, MANAGEMENT, second)
    assert site.cli("gateway", "drain", first).status == 0
    stays_true(lambda: answers(site, "a") and order(site)[0] != second, for_s=10)
    eventually_sync(lambda: site.active("r") == third, within_s=15)


def test_router_returns_for_a_host_that_was_down_while_it_failed_over_unless_an_operator_forces_a_move(
    site: RunningCluster,
):
    first, second, _ = order(site)
    lose_management(site, "n1")
    rack = [unplug(site, TUNNELS, host) for host in ("n1", first)]
    eventually_sync(lambda: order(site)[0] == second, within_s=20)
    site.reset_hold_downs()
    for link in rack:
        link.heal()
    await_traffic(site, "a", "b", within_s=20)
    assert site.active("r") == first

    refused = site.cli("gateway", "drain", first)
    assert (refused.status, "n1 cannot follow" in refused.err) == (3, True)
    assert site.cli("gateway", "drain", first, "--force", "--require-safe").status == 0
    stays_true(lambda: site.active("r") != first and answers(site, "b"), for_s=12)


def test_host_without_sb_does_not_hold_up_a_router_that_it_does_not_use(site: RunningCluster) -> None:
    gateway = site.active("other")
    assert site.cli("gateway", "move", "r", "--to", gateway, "--wait").status == 0
    lose_management(site, "n2")
    eventually_sync(lambda: any("n2 cannot follow" in one for one in site.status()["warnings"]), within_s=30)
    IpDrop(lab=site.lab, node=gateway).inject()
    eventually_sync(lambda: site.active("r") not in ("", gateway), within_s=15)
    await_traffic(site, "a")


def test_compute_host_with_a_full_link_moves_no_router(site: RunningCluster) -> None:
    def flaps() -> int:
        return sum(one["flaps"] for one in site.facts("n1")["bfd"])

    def moves() -> list[tuple]:
        return [(one["at_ms"], one["router"], one["cause"]) for one in site.api.get("/v1/gateways/history")["changes"]]

    def is_still() -> bool:
        assert moves() == before
        return True

    before, flapped = moves(), flaps()
    policer = "type filter hook forward priority 0; iifname t-n1 limit rate over 400/second burst 20 packets drop;"
    words = ["timeout", "90", sys.executable, "-I", program.__file__, "flood", OUTSIDE, "500", "32"]
    with contextlib.ExitStack() as stack:
        shell(site.lab.fabric, f"nft 'table bridge full {{ chain forward {{ {policer} }}; }}'")
        stack.callback(shell, site.lab.fabric, "nft delete table bridge full")
        stack.enter_context(site.lab.node("n1").workload("a").popen(words))
        stays_true(is_still, for_s=90)
    assert flaps() >= flapped + 4, "the link was not full enough"


def test_next_hop_keeps_its_mac_address_while_it_forwards_and_the_second_machine_is_reported(
    site: RunningCluster,
) -> None:
    def is_reported() -> bool:
        return "two machines answer for the next hop" in json.dumps(quiet(site.status))

    shell(site.outside, f"ip link set lo up; ip address add {BEYOND}/32 dev lo")
    shell(site.outside, "sysctl -w net.ipv4.neigh.eth0.base_reachable_time_ms=14400000")
    eventually_sync(lambda: answers(site, "a", BEYOND), within_s=10)
    second = f"""ip netns add second; ip link add link eth0 name eth9 netns second type macvlan mode bridge
        ip -n second link set eth9 up; ip -n second address add {OUTSIDE}/24 dev eth9"""
    words = ["ip", "netns", "exec", "a", "ping", "-q", "-i", "0.2", "-w", "40", BEYOND]
    with contextlib.ExitStack() as stack:
        pings = stack.enter_context(site.lab.node("n1").popen(words, stdout=subprocess.DEVNULL))
        stack.callback(pings.send_signal, signal.SIGINT)
        shell(site.outside, second)
        stack.callback(shell, site.outside, "sysctl -w net.ipv4.conf.eth0.arp_ignore=0; ip netns delete second")
        shell(site.outside, "sysctl -w net.ipv4.conf.eth0.arp_ignore=8")
        stays_true(lambda: answers(site, "a", BEYOND), for_s=4)
        shell(site.outside, "sysctl -w net.ipv4.conf.eth0.arp_ignore=0")
        eventually_sync(is_reported, within_s=10)
        stays_true(lambda: answers(site, "a", BEYOND), for_s=4)
