"""External machines are replaced or fail: upstream routers, servers and next hops. Verified with real traffic."""

import json
from collections.abc import Iterator

import pytest
from tests.lab.cluster.gateways.failover_support import PORTS
from tests.lab.cluster.gateways.outside_changes_support import HARDWARE_ADDRESS, _outside, replace_upstream
from tests.lab.cluster.site import DECLARED, FULL, OUTSIDE, OUTSIDE6, VLAN, RunningCluster, own_address6, ping
from tests.releases import OVN
from tests.waiting import eventually_sync, stays_true

from ovenbird.model.lenient_json import from_json
from ovenbird.model.reports.facts import CheckResult, HostFacts, State
from ovenbird.process.waiting import attempts
from ovenbird_lab.lab.faults import LinkDown
from ovenbird_lab.lab.node import restart_agent

pytestmark = [pytest.mark.lab, pytest.mark.topology(FULL)]

MACHINES = {"m1": "172.16.0.50", "m2": "172.16.0.51"}
"""Each is a network namespace on the upstream host's switch. Both are next hops for FAR."""
SERVER, FAR = "172.16.0.60", "10.50.0.0/16"
SERVER6 = "2001:db8::60"
PREFIXED_SERVERS = f"{SERVER}/24", f"{SERVER6}/64"
FOUND_S = 30
"""The manual promises this time for a replaced server."""
BEHIND = [f"10.50.0.{number}" for number in range(1, 9)]
SOON_S = 10
ADDED = """
{kind: Network, name: changing, spec: {cidr: 192.168.71.0/24, cidr6: "2001:db8:71::/64", router: r1}}
---
{kind: Port, name: vm71, spec: {network: changing}}
"""


@pytest.fixture(scope="module")
def changing(whole: RunningCluster) -> Iterator[RunningCluster]:
    """The cluster with two external machines, a route through each, and a workload with IPv6."""
    site = whole
    public, r1 = (_spec(site, *key) for key in (("ExternalNetwork", "public"), ("Router", "r1")))
    _apply(site, "ExternalNetwork", "public", {**public, "cidr6": "2001:db8::/64", "gateway6": OUTSIDE6})
    _apply(site, "Router", "r1", {**r1, "routes": [{"to": FAR, "via": via} for via in MACHINES.values()]})
    site.apply(ADDED)
    where = {"port": "vm71", "node": "n1", "spec": {"type": "namespace", "address": "dhcp"}}
    site.api.post("/v1/attachments", where)
    for name, address in MACHINES.items():
        _outside(site, f"ip netns add {name}; ovs-vsctl add-port br-trunk {name} -- set interface {name} type=internal")
        _outside(site, f"ip link set {name} netns {name}; ip -n {name} link set lo up; ip -n {name} link set {name} up")
        _outside(site, f"ip -n {name} addr add {address}/24 dev {name}; ip -n {name} route add local {FAR} dev lo")
    _add_return_route(site)
    original_mac = site.outside.run(["cat", HARDWARE_ADDRESS], timeout_s=10).stdout
    try:
        yield site
    finally:
        if site.outside.run(["cat", HARDWARE_ADDRESS], timeout_s=10).stdout != original_mac:
            replace_upstream(site, "remove bridge br-trunk other-config hwaddr")
        for name in MACHINES:
            _outside(site, f"ovs-vsctl del-port br-trunk {name}; ip netns del {name}")
        site.api.delete("/v1/attachments/vm71")
        site.delete(("Port", "vm71"))
        site.delete(("Network", "changing"))
        _apply(site, "Router", "r1", r1)
        site.apply(DECLARED)
        site.settled()


def _add_return_route(site: RunningCluster) -> None:
    """Add the upstream router's route to the workload's IPv6 network."""
    (address6,) = site.api.get("/v1/objects/Router/r1")["addresses6"]
    _outside(site, f"ip -6 route replace 2001:db8:71::/64 via {address6}")


def _spec(site: RunningCluster, kind: str, name: str) -> dict[str, object]:
    spec = site.api.get(f"/v1/objects/{kind}/{name}")["spec"]
    return {key: value for key, value in spec.items() if value is not None}


def _apply(site: RunningCluster, kind: str, name: str, spec: dict[str, object]) -> None:
    site.apply(json.dumps({"kind": kind, "name": name, "spec": spec}))


def test_new_mac_of_the_upstream_router_is_learned_immediately(changing: RunningCluster) -> None:
    vm = changing.lab.node("n1").workload("vm71")
    own_address6(vm)
    for target in (OUTSIDE, OUTSIDE6):
        eventually_sync(lambda target=target: ping(vm, target), within_s=20)
    replace_upstream(changing, "set bridge br-trunk other-config:hwaddr=02:00:00:00:71:01")
    _add_return_route(changing)
    for target in (OUTSIDE, OUTSIDE6):
        eventually_sync(lambda target=target: ping(vm, target), within_s=SOON_S)


def macs_of(site: RunningCluster, address: str) -> set[str]:
    return {row["mac"] for row in site.sb("MAC_Binding", "mac", where=[f'ip="{address}"'])}


def mac_of(site: RunningCluster, machine: str) -> str:
    return site.outside.workload(machine).run(["cat", f"/sys/class/net/{machine}/address"]).stdout.strip()


def test_server_that_is_replaced_silently_is_found(changing: RunningCluster) -> None:
    site, vm = changing, changing.lab.node("n1").workload("vm71")
    own_address6(vm)
    (router6,) = site.api.get("/v1/objects/Router/r1")["addresses6"]

    def move_to(machine: str) -> None:
        _outside(site, f"ip -n {machine} addr add {SERVER}/24 dev {machine}")
        _outside(site, f"ip -n {machine} addr add {SERVER6}/64 dev {machine} nodad")
        _outside(site, f"ip -n {machine} -6 route replace default via {router6}")

    def remove_from(machine: str) -> None:
        _outside(site, "; ".join(f"ip -n {machine} addr del {one} dev {machine}" for one in PREFIXED_SERVERS))

    move_to("m1")
    eventually_sync(lambda: ping(vm, SERVER) and ping(vm, SERVER6), within_s=10)
    remove_from("m1")
    move_to("m2")
    try:
        assert any(ping(vm, SERVER) and ping(vm, SERVER6) for _ in attempts(FOUND_S, 0.5))
    finally:
        remove_from("m2")


def test_routers_have_no_aging_unless_an_operator_turns_it_on(changing: RunningCluster) -> None:
    site, key = changing, "mac_binding_age_threshold"

    def threshold() -> str | None:
        (row,) = site.nb("Logical_Router", "options", where=["name=r1"])
        return row["options"].get(key)

    def set_threshold(value: int) -> None:
        argv = ["ovn-nbctl", "--no-leader-only", "--timeout=5", "set", "Logical_Router", "r1", f"options:{key}={value}"]
        site.central().run(argv, timeout_s=10).checked()

    def is_warned() -> bool:
        return any(one["rule"] == "router.mac_binding_aging" for one in site.api.get("/v1/check")["findings"])

    assert (threshold(), is_warned()) == (None, False)
    set_threshold(300)
    stays_true(lambda: threshold() == "300", for_s=3)
    assert is_warned() == (OVN == "25.03.0")
    set_threshold(30)  # what earlier versions wrote
    eventually_sync(lambda: threshold() is None, within_s=10)


def test_upstream_router_that_ignores_arp_keeps_its_binding(
    changing: RunningCluster, breakable: RunningCluster
) -> None:
    site, vm = changing, changing.workload("vm1")
    assert ping(vm, OUTSIDE)
    with site.upstream_drops("arp operation request"):
        stays_true(lambda: ping(vm, OUTSIDE), for_s=50)


def test_announcement_wins_over_a_former_master_that_still_answers(
    changing: RunningCluster, breakable: RunningCluster
) -> None:
    site, vm, master = changing, changing.workload("vm1"), changing.outside.workload("m1")
    assert ping(vm, OUTSIDE)
    (former,), new = macs_of(site, OUTSIDE), mac_of(site, "m1")
    _outside(site, f"ip -n m1 addr add {OUTSIDE}/32 dev m1")
    # Its own requests would announce the former master again, as in stock OVN.
    silence = "table arp former { chain c { type filter hook output priority 0; arp operation request drop; }; }"
    _outside(site, f"nft '{silence}'")
    try:
        master.run(["arping", "-U", "-c1", "-I", "m1", OUTSIDE])
        eventually_sync(lambda: macs_of(site, OUTSIDE) == {new}, within_s=2)
        stays_true(lambda: macs_of(site, OUTSIDE) == {new}, for_s=5)
        # Neither a gateway that takes over nor an agent that starts has seen the announcement.
        standby = site.standby("r1")
        restart_agent(site.lab.node(standby))
        site.settled()
        home = site.active("r1")
        for gateway in (standby, home):
            eventually_sync(
                lambda to=gateway: site.cli("gateway", "move", "r1", "--to", to, "--wait").status == 0, within_s=20
            )
            stays_true(lambda: macs_of(site, OUTSIDE) == {new}, for_s=3)
    finally:
        _outside(site, f"nft delete table arp former; ip -n m1 addr del {OUTSIDE}/32 dev m1")
    eventually_sync(lambda: macs_of(site, OUTSIDE) == {former}, within_s=2)


def test_ecmp_route_with_a_dead_next_hop_is_withdrawn_and_restored(changing: RunningCluster) -> None:
    site, vm = changing, changing.workload("vm1")

    def all_answer() -> bool:
        return all(ping(vm, target) for target in BEHIND)

    def hops() -> set[str]:
        return {row["nexthop"] for row in site.nb("Logical_Router_Static_Route", "nexthop", where=[f"ip_prefix={FAR}"])}

    def has_answered_probes() -> bool:
        checks = from_json(HostFacts, site.facts(site.active("r1"))).fitness.physnets["ext"]
        return checks.get(f"route via {MACHINES['m1']} in public", CheckResult()).state is State.OK

    eventually_sync(all_answer, within_s=20)
    eventually_sync(has_answered_probes, within_s=20)
    assert hops() == set(MACHINES.values())
    _outside(site, "ip -n m1 link set m1 down")
    eventually_sync(all_answer, within_s=2 * SOON_S)
    assert hops() == {MACHINES["m2"]}
    expected = f"the route to {FAR} via {MACHINES['m1']} is withdrawn"
    controller = site.lab.node(site.status()["controller"]["leader"])
    server = ("--server", str(controller.path("/run/ovenbird/api.sock")))
    eventually_sync(lambda: expected in site.cli(*server, "status").out, within_s=5)
    assert expected in site.cli(*server, "describe", "router", "r1").out
    _outside(site, "ip -n m1 link set m1 up")
    eventually_sync(lambda: hops() == set(MACHINES.values()), within_s=30)


def test_dead_next_hop_of_another_network_does_not_keep_a_router_on_a_gateway_without_carrier(
    breakable: RunningCluster,
) -> None:
    site, other = breakable, f"vlan{VLAN}"
    active, standby = site.active("r1"), site.standby("r1")

    def is_down() -> bool:
        bad = [what for one in site.status().get("fitness", ()) for what in one["bad"]]
        return sum("next hop of tenant-uplink" in what for what in bad) == 2

    _outside(site, f"ip link set {other} down")
    try:
        eventually_sync(is_down, within_s=15)
        LinkDown(lab=site.lab, node=active, interface="eth1").inject()
        eventually_sync(lambda: site.bound_to(PORTS["r1"]) == standby, within_s=SOON_S)
        eventually_sync(lambda: ping(site.workload("vm1"), OUTSIDE), within_s=SOON_S)
        reasons = {one["name"]: one["why"] for one in site.api.get("/v1/gateways")["gateways"]}
        assert "eth1 has no carrier" in reasons[active]
        assert OUTSIDE not in reasons[standby], "it passes all checks that routers of the other network require"
        assert "(for tenant)" in reasons[standby]
    finally:
        _outside(site, f"ip link set {other} up")
