"""Attached ports: changed declarations reach the workload, and port security passes only the allowed traffic.

near n1, far n2   apps    192.168.40.0/24, fd40:1::/64    on r1
other n2          others  192.168.41.0/24, fd41:1::/64    on r1
"""

import json
import signal
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

import pytest
from tests.lab.cluster.site import DECLARED, R1, RunningCluster, own_address6, ping
from tests.waiting import eventually_sync

from ovenbird_lab.lab.node import Workload

pytestmark = pytest.mark.lab
WHERE = {"near": "n1", "far": "n2", "other": "n2"}
NETWORKS = """
kind: Network
name: apps
spec: {cidr: 192.168.40.0/24, cidr6: "fd40:1::/64", router: r1}
---
kind: Network
name: others
spec: {cidr: 192.168.41.0/24, cidr6: "fd41:1::/64", router: r1}
"""
PORTS = """
kind: Port
name: near
spec: {network: apps, address: 192.168.40.11}
---
kind: Port
name: far
spec: {network: apps, address: 192.168.40.12}
---
kind: Port
name: other
spec: {network: others, address: 192.168.41.13}
"""
ROUTER = f"{{external: {{network: public, address: {R1}}}, gateways: {{failback_delay_s: 5}}"


@pytest.fixture(scope="module")
def plugged(whole: RunningCluster) -> Iterator[RunningCluster]:
    """The cluster with three more workloads: `near` and `far` with DHCP, and `other` with a static address."""
    whole.apply(f"{NETWORKS}---{PORTS}")
    try:
        for port, node in WHERE.items():
            spec = {"type": "namespace", "address": "static" if port == "other" else "dhcp"}
            whole.api.post("/v1/attachments", {"port": port, "node": node, "spec": spec})
        eventually_sync(lambda: all(state(whole, port) == "attached" for port in WHERE), within_s=20)
        yield whole
    finally:
        whole.apply(DECLARED)
        for port in WHERE:
            whole.api.delete(f"/v1/attachments/{port}")
        whole.delete(*(("Port", port) for port in WHERE), ("Network", "apps"), ("Network", "others"))


@pytest.fixture
def site(plugged: RunningCluster) -> Iterator[RunningCluster]:
    """The same cluster. The original declarations are restored after the test."""
    yield plugged
    plugged.apply(f"{DECLARED}---{NETWORKS}---{PORTS}")
    assert plugged.cli("wait").status == 0


def shown(site: RunningCluster, port: str) -> dict[str, Any]:
    """Return an attachment from the API."""
    found: list[dict[str, Any]] = site.api.get("/v1/attachments")["attachments"]
    return next((one for one in found if one["port"] == port), {})


def state(site: RunningCluster, port: str) -> str:
    return str((shown(site, port).get("status") or {}).get("state"))


def workload(site: RunningCluster, port: str) -> Workload:
    return site.lab.node(WHERE[port]).workload(port)


def do(site: RunningCluster, port: str, *words: str) -> str:
    """Run a command in a workload and return its output."""
    return workload(site, port).run(list(words), timeout_s=20).checked(subject=port).stdout


def interface(site: RunningCluster, port: str) -> dict[str, Any]:
    """Return the configuration of a workload's interface, and its default gateway."""
    found: dict[str, Any] = json.loads(do(site, port, "ip", "-json", "address", "show", "eth0"))[0]
    routes = json.loads(do(site, port, "ip", "-json", "-4", "route", "show", "default") or "[]")
    addresses = [one["local"] for one in found["addr_info"] if one["family"] == "inet"]
    gateway = next((route["gateway"] for route in routes), "")
    return {"index": found["ifindex"], "mac": found["address"], "mtu": found["mtu"], "has": addresses, "via": gateway}


def reaches(site: RunningCluster, port: str, address: str) -> None:
    eventually_sync(lambda: ping(workload(site, port), address), within_s=5)


@pytest.mark.ci
def test_workload_has_its_declared_settings_after_apply_wait(site: RunningCluster) -> None:
    do(site, "near", "ip", "address", "add", "192.168.40.99/24", "dev", "eth0")
    before = {port: interface(site, port) for port in ("near", "other")}
    changed = PORTS.replace("192.168.40.11}", "192.168.40.21, mac: '0a:00:00:00:40:21'}").replace("41.13", "41.23")
    networks = NETWORKS.replace('"fd41:1::/64"', '"fd41:2::/64", mtu: 1400, gateway: 192.168.41.254')
    assert site.cli("apply", "-f", "-", "--wait", given=f"{networks}---{changed}").status == 0
    near, other = interface(site, "near"), interface(site, "other")
    # The interface is not recreated, and the address that the workload added is kept.
    assert near == {**before["near"], "mac": "0a:00:00:00:40:21", "has": ["192.168.40.21", "192.168.40.99"]}
    assert other == {**before["other"], "mtu": 1400, "has": ["192.168.41.23"], "via": "192.168.41.254"}
    assert shown(site, "near")["status"]["address"] == "192.168.40.21"
    reaches(site, "far", "192.168.40.21")
    reaches(site, "near", "192.168.41.23")
    reaches(site, "far", own_address6(workload(site, "other")))
    do(site, "near", "ip", "address", "delete", "192.168.40.99/24", "dev", "eth0")


def test_workload_follows_its_port_to_another_network(site: RunningCluster) -> None:
    moved = PORTS.replace("{network: apps, address: 192.168.40.11}", "{network: others, address: 192.168.41.11}")
    assert site.cli("apply", "-f", "-", "--wait", given=moved).status == 0
    assert interface(site, "near")["has"] == ["192.168.41.11"]
    reaches(site, "near", "192.168.41.13")
    reaches(site, "far", "192.168.41.11")
    assert own_address6(workload(site, "near")).startswith("fd41:1:")


def test_apply_names_the_outdated_workload_and_its_agent_updates_it_later(site: RunningCluster) -> None:
    agent = site.lab.node("n2").daemon("agent")
    agent.signal(signal.SIGTERM)
    assert agent.wait_gone(timeout_s=5)
    changed = PORTS.replace("40.12", "40.22")
    late = site.cli("apply", "-f", "-", "--wait", "--timeout", "3", given=changed)
    assert late.status == 75
    assert "workload far has not applied the address 192.168.40.22/24 (currently 192.168.40.12/24)" in late.err
    site.lab.up()
    assert site.cli("wait").status == 0
    assert interface(site, "far")["has"] == ["192.168.40.22"]


def test_stale_attachment_status_is_corrected(site: RunningCluster) -> None:
    """As after a "failed" status whose write was committed although its confirmation was lost."""
    wrong = json.dumps({"state": "failed", "address": "", "detail": "outdated"})
    update = {"op": "update", "table": "Attachment", "where": [["port", "==", "near"]], "row": {"status": wrong}}
    words = ["ovsdb-client", "--timeout=5", "transact", "unix:/run/ovenbird/db.sock", json.dumps(["Ovenbird", update])]
    assert '"count":1' in site.central().run(words, timeout_s=10).checked(subject="update").stdout
    eventually_sync(lambda: state(site, "near") == "attached", within_s=10)


def all_answered(site: RunningCluster, *ports: str) -> bool:
    pings = site.api.post("/v1/connectivity", {"ports": list(ports)}, timeout_s=60)["pings"]
    assert {ping["from"] for ping in pings} == {f"Port/{port}" for port in ports}
    failed = [ping for ping in pings if ping["state"] != "answered"]
    assert not failed, f"{failed}"
    return True


def test_status_says_which_address_the_machine_behind_an_interface_must_use(site: RunningCluster) -> None:
    """Its host cannot set its address, but detects when it has changed."""
    declared = "{kind: Port, name: machine, spec: {network: apps, address: 192.168.40.31, mac: '0a:00:00:00:40:31'}}"
    site.apply(declared)
    node = site.lab.node("n1")
    made = (
        "link add tap31 type veth peer name guest31",
        "netns add guest31",
        "link set guest31 netns guest31",
        "-n guest31 link set guest31 address 0a:00:00:00:40:31 up",
        "-n guest31 address add 192.168.40.31/24 dev guest31",
        "link set tap31 up",
        "netns exec guest31 ethtool -K guest31 tx off",
    )
    for words in made:
        node.run(["ip", *words.split()]).checked(subject=words)
    try:
        assert site.cli("port", "attach", "machine", "--node", "n1", "--interface", "tap31", "--wait").status == 0
        reaches(site, "far", "192.168.40.31")
        # Its connectivity can be checked without entering it. Retry, because it has an IPv6 address only after one of
        # its router solicitations is answered.
        eventually_sync(lambda: all_answered(site, "machine", "far"), within_s=20, every_s=1)
        assert site.cli("apply", "-f", "-", given=declared.replace("40.31,", "40.32,")).status == 3
        done = site.cli("apply", "-f", "-", "--wait", "--force", given=declared.replace("40.31,", "40.32,"))
        assert done.status == 0
        assert "the machine behind tap31 on n1 needs the address 192.168.40.32/24" in done.err
        wanted = "must use the address 192.168.40.32/24"
        eventually_sync(lambda: wanted in shown(site, "machine")["status"]["detail"], within_s=10)
        assert state(site, "machine") == "pending"
        node.run(["ip", "-n", "guest31", "address", "add", "192.168.40.32/24", "dev", "guest31"])
        eventually_sync(lambda: state(site, "machine") == "attached", within_s=10)
        reaches(site, "far", "192.168.40.32")
    finally:
        site.api.delete("/v1/attachments/machine")
        site.delete(("Port", "machine"))
        node.run(["ip", "netns", "delete", "guest31"])
        node.run(["ip", "link", "delete", "tap31"])


def test_hosts_own_interfaces_cannot_be_attached(site: RunningCluster) -> None:
    site.apply("{kind: Port, name: machine, spec: {network: apps}}")
    node = site.lab.node("n1")
    node.run(["ip", "link", "add", "own31", "type", "bridge"]).checked(subject="bridge")
    node.run(["ip", "address", "add", "10.255.31.1/24", "dev", "own31"]).checked(subject="address")
    try:
        for name, why in {
            "eth0": "the cluster address of n1",
            "eth1": "uplink to ext",
            "br-int": "one of Ovenbird's own bridges",
            "../eth0": "not a valid interface name",
            "tap1\n": "not a valid interface name",
        }.items():
            done = site.cli("port", "attach", "machine", "--node", "n1", "--interface", name)
            assert (done.status, why in done.err) == (2, True), done.err
        assert site.cli("port", "attach", "machine", "--node", "n1", "--interface", "own31").status == 0
        eventually_sync(lambda: state(site, "machine") == "failed", within_s=10)
        assert "it has the address 10.255.31.1/24" in shown(site, "machine")["status"]["detail"]
        assert "own31" not in node.run(["ovs-vsctl", "list-ports", "br-int"]).stdout
    finally:
        site.api.delete("/v1/attachments/machine")
        site.delete(("Port", "machine"))
        node.run(["ip", "link", "delete", "own31"])


def test_without_port_security_other_addresses_behind_a_port_are_reachable_and_may_move(site: RunningCluster) -> None:
    """A virtual IP that two workloads hold in turn, and a nested machine with its own MAC address."""
    site.cli("apply", "-f", "-", "--wait", given=PORTS.replace("40.11}", "40.11, port_security: false}").replace(
        "40.12}", "40.12, port_security: false}"
    ))  # fmt: skip
    site.apply("{kind: Port, name: watcher, spec: {network: apps}}")
    site.api.post("/v1/attachments", {"port": "watcher", "node": "g1", "spec": {"type": "namespace"}})
    watcher = site.lab.node("g1").workload("watcher")
    try:
        eventually_sync(lambda: state(site, "watcher") == "attached", within_s=20)
        for port in ("near", "far", "near"):
            do(site, port, "ip", "link", "add", "link", "eth0", "name", "nested", "type", "macvlan", "mode", "bridge")
            do(site, port, "ip", "link", "set", "nested", "address", "0a:00:00:00:40:60", "up")
            do(site, port, "sysctl", "-qw", "net.ipv6.conf.eth0.ndisc_notify=1")
            own = (("192.168.40.50/24", "eth0"), ("192.168.40.60/24", "nested"), ("fd40:1::50/64", "eth0"))
            for address, device in own:
                do(site, port, "ip", "address", "add", address, "dev", device)
            for address, device in own[:2]:
                do(site, port, "arping", "-q", "-U", "-c", "1", "-I", device, address.partition("/")[0])
            for place in (watcher, workload(site, "other")):
                for address, _ in own:
                    target = address.partition("/")[0]
                    eventually_sync(lambda place=place, target=target: ping(place, target), within_s=5)
            # The nested machine's own outbound traffic, through the router.
            do(site, port, "ip", "route", "add", "192.168.41.0/24", "via", "192.168.40.1", "dev", "nested")
            assert ping(workload(site, port), "192.168.41.13", options=["-I", "192.168.40.60"])
            do(site, port, "ip", "link", "delete", "nested")
            for address, device in own:
                if device == "eth0":
                    do(site, port, "ip", "address", "delete", address, "dev", device)
    finally:
        site.api.delete("/v1/attachments/watcher")
        site.delete(("Port", "watcher"))


@pytest.mark.ci
def test_route_through_a_workload_allows_only_the_routed_prefixes(site: RunningCluster) -> None:
    behind, behind6, unrouted = "10.20.0.5", "fd99::5", "10.30.0.5"
    for address in (f"{behind}/32", f"{behind6}/128", f"{unrouted}/32"):
        do(site, "far", "ip", "address", "add", address, "dev", "lo")
    via6 = own_address6(workload(site, "far"))
    routes = f'[{{to: 10.20.0.0/16, via: 192.168.40.12}}, {{to: "fd99::/48", via: "{via6}"}}]'
    declared = f"{{kind: Router, name: r1, spec: {ROUTER}, routes: {routes}}}}}"
    try:
        assert site.cli("apply", "-f", "-", "--wait", given=declared).status == 0
        for address in (behind, behind6):
            reaches(site, "other", address)
            reaches(site, "near", address)
            assert ping(workload(site, "far"), "192.168.41.13", options=["-I", behind])
        assert not ping(workload(site, "far"), "192.168.40.11", options=["-I", unrouted])
        # Without the route, port security again allows only its own addresses.
        site.apply(f"{{kind: Router, name: r1, spec: {ROUTER}}}}}")
        assert site.cli("wait").status == 0
        security = site.nb("Logical_Switch_Port", "port_security", where=["name=far"])[0]["port_security"]
        assert security.split()[1:] == ["192.168.40.12", via6]
    finally:
        for address in (f"{behind}/32", f"{behind6}/128", f"{unrouted}/32"):
            do(site, "far", "ip", "address", "delete", address, "dev", "lo")


def revive(site: RunningCluster, port: str) -> None:
    do(site, port, "ip", "link", "set", "eth0", "up")
    gateway = "192.168.41.1" if port == "other" else "192.168.40.1"
    do(site, port, "ip", "route", "replace", "default", "via", gateway)


def test_dead_workload_is_withdrawn_from_ecmp_routes_until_it_responds(site: RunningCluster) -> None:
    behind, hops = "10.60.0.0/16", {"near": "192.168.40.11", "far": "192.168.40.12"}
    behind6, hops6 = "fd60::/48", {port: own_address6(workload(site, port)) for port in ("near", "other")}
    pairs = [*((behind, via) for via in hops.values()), *((behind6, via) for via in hops6.values())]
    routes = ", ".join(f"{{to: '{to}', via: '{via}'}}" for to, via in pairs)

    def in_use(prefix: str = behind) -> set[str]:
        rows = site.nb("Logical_Router_Static_Route", "nexthop", where=[f'ip_prefix="{prefix}"'])
        return {row["nexthop"] for row in rows}

    def all_answer() -> bool:
        return all(ping(workload(site, "other"), f"10.60.0.{number}") for number in range(1, 9))

    for port in hops:
        do(site, port, "ip", "route", "add", "local", behind, "dev", "lo")
    try:
        do(site, "far", "ip", "link", "set", "eth0", "down")  # its host stays up
        site.apply(f"{{kind: Router, name: r1, spec: {ROUTER}, routes: [{routes}]}}}}")
        eventually_sync(all_answer, within_s=20)
        assert in_use() == {hops["near"]}
        revive(site, "far")
        eventually_sync(lambda: in_use() == set(hops.values()), within_s=20)
        do(site, "near", "ip", "link", "set", "eth0", "down")
        eventually_sync(lambda: in_use() == {hops["far"]}, within_s=15)
        eventually_sync(all_answer, within_s=5)
        revive(site, "near")
        eventually_sync(lambda: in_use() == set(hops.values()), within_s=20)
        eventually_sync(all_answer, within_s=10)
        # This workload is a next hop only for IPv6, so it is probed with neighbor solicitations.
        assert in_use(behind6) == set(hops6.values())
        do(site, "other", "ip", "link", "set", "eth0", "down")
        eventually_sync(lambda: in_use(behind6) == {hops6["near"]}, within_s=15)
    finally:
        revive(site, "other")
        site.apply(f"{{kind: Router, name: r1, spec: {ROUTER}}}}}")
        for port in hops:
            do(site, port, "ip", "route", "del", "local", behind, "dev", "lo")


def test_next_hop_whose_workload_is_replaced_by_a_virtual_ip_gets_traffic_again(site: RunningCluster) -> None:
    behind, near, hop = "10.62.0.0/24", "192.168.40.11", "192.168.40.46"
    port = f"{{kind: Port, name: converted, spec: {{network: apps, address: {hop}"
    routes = ", ".join(f"{{to: {behind}, via: {via}}}" for via in (near, hop))

    def is_used() -> bool:
        rows = site.nb("Logical_Router_Static_Route", "nexthop", where=[f'ip_prefix="{behind}"'])
        return hop in {row["nexthop"] for row in rows}

    with ExitStack() as stack:
        site.apply(f"{port}}}}}")
        stack.callback(site.delete, ("Port", "converted"))
        site.apply(f"{{kind: Router, name: r1, spec: {ROUTER}, routes: [{routes}]}}}}")
        stack.callback(site.apply, DECLARED)
        site.cli("port", "attach", "converted", "--node", "n2", "--wait")
        eventually_sync(is_used, within_s=10)
        site.cli("port", "detach", "converted")
        eventually_sync(lambda: not is_used(), within_s=15)
        site.apply(f"{port}, holders: [far]}}}}")
        do(site, "far", "ip", "address", "add", hop, "dev", "lo")
        stack.callback(do, site, "far", "ip", "address", "del", hop, "dev", "lo")
        do(site, "far", "arping", "-q", "-U", "-c", "1", "-I", "eth0", hop)
        eventually_sync(is_used, within_s=20)


@pytest.mark.parametrize(
    ("late", "address", "more"),
    [("late", "192.168.40.14", ""), ("late-ip", "192.168.40.45", ", holders: [far]")],
    ids=["port", "virtual-ip"],
)
def test_next_hop_that_was_never_started_gets_no_traffic_until_it_starts(
    site: RunningCluster, late: str, address: str, more: str
) -> None:
    """Each case has a next hop of its own, because one that has just failed is in its hold-down."""
    behind, hops = "10.61.0.0/24", {"near": "192.168.40.11", "late": address}
    routes = ", ".join(f"{{to: {behind}, via: {via}}}" for via in hops.values())

    def in_use() -> set[str]:
        rows = site.nb("Logical_Router_Static_Route", "nexthop", where=[f'ip_prefix="{behind}"'])
        return {row["nexthop"] for row in rows}

    with ExitStack() as stack:
        do(site, "near", "ip", "route", "add", "local", behind, "dev", "lo")
        stack.callback(do, site, "near", "ip", "route", "del", "local", behind, "dev", "lo")
        site.apply(f"{{kind: Port, name: {late}, spec: {{network: apps, address: {address}{more}}}}}")
        stack.callback(site.delete, ("Port", late))
        site.apply(f"{{kind: Router, name: r1, spec: {ROUTER}, routes: [{routes}]}}}}")
        stack.callback(site.apply, DECLARED)
        eventually_sync(lambda: all(ping(workload(site, "other"), f"10.61.0.{n}") for n in range(1, 21)), within_s=5)
        assert in_use() == {hops["near"]}
        eventually_sync(lambda: f"via {hops['late']} is withdrawn" in site.cli("status").out, within_s=5)
        if more:
            do(site, "far", "ip", "address", "add", hops["late"], "dev", "lo")
            stack.callback(do, site, "far", "ip", "address", "del", hops["late"], "dev", "lo")
            do(site, "far", "arping", "-q", "-U", "-c", "1", "-I", "eth0", hops["late"])
        else:
            site.api.post("/v1/attachments", {"port": "late", "node": "n2", "spec": {"type": "namespace"}})
            stack.callback(site.api.delete, "/v1/attachments/late")
        eventually_sync(lambda: in_use() == set(hops.values()), within_s=5)
