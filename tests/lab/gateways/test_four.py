"""Four gateways in two zones: placement, failover, and returning gateways that must not disturb the active ones."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.lab.cluster.hosts.switch_restart_support import serving
from tests.lab.cluster.site import RunningCluster, ping, quiet
from tests.lab.labs import Topology
from tests.waiting import eventually_sync

from ovenbird.model.cluster import Timers
from ovenbird_lab.lab import wiring
from ovenbird_lab.lab.faults import Kill, LinkDown, LinkFlap, Partition, PowerOff, heal
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node

LOST_AFTER_S, HOLD_DOWN_S, FLAPS = 15, 2, 5
LAB_FILE = f"""
gateways: {{hold_down_s: {HOLD_DOWN_S}, lost_after_s: {LOST_AFTER_S}}}
nodes:
  - {{name: c1, roles: [central]}}
  - {{name: g1, roles: [gateway], zone: a}}
  - {{name: g2, roles: [gateway], zone: a}}
  - {{name: g3, roles: [gateway], zone: b, weight: 2}}
  - {{name: g4, roles: [gateway], zone: b}}
  - {{name: n1, roles: [compute]}}
"""
pytestmark = [pytest.mark.lab, pytest.mark.topology(Topology.of(LAB_FILE))]
ZONES = {"g1": "a", "g2": "a", "g3": "b", "g4": "b"}
WEIGHTS = {"g1": 1, "g2": 1, "g3": 2, "g4": 1}
ADDRESSES = {f"r{number:02}": f"172.16.0.{number + 1}" for number in range(20)}
ROUTERS = "".join(
    f"---\nkind: Router\nname: {name}\n"
    f"spec: {{external: {{network: public, address: {address}}}, gateways: {{failback: manual}}}}\n"
    for name, address in ADDRESSES.items()
)
FIRST = "172.16.0.90"
DECLARED = f"""
kind: ExternalNetwork
name: public
spec: {{physnet: ext, cidr: 172.16.0.0/24, gateway: 172.16.0.254, pool: [172.16.0.100-172.16.0.199]}}
---
kind: Router
name: first
spec: {{external: {{network: public, address: {FIRST}}}, gateways: {{failback: manual}}}}
---
kind: Network
name: blue
spec: {{cidr: 192.168.1.0/24, router: first}}
---
kind: Port
name: vm1
spec: {{network: blue}}
"""


class Four(RunningCluster):
    """The lab, with one central host."""

    declared: dict[str, list[str]]
    """The gateways of each router right after it was declared."""

    def central(self) -> Node:
        """Return the only central host."""
        return self.lab.node("c1")

    def orders(self) -> dict[str, list[str]]:
        """Return the gateways of each router according to SB, highest priority first."""
        chassis = {row["_uuid"]: str(row["name"]) for row in self.sb("Chassis", "_uuid", "name")}
        members = {row["_uuid"]: row for row in self.sb("HA_Chassis", "_uuid", "chassis", "priority")}
        found: dict[str, list[str]] = {}
        for row in self.sb("HA_Chassis_Group", "name", "ha_chassis"):
            assert members.keys() >= set(row["ha_chassis"]), "SB changed between the queries"
            falling = sorted((members[uuid] for uuid in row["ha_chassis"]), key=lambda one: -one["priority"])
            # A removed host deletes its chassis, possibly before the controller has taken it out of the groups.
            found[str(row["name"]).partition("_")[0]] = [chassis.get(one["chassis"] or "", "") for one in falling]
        return {name: order for name, order in found.items() if name in ADDRESSES}

    def bound(self) -> dict[str, str]:
        """Return the active gateway of each router according to SB, or "" if it has none."""
        chassis = {row["_uuid"]: str(row["name"]) for row in self.sb("Chassis", "_uuid", "name")}
        ports = self.sb("Port_Binding", "logical_port", "chassis", where=["type=chassisredirect"])
        found = {
            str(row["logical_port"]).removeprefix("cr-").partition("_")[0]: chassis.get(row["chassis"] or "", "")
            for row in ports
        }
        return {name: at for name, at in found.items() if name in ADDRESSES}

    def unreached(self) -> list[str]:
        """Return the routers that do not answer a ping from the upstream host."""
        return [name for name, address in ADDRESSES.items() if not ping(self.outside, address)]

    def rebalance(self) -> None:
        """Rebalance the routers over all gateways and wait for the result."""
        eventually_sync(lambda: all(one["good"] for one in self.api.get("/v1/gateways")["gateways"]), within_s=40)
        done = self.cli("gateway", "rebalance", "--wait")
        assert done.status == 0, done.err
        eventually_sync(lambda: self.bound() == {name: order[0] for name, order in self.orders().items()}, within_s=20)

    def count_events(self, node: str, event: str) -> int:
        """Return how often a node's agent has logged an event."""
        return self.lab.node(node).logs()["agent"].read_text().count(f'"{event}"')


@pytest.fixture(scope="module")
def shared_site(shared_lab: Lab) -> Four:
    site = Four(shared_lab)
    site.apply(DECLARED)
    spec = {"type": "namespace", "address": "static"}
    site.api.post("/v1/attachments", {"port": "vm1", "node": "n1", "spec": spec})
    # While the first BFD sessions come up one by one, the gateways claim the router in turn.
    eventually_sync(lambda: ping(site.outside, FIRST), within_s=30)
    eventually_sync(lambda: all(one["good"] for one in site.api.get("/v1/gateways")["gateways"]), within_s=40)
    site.apply(ROUTERS)
    eventually_sync(lambda: len(site.orders()) == len(ADDRESSES), within_s=20)
    site.declared = site.orders()
    eventually_sync(lambda: not site.unreached(), within_s=30)
    return site


@pytest.fixture
def site(shared_site: Four, lab: Lab) -> Four:
    """The lab, rebalanced before the test and healed after it."""
    shared_site.rebalance()
    return shared_site


def test_routers_are_spread_by_weight_with_standbys_in_the_other_zone(site: Four) -> None:
    found = Counter(order[0] for order in site.declared.values())
    # Allow a deviation of one router, because one more router is placed on these gateways.
    for gateway, weight in WEIGHTS.items():
        assert abs(found[gateway] / weight - len(ADDRESSES) / sum(WEIGHTS.values())) <= 1
    assert found["g3"] > max(found[gateway] for gateway in ("g1", "g2", "g4"))
    assert all(set(order) == set(ZONES) for order in site.declared.values())
    assert all(ZONES[order[0]] != ZONES[order[1]] for order in site.declared.values())
    for lost in ZONES:
        # The routers of any failed gateway are spread by weight over the gateways of the other zone.
        second = Counter(order[1] for order in site.declared.values() if order[0] == lost)
        total_weight = sum(WEIGHTS[gateway] for gateway in second)
        for gateway, routers in second.items():
            assert abs(routers / WEIGHTS[gateway] - second.total() / total_weight) <= 1, (lost, second)


def test_router_honors_its_gateway_count_and_zones(site: Four) -> None:
    wanted = {"{zones: [b]}": (2, {"g3", "g4"}), "{zones: [a], count: 1}": (1, {"g1", "g2"})}
    try:
        for gateways, (count, among) in wanted.items():
            site.apply(f"kind: Router\nname: zoned\nspec: {{external: {{network: public}}, gateways: {gateways}}}\n")

            def is_so(count: int = count, among: set[str] = among) -> bool:
                found = order(site, "zoned")
                return len(found) == count and set(found) <= among

            eventually_sync(is_so, within_s=20)
    finally:
        site.delete(("Router", "zoned"))


def test_the_only_single_point_of_failure_is_named(site: RunningCluster) -> None:
    done = site.cli("check", "-o", "json")
    assert [(one["rule"], one["subject"]) for one in done.json["findings"]] == [("database.single", "c1")]


def test_routers_of_a_lost_gateway_fail_over_to_the_other_zone_and_it_drops_to_last_priority(
    site: Four,
) -> None:
    before = site.orders()
    lost_s = time.monotonic()
    PowerOff(lab=site.lab, node="g3").inject()
    lost = [name for name, order in before.items() if order[0] == "g3"]

    def failed_over() -> bool:
        bound = site.bound()
        assert {name: bound[name] for name in lost} == {name: before[name][1] for name in lost}
        assert {ZONES[bound[name]] for name in lost if before[name] == site.declared[name]} == {"a"}
        return True

    eventually_sync(failed_over, within_s=20)
    eventually_sync(lambda: not site.unreached(), within_s=20)
    eventually_sync(lambda: {order[-1] for order in site.orders().values()} == {"g3"}, within_s=LOST_AFTER_S + 20)
    assert time.monotonic() - lost_s >= LOST_AFTER_S, "a gateway that returns soon keeps its priority"

    heal(site.lab)
    eventually_sync(lambda: gateway(site, "g3")["good"], within_s=60)
    at, second = site.bound(), site.orders()
    assert "g3" not in at.values(), "there is no failback"
    assert {order[-1] for order in second.values()} == {"g3"}
    # In the next failure, no router fails over to the gateway that was lost.
    moved = {name: order[1] for name, order in second.items() if order[0] == at[name] == "g2"}
    assert moved and "g3" not in moved.values()
    PowerOff(lab=site.lab, node="g2").inject()
    eventually_sync(lambda: site.bound().items() >= moved.items(), within_s=20)
    eventually_sync(lambda: not site.unreached(), within_s=20)


def gateway(site: RunningCluster, name: str) -> dict[str, object]:
    """Return the API's description of a gateway."""
    return next(one for one in site.api.get("/v1/gateways")["gateways"] if one["name"] == name)


def test_gateway_returning_from_isolation_sends_nothing_for_routers_active_elsewhere(site: Four) -> None:
    macs = [site.api.get(f"/v1/objects/Router/{name}")["assigned"]["mac"] for name in ADDRESSES]
    before, wary = site.bound(), site.count_events("g1", "isolation.wary")
    cut = Partition(lab=site.lab, nodes=("g1",), plane="data")
    cut.inject()
    cut.verify_injected()
    # Its BFD sessions go down one by one, so it briefly claims the routers of the peers that it loses first.
    eventually_sync(lambda: site.count_events("g1", "isolation.wary") > wary, within_s=20)
    eventually_sync(lambda: set(site.bound().values()) == {"g2", "g3", "g4"}, within_s=20)
    eventually_sync(lambda: not site.unreached(), within_s=10)
    trusting = site.count_events("g1", "isolation.trusting")
    with site.capture("g1", "eth1", "-Q", "out", " or ".join(f"ether src {mac}" for mac in macs)) as captured:
        cut.heal()
        # Provoke ARP replies: the broadcast requests reach all gateways.
        while site.count_events("g1", "isolation.trusting") == trusting:
            site.outside.run(["ip", "neighbour", "flush", "all"])
            assert len(site.unreached()) < len(ADDRESSES), "the routers are active on other gateways"
        assert captured.lines == []
    eventually_sync(lambda: not site.unreached(), within_s=10)
    after = site.bound()
    assert {name: after[name] for name, at in before.items() if at != "g1"} == {
        name: at for name, at in before.items() if at != "g1"
    }


def test_only_forwarding_and_bfd_threads_have_realtime_priority(site: Four) -> None:
    def realtime(node: str) -> dict[str, int]:
        """Return the real-time priority of each thread of a host's daemons and agent that has one."""
        pids = [one.pid for one in site.lab.node(node).pids().values()]
        threads = [thread for pid in pids for thread in Path(f"/proc/{pid}/task").iterdir()]
        found = {}
        for thread in threads:
            with contextlib.suppress(OSError):  # the thread has just exited
                if os.sched_getscheduler(int(thread.name)) != os.SCHED_OTHER:
                    name = (thread / "comm").read_text().strip().rstrip("0123456789")
                    found[name] = os.sched_getparam(int(thread.name)).sched_priority
        return found

    for node in ("g2", "n1"):
        eventually_sync(
            lambda node=node: quiet(lambda: realtime(node) == {"ovs-vswitchd": 1, "monitor": 1}), within_s=10
        )
    # A restarted ovs-vswitchd gets the priority too.
    before = site.lab.node("n1").daemon("vswitchd").pid
    os.kill(before, signal.SIGKILL)
    eventually_sync(lambda: quiet(lambda: site.lab.node("n1").daemon("vswitchd").pid != before), within_s=20)
    eventually_sync(lambda: quiet(lambda: realtime("n1") == {"ovs-vswitchd": 1, "monitor": 1}), within_s=20)
    assert realtime("c1") == {}
    eventually_sync(lambda: not site.unreached(), within_s=20)


def order(site: RunningCluster, router: str) -> list[str]:
    """Return the gateways of a router in NB, highest priority first."""
    shown = site.api.get("/v1/gateways")["routers"]
    return next((list(one["order"]) for one in shown if one["name"] == router), [])


def router_preferring(site: RunningCluster, gateway: str) -> str:
    """Return a router whose active and preferred gateway is this one."""
    shown = site.api.get("/v1/gateways")["routers"]
    own = (one for one in shown if one["active"] == one["home"] == one["order"][0] == gateway)
    return next(str(one["name"]) for one in own if one["name"] in ADDRESSES)


def test_no_failback_to_a_gateway_whose_switch_is_still_held(site: Four) -> None:
    router = router_preferring(site, "g1")
    third = site.orders()[router][2]
    spec = f"{{external: {{network: public, address: {ADDRESSES[router]}}}, gateways: {{failback_delay_s: 1}}}}"
    site.apply(f"kind: Router\nname: {router}\nspec: {spec}\n")
    before = serving(site, "g1")[0]
    # The agent holds a restarted switch until BFD is up with all other gateways, or until that wait times out.
    # Cutting one peer off keeps the switch held while the other peers already see it.
    cut = Partition(lab=site.lab, nodes=("g1",), peers=(third,), plane="data")
    cut.inject()
    # While the agent is stopped, nothing restarts the switch, however long the controller takes to follow the failover.
    agent = site.lab.node("g1").daemon("agent")
    agent.signal(signal.SIGSTOP)
    try:
        Kill(lab=site.lab, node="g1", daemon="vswitchd").inject()
        eventually_sync(lambda: order(site, router)[0] != "g1", within_s=20)
    finally:
        agent.signal(signal.SIGCONT)

    def first_event() -> str:
        # Read the order first: a release is final, so a switch that is still held afterwards was held at that time.
        has_failed_back = order(site, router)[0] == "g1"
        if serving(site, "g1")[0] != before:
            return "released"
        return "failed back" if has_failed_back else ""

    assert eventually_sync(first_event, within_s=30) == "released"
    # Partitioned gateways are kept out of each other's groups, so heal the partition before waiting for the failback.
    cut.heal()
    eventually_sync(lambda: order(site, router)[0] == "g1", within_s=30)
    assert serving(site, "g1")[0] == str(site.lab.node("g1").daemon("vswitchd").inner_pid)
    eventually_sync(lambda: not site.unreached(), within_s=20)


def test_gateway_removed_from_the_cluster_leaves_all_groups_and_returns_with_last_priority(site: Four) -> None:
    before = site.orders()
    done = site.cli("host", "remove", "g4")
    assert done.status == 0, done.err
    try:
        eventually_sync(lambda: all(set(order) == {"g1", "g2", "g3"} for order in site.orders().values()), within_s=40)
        without = site.orders()
        eventually_sync(lambda: site.bound() == {name: order[0] for name, order in without.items()}, within_s=20)
        assert all(without[name][0] == order[0] for name, order in before.items() if order[0] != "g4")
        eventually_sync(lambda: not site.unreached(), within_s=20)
    finally:
        eventually_sync(lambda: "agent" not in site.lab.node("g4").pids(), within_s=30)
        site.lab.join("g4")
    eventually_sync(
        lambda: site.orders() == {name: [*order, "g4"] for name, order in without.items()}, within_s=40, every_s=0.5
    )
    eventually_sync(lambda: not site.unreached(), within_s=20)


def test_hold_down_of_a_flapping_gateway_grows(site: Four) -> None:
    router = router_preferring(site, "g2")
    spec = f"{{external: {{network: public, address: {ADDRESSES[router]}}}, gateways: {{failback: %s}}}}"
    site.apply(f"kind: Router\nname: {router}\nspec: {spec % 'preempt'}\n")
    try:
        begin_ms = time.time_ns() // 1_000_000
        LinkFlap(lab=site.lab, node="g2", interface="eth1", times=FLAPS, down_s=0.6, up_s=0.3).inject()
        eventually_sync(lambda: site.bound()[router] != "g2", within_s=20)
        eventually_sync(lambda: site.bound()[router] == "g2", within_s=90)
        messages = site.api.get("/v1/gateways/history", query={"router": router})["changes"]
        moves = [(one["to"], one["cause"]) for one in messages if one["at_ms"] >= begin_ms]
        assert len(moves) <= FLAPS, "the router does not move with every flap"
        fault = LinkDown(lab=site.lab, node="g2", interface="eth1")
        fault.inject()
        eventually_sync(lambda: site.bound()[router] != "g2", within_s=20)
        healed_s = time.monotonic()
        fault.heal()
        eventually_sync(lambda: site.bound()[router] == "g2", within_s=90)
        assert time.monotonic() - healed_s >= 2 * HOLD_DOWN_S, "a repeated failure doubles the hold-down"
        eventually_sync(lambda: not site.unreached(), within_s=20)
    finally:
        site.apply(f"kind: Router\nname: {router}\nspec: {spec % 'manual'}\n")


def test_gateways_on_different_layer_2_segments_are_reported(site: Four) -> None:
    """One gateway sees a different upstream router with the same address, as if it were miscabled."""
    fabric = site.lab.fabric.require_init()
    (port,) = (cable.port for cable in site.lab.veth_pairs(site.lab.node("g2")) if cable.interface == "eth1")

    def link(*words: str) -> str:
        return wiring.in_network_of(fabric, ["ip", *words]).checked(subject="fabric").stdout

    link("link", "add", "elsewhere", "type", "bridge", "forward_delay", "0")
    try:
        link("address", "add", "172.16.0.254/24", "dev", "elsewhere")
        link("link", "set", "elsewhere", "up")
        link("link", "set", port, "master", "elsewhere")
        mac = link("-o", "link", "show", "elsewhere").partition("link/ether ")[2].split()[0]

        def named() -> bool:
            found = site.cli("check", "-o", "json").json["findings"]
            messages = {one["subject"]: one["message"] for one in found if one["rule"] == "gateway.not_one_l2"}
            return f"g2 sees {mac}" in messages.get("ExternalNetwork/public", "")

        eventually_sync(lambda: quiet(named), within_s=20)
    finally:
        link("link", "set", port, "master", wiring.OUTSIDE_SWITCH)
        link("link", "del", "elsewhere")
    eventually_sync(lambda: "not_one_l2" not in site.cli("check", "-o", "json").out, within_s=20)


STALLS = """
import os, sys, time
os.sched_setaffinity(0, {int(sys.argv[1])})
os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(2))
end_s = time.monotonic() + 60
while time.monotonic() < end_s:
    stall_s = time.monotonic() + 0.25
    while time.monotonic() < stall_s:
        pass
    time.sleep(0.75)
"""


@contextlib.contextmanager
def cpu_starved(site: RunningCluster, name: str) -> Iterator[None]:
    """Periodically deprive a host's ovs-vswitchd of its CPU for a quarter of a second."""
    pid = site.lab.node(name).daemon("vswitchd").pid
    before = os.sched_getaffinity(pid)
    one = max(before)
    stalls = subprocess.Popen([sys.executable, "-c", STALLS, str(one)], start_new_session=True)
    try:
        allow(pid, {one})
        yield
    finally:
        stalls.kill()
        stalls.wait(timeout=10)
        allow(pid, before)


def allow(pid: int, cpus: set[int]) -> None:
    """Restrict every thread of a process to these CPUs."""
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(ProcessLookupError):  # the thread has exited
            os.sched_setaffinity(int(thread.name), cpus)


def test_bfd_is_slowed_for_a_busy_host_and_status_names_it(site: Four) -> None:
    original = site.api.get(f"/v1/objects/Cluster/{site.lab.name}")["spec"]
    fast = Timers.FAST

    def declare(spec: dict[str, object]) -> None:
        site.apply(json.dumps({"kind": "Cluster", "name": site.lab.name, "spec": spec}))

    def interval_ms() -> int:
        (options,) = site.nb("NB_Global", "options")
        return int(options["options"]["bfd-min-rx"])

    def is_slowed() -> bool:
        requested = interval_ms()
        tunnels = site.vswitch("g1", "Interface", "bfd", where=["type=geneve"])
        assert {row["bfd"].get("min_rx") for row in tunnels if row["bfd"].get("enable") == "true"} == {str(requested)}
        warned = site.status().get("warnings", ())
        assert any(one.startswith("BFD detects") and "g1 is so busy" in one for one in warned), warned
        assert any(one.startswith("BFD between g1") and "not the network" in one for one in warned), warned
        return fast.bfd.min_rx_ms < requested <= 4 * fast.bfd.min_rx_ms

    try:
        declare({**original, "timers": fast.value})
        eventually_sync(lambda: interval_ms() <= 4 * fast.bfd.min_rx_ms, within_s=20)
        with cpu_starved(site, "g1"):
            eventually_sync(lambda: quiet(is_slowed), within_s=30, every_s=0.2)
    finally:
        declare(original)
    eventually_sync(lambda: not site.unreached(), within_s=30)
