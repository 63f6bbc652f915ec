"""What continues and what stops while no SB member is reachable, measured with real packets.

Each case is a row of the table in docs/explanation/databases-down.md.
"""

import logging
import re
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import replace
from functools import partial

import pytest
from tests.lab.cluster.gateways.outside_changes_support import replace_upstream
from tests.lab.cluster.networks.dns_support import BLUE, dhcp_settings, found
from tests.lab.cluster.site import (
    ADDRESS,
    DISTRIBUTED,
    DUAL_PUBLIC,
    FLOATING,
    OUTSIDE,
    SMALL,
    SMALL_LAB_FILE,
    RunningCluster,
    own_address6,
    ping,
)
from tests.lab.cluster.workloads.load_balancer_targets_support import holding
from tests.lab.gateways.takeover_support import tell_northd
from tests.lab.labs import Topology, or_skip
from tests.lab.listening import is_served, serving
from tests.waiting import eventually_sync

from ovenbird.host.openflow.neighbor_flows import COOKIE, LEASE_S, LOCAL_COOKIE, SHARED_COOKIE
from ovenbird.plan.capabilities import Internals
from ovenbird.plan.chassis.neighbors import LIFETIME_S, REPEAT_S
from ovenbird.process.daemons.supervisor import DAEMON_START_FAILED
from ovenbird.process.system.reserve import BLOCK_BYTES, MIN_BYTES
from ovenbird_lab.lab.faults import DiskFull, Kill, Partition, PowerOff, heal
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node, Workload

SOON_S = 5.0
"""A case that has not worked within this time, multiplied for a busy machine, has stopped."""
VIP, BALANCED, PREFIX6 = "192.168.1.60", "172.16.0.183", "2001:db8:2::/64"
ADDED = f"""
{DUAL_PUBLIC}
---
{BLUE.format(f", domain: blue.example, dns: [{OUTSIDE}]")}
---
{{kind: Network, name: green, spec: {{cidr: 192.168.2.0/24, cidr6: "{PREFIX6}", router: r1}}}}
---
{{kind: Port, name: vip, spec: {{network: blue, address: {VIP}, holders: [vm1, vm3]}}}}
---
kind: LoadBalancer
name: checked
spec:
  network: public
  address: {BALANCED}
  health_check: {{interval_s: 1, timeout_s: 1, failures: 2, successes: 1}}
  ports: [{{port: 80, targets: [{{port: vm1, target_port: 8080}}, {{port: vm2, target_port: 8080}}]}}]
"""
_numbers = iter(range(20, 100))
_log = logging.getLogger(__name__)


def _prepare(lab: Lab) -> None:
    assert SMALL.prepare is not None
    SMALL.prepare(lab)
    RunningCluster(lab).apply(ADDED)


pytestmark = [pytest.mark.lab, pytest.mark.topology(replace(SMALL, prepare=_prepare))]


class Machine:
    """A machine on the external network, with a MAC address of its own."""

    def __init__(self, site: RunningCluster, number: int) -> None:
        self._outside, self._name = site.outside, f"m{number}"
        self.address, self.address6 = f"172.16.0.{number}", f"2001:db8::1:{number}"
        self._router6 = site.api.get("/v1/objects/Router/r1")["addresses6"][0]

    def start(self) -> None:
        """Connect it with a random MAC address, without sending anything."""
        name = self._name
        self._sh(f"ip netns add {name}; ip link add {name} type veth peer name {name} netns {name}")
        self._sh(f"ip link set {name} addrgenmode none up; ovs-vsctl add-port br-trunk {name}")
        self._sh(
            f"ip -n {name} link set {name} addrgenmode none up; ip -n {name} addr add {self.address}/24 dev {name}"
        )
        self._sh(f"ip -n {name} addr add {self.address6}/64 dev {name} nodad")
        self._sh(f"ip -n {name} route add {PREFIX6} via {self._router6}")

    def replace(self) -> None:
        """Replace it with another machine that has the same IP addresses."""
        self.remove()
        self.start()

    def remove(self) -> None:
        self._sh(f"ovs-vsctl --if-exists del-port {self._name}")
        self._sh(f"ip link del {self._name} || :; ip netns del {self._name} || :")

    def reaches(self, target: str) -> bool:
        return self._outside.run(["ip", "netns", "exec", self._name, "ping", "-nc1", "-W1", target]).status == 0

    def announce(self) -> None:
        self._sh(f"ip netns exec {self._name} arping -q -U -c1 -I {self._name} {self.address}")

    def _sh(self, script: str) -> None:
        self._outside.run(["sh", "-ec", script], timeout_s=10).checked(subject=script)


@pytest.fixture
def machines(breakable: RunningCluster) -> Iterator[Callable[[], Machine]]:
    """Starts machines that no router has heard from."""
    with ExitStack() as stack:

        def start() -> Machine:
            machine = Machine(breakable, next(_numbers))
            stack.callback(machine.remove)
            machine.start()
            return machine

        yield start


def lose_databases(site: RunningCluster) -> None:
    """Power off the central host, and wait until both gateways have noticed."""
    gateways = [site.lab.node(name) for name in ("g1", "g2")]
    # A relay lags after an earlier outage.
    eventually_sync(lambda: all(_has_current_relay(site, each) for each in gateways), within_s=20)
    PowerOff(lab=site.lab, node="c1").inject()
    eventually_sync(lambda: all(map(_uses_copy, gateways)), within_s=20)


def _has_current_relay(site: RunningCluster, node: Node) -> bool:
    """Compare the contents, because a relay calls itself connected for 30 s after it has lost its source."""
    relay = ["ovn-sbctl", "--timeout=5", "--no-leader-only", "--db=unix:/run/ovn/ovnsb_relay.sock"]
    known = node.run([*relay, "--bare", "--columns=ip", "list", "MAC_Binding"])
    return known.ok and set(known.stdout.split()) == {row["ip"] for row in site.sb("MAC_Binding", "ip")}


def _uses_copy(node: Node) -> bool:
    return (
        "copy" in node.run(["ovs-vsctl", "--timeout=5", "get", "Open_vSwitch", ".", "external_ids:ovn-remote"]).stdout
    )


def working(cases: Mapping[str, Callable[[], object]], *, within_s: float = SOON_S) -> set[str]:
    """Try all cases side by side, and return the names of those that work before the deadline."""

    def works(name: str) -> bool:
        began_s = time.monotonic()
        with suppress(AssertionError):
            eventually_sync(cases[name], within_s=within_s, every_s=0.3)
            _log.info("%s: works after %.1f s", name, time.monotonic() - began_s)
            return True
        return False

    with ThreadPoolExecutor(len(cases)) as pool:
        return {name for name, is_working in zip(cases, pool.map(works, cases), strict=True) if is_working}


def stopped(cases: Mapping[str, Callable[[], object]], *, within_s: float = SOON_S) -> set[str]:
    return cases.keys() - working(cases, within_s=within_s)


def _is_ovn_23_03(site: RunningCluster) -> bool:
    return "ovn-controller 23.03" in site.outside.run(["ovn-controller", "--version"]).stdout


def _three(site: RunningCluster) -> tuple[Workload, Workload, Workload]:
    """Return the workloads with SNAT (on n1), a floating IP and IPv6 (on n2), and a distributed floating IP (on n2)."""
    return site.workload("vm1"), site.workload("vm2"), site.workload("vm3")


def test_new_neighbors_are_learned_and_no_flow_outlasts_the_outage_or_the_agent(
    breakable: RunningCluster, machines: Callable[[], Machine]
) -> None:
    site, (vm1, vm2, vm3) = breakable, _three(breakable)
    active, standby = site.active("r1"), site.standby("r1")
    address6, known, new, after_failover = own_address6(vm2), machines(), machines(), machines()
    cases = {
        "to a floating IP": partial(machines().reaches, FLOATING),
        "to a distributed floating IP": partial(machines().reaches, DISTRIBUTED),
        "to IPv6": partial(machines().reaches, address6),
        "from SNAT": partial(ping, vm1, new.address),
        "from a distributed floating IP": partial(ping, vm3, machines().address),
        "from IPv6": partial(ping, vm2, machines().address6),
    }
    old = {"known": partial(ping, vm1, known.address), "known IPv6": partial(ping, vm2, known.address6)}
    assert not stopped(old)
    assert not _agent_flows(site, "n1")
    lose_databases(site)
    assert not stopped(cases | old)

    # Longer than any flow of the agent lasts unless it is renewed.
    count = LIFETIME_S + 10
    with ThreadPoolExecutor(2) as pool:
        lost_new, lost_known = pool.map(partial(_lost_pings, vm1, count), (new, known))
    assert not lost_new, f"for comparison, the known neighbor lost {lost_known}"

    PowerOff(lab=site.lab, node=active).inject()
    later = {"after a failover": partial(ping, vm1, after_failover.address), "as before": cases["from SNAT"]}
    assert not stopped(later)

    Kill(lab=site.lab, node="n2", daemon="agent").inject()
    assert _agent_flows(site, "n1") and _agent_flows(site, "n2")
    site.lab.power_on("c1")
    eventually_sync(lambda: not _agent_flows(site, "n2"), within_s=LEASE_S, every_s=1)
    eventually_sync(lambda: not _agent_flows(site, "n1") + _agent_flows(site, standby), within_s=30, every_s=1)
    assert not stopped(later)


def _lost_pings(workload: Workload, count: int, machine: Machine) -> set[int]:
    shown = workload.run(["ping", "-n", f"-c{count}", "-W5", machine.address], timeout_s=2 * count).stdout
    return set(range(1, count + 1)) - set(map(int, re.findall(r"icmp_seq=(\d+) ttl", shown)))


def _agent_flows(site: RunningCluster, node: str) -> int:
    shown = site.lab.node(node).run(["ovs-ofctl", "dump-flows", "br-int"]).checked().stdout
    return sum(shown.count(f" cookie={cookie:#x}") for cookie in (COOKIE, SHARED_COOKIE, LOCAL_COOKIE))


def test_known_neighbors_stay_reachable_if_sb_returns_to_a_compute_host_before_the_gateway(
    breakable: RunningCluster, machines: Callable[[], Machine]
) -> None:
    site, vm1, known = breakable, breakable.workload("vm1"), machines()
    assert not stopped({address: partial(ping, vm1, address) for address in (OUTSIDE, known.address)})
    lose_databases(site)
    assert not _lost_pings(vm1, round(REPEAT_S) + 2, known)  # until the gateway has repeated its bindings
    delay = Partition(lab=site.lab, nodes=("g1", "g2"), peers=("c1",))
    delay.inject()
    site.lab.power_on("c1")

    def has_lost_bindings() -> bool:
        # As ovn-northd does after an outage that was longer than the age limit.
        site.lab.node("c1").run(["ovn-sbctl", "--timeout=1", "--all", "destroy", "MAC_Binding"])
        table, _ = Internals(site.controller("n1", "version").split()[1]).neighbor_tables
        flows = site.lab.node("n1").run(["ovs-ofctl", "dump-flows", "br-int", f"table={table}"]).checked()
        return "priority=100," not in flows.stdout

    eventually_sync(has_lost_bindings, within_s=30)
    assert ping(vm1, OUTSIDE) and ping(vm1, known.address)

    # The next outage: the agent's flows have expired, and no packet has made OVN resolve the neighbors.
    delay.heal()
    eventually_sync(lambda: not _agent_flows(site, "n1"), within_s=40, every_s=1)
    eventually_sync(lambda: {OUTSIDE, known.address} <= _stored_macs(site).keys(), within_s=15)
    outage = Partition(lab=site.lab, nodes=("c1",))
    outage.inject()
    assert ping(vm1, OUTSIDE) and ping(vm1, known.address)
    outage.heal()
    hosts = ("n1", "n2", "g1", "g2")
    eventually_sync(lambda: not any(_agent_flows(site, name) for name in hosts), within_s=40, every_s=1)
    assert ping(vm1, OUTSIDE) and ping(vm1, known.address), "OVN resolves them again"


def _stored_macs(site: RunningCluster) -> dict[str, str]:
    return {row["ip"]: row["mac"] for row in site.sb("MAC_Binding", "ip", "mac")}


def test_sb_gets_the_neighbors_that_were_learned_after_a_failover_without_it(
    breakable: RunningCluster, machines: Callable[[], Machine]
) -> None:
    site, vm1, changed, new = breakable, breakable.workload("vm1"), machines(), machines()
    active = site.active("r1")
    assert working({"before": partial(ping, vm1, changed.address)})
    old_mac = _stored_macs(site)[changed.address]
    lose_databases(site)
    PowerOff(lab=site.lab, node=active).inject()
    assert working({"new": partial(ping, vm1, new.address)})
    changed.replace()
    changed.announce()
    assert working({"changed": partial(ping, vm1, changed.address)})
    for machine in (changed, new):
        machine.remove()  # so that OVN cannot learn them again
    site.lab.power_on("c1")
    eventually_sync(lambda: not _uses_copy(site.lab.node("g2" if active == "g1" else "g1")), within_s=30)
    eventually_sync(lambda: new.address in _stored_macs(site), within_s=15)
    assert _stored_macs(site)[changed.address] != old_mac


def test_changed_neighbors_are_learned_unless_they_stay_silent(
    breakable: RunningCluster, machines: Callable[[], Machine]
) -> None:
    site, (vm1, vm2, vm3) = breakable, _three(breakable)
    own_address6(vm2)
    announcing, asking, silent = machines(), machines(), machines()
    cases = {
        "sends gratuitous ARP": partial(ping, vm1, announcing.address),
        "resolves the router": partial(ping, vm1, asking.address),
        "resolves the router, IPv6": partial(ping, vm2, asking.address6),
        "sends nothing": partial(ping, vm1, silent.address),
        "upstream router": partial(ping, vm1, OUTSIDE),
        "upstream router, distributed": partial(ping, vm3, OUTSIDE),
    }
    assert not stopped(cases)
    lose_databases(site)
    for machine in (announcing, asking, silent):
        machine.replace()
    announcing.announce()
    for target in (FLOATING, own_address6(vm2)):
        asking.reaches(target)
    replace_upstream(site, "set bridge br-trunk other-config:hwaddr=02:00:00:00:72:01")
    try:
        assert stopped(cases) == {"sends nothing"}
    finally:
        replace_upstream(site, "remove bridge br-trunk other-config hwaddr")


def lose_northd(site: RunningCluster) -> None:
    """Pause it, because the agent would replace one that is stopped or dead."""
    tell_northd(site.lab.node("c1"), "pause")


@pytest.mark.parametrize("lose", [lose_databases, lose_northd])
def test_services_continue_but_do_not_follow_moves_and_failures(
    breakable: RunningCluster, lose: Callable[[RunningCluster], None]
) -> None:
    site, (vm1, vm2, vm3) = breakable, _three(breakable)

    def always_served() -> bool:
        return all(is_served(site.outside, BALANCED, 80) for _ in range(20))

    def online() -> int:
        return [row["status"] for row in site.sb("Service_Monitor", "status")].count("online")

    cases = {
        "between networks": partial(ping, vm1, ADDRESS["vm2"]),
        "DHCP": lambda: "blue.example" in dhcp_settings(site, "vm1"),
        "DNS": lambda: ADDRESS["vm3"] in found(site, "vm1", "ahostsv4", "vm3"),
        "router solicitation": lambda: _solicits(vm2),
        "virtual IP, from its network": lambda: ping(vm3, VIP),
        "virtual IP, from another network": partial(ping, vm2, VIP),
        "load balancer": always_served,
    }
    with serving(vm1, "::", 8080), ExitStack() as stack:
        stack.callback(tell_northd, site.lab.node("c1"), "resume")
        with serving(vm2, "::", 8080), holding(vm1, VIP):
            eventually_sync(lambda: online() == 2, within_s=20)
            assert not stopped(cases)
            lose(site)
            assert not stopped(cases)
        with holding(vm3, VIP):
            after = {
                "moved virtual IP, from its network": partial(ping, vm1, VIP),
                "moved virtual IP, from another network": partial(ping, vm2, VIP),
                "load balancer with a failed target": always_served,
            }
            expected = {"moved virtual IP, from its network"}
            if lose is lose_northd and not _is_ovn_23_03(site):
                expected.add("moved virtual IP, from another network")
            assert working(after) == expected


def _solicits(workload: Workload) -> str:
    """Restart IPv6, and return the address that a router advertisement then provides."""
    setting = "net.ipv6.conf.eth0.disable_ipv6"
    workload.run(["sysctl", "-qw", f"{setting}=1", f"{setting}=0"]).checked()
    return own_address6(workload)


def restart(site: RunningCluster, node: str, daemon: str) -> None:
    fault = Kill(lab=site.lab, node=node, daemon=daemon)
    fault.inject()
    fault.verify_injected()
    fault.heal()  # nothing else starts an agent
    eventually_sync(fault.is_back, within_s=20)


def reboot(site: RunningCluster, node: str) -> None:
    site.lab.power_off(node)
    site.lab.power_on(node)


def test_compute_host_forwards_while_it_has_its_flows_and_again_when_sb_returns(breakable: RunningCluster) -> None:
    site, vm1 = breakable, breakable.workload("vm1")
    cases = {"packets": partial(ping, vm1, OUTSIDE), "DHCP": lambda: dhcp_settings(site, "vm1")}
    cases["DNS"] = lambda: ADDRESS["vm3"] in found(site, "vm1", "ahostsv4", "vm3")
    assert not stopped(cases)
    lose_databases(site)
    restart(site, "n2", "ovs-vswitchd")
    restart(site, "n1", "ovn-controller")
    cases["ovs-vswitchd"] = partial(ping, site.outside, FLOATING)
    assert stopped(cases, within_s=15) == {"ovs-vswitchd", "DNS", *(["DHCP"] if _is_ovn_23_03(site) else [])}
    assert working({"packets, later": cases["packets"]})
    reboot(site, "n1")
    heal(site.lab)
    assert not stopped(cases, within_s=60)


def test_last_gateway_forwards_again_after_restarts_and_a_reboot(breakable: RunningCluster) -> None:
    site, cases = breakable, {"packets": partial(ping, breakable.workload("vm1"), OUTSIDE)}
    active, standby = site.active("r1"), site.standby("r1")
    lose_databases(site)
    PowerOff(lab=site.lab, node=active).inject()
    assert working(cases)
    for daemon in ("ovn-controller", "ovs-vswitchd"):
        restart(site, standby, daemon)
        assert working(cases, within_s=15), daemon
    reboot(site, standby)
    assert working(cases, within_s=15)
    since_boot = site.lab.node(standby).logs()["agent"].read_text().rpartition('"agent.started"')[2]
    assert DAEMON_START_FAILED not in since_boot


_CENTRAL_GATEWAYS = SMALL_LAB_FILE.replace("[gateway]", "[central, gateway]")


def _move_conf_db_to_var_lib(site: RunningCluster, node: Node) -> None:
    """Put it where Debian's package does, on the disk of the databases."""
    script = "mv /etc/openvswitch/conf.db /var/lib/openvswitch/; ln -s /var/lib/openvswitch/conf.db /etc/openvswitch/"
    node.run(["sh", "-ec", f"{script}; sync -f /var/lib"]).checked(subject="conf.db")
    reboot(site, node.name)
    site.settled()


def _has_reserve(node: Node) -> bool:
    shown = node.run(["stat", "--dereference", "--format=%b %s", "/etc/openvswitch/conf.db"]).stdout
    blocks, size = map(int, shown.split())
    return blocks * BLOCK_BYTES - size >= MIN_BYTES


def test_reserve_of_conf_db_is_refilled_soon_after_ovsdb_server_has_freed_it(whole: RunningCluster) -> None:
    """A compaction frees it, and so does the first write after a start."""
    node = whole.lab.node("n2")
    for _ in range(3):
        node.run(["ovs-appctl", "--target=ovsdb-server", "ovsdb-server/compact"]).checked(subject="conf.db")
        eventually_sync(lambda: _has_reserve(node), within_s=2)


@pytest.mark.topology(Topology.of(_CENTRAL_GATEWAYS, prepare=SMALL.prepare))
def test_gateway_takes_over_when_full_disks_have_stopped_the_databases(breakable: RunningCluster) -> None:
    site, cases = breakable, {"packets": partial(ping, breakable.outside, FLOATING)}
    active, standby = site.active("r1"), site.lab.node(site.standby("r1"))
    _move_conf_db_to_var_lib(site, standby)
    eventually_sync(lambda: _has_current_relay(site, standby), within_s=20)
    for name in (active, standby.name):
        fault = or_skip(DiskFull(lab=site.lab, node=name))
        fault.inject()
    # More than is left in the last block of conf.db.
    filler = ["ovs-vsctl", "--timeout=5", "--no-wait", "set", "Open_vSwitch", ".", f"external_ids:test={'x' * 8192}"]
    standby.run(filler).checked(subject="conf.db")
    eventually_sync(lambda: _uses_copy(standby), within_s=20)
    PowerOff(lab=site.lab, node=active).inject()
    assert working(cases)
    for daemon in ("agent", "ovn-controller", "ovs-vswitchd", "ovnsb_copy"):
        restart(site, standby.name, daemon)
        assert working(cases, within_s=15), daemon
