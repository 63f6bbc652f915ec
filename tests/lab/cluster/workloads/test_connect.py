"""`ovenbird port connect`, the operation that the container engines' drivers use, and the state of dead interfaces."""

import json
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.lab.cluster.datagrams import echoing
from tests.lab.cluster.site import ADDRESS, OUTSIDE, RunningCluster, ping, ping_output
from tests.waiting import eventually_sync

from ovenbird.model.manifests.documents import parse_documents
from ovenbird_lab.lab.faults import heal
from ovenbird_lab.lab.node import restart_agent

pytestmark = pytest.mark.lab

APP, APP6 = "10.61.0.10", "fd00:61::5054:ff:fe00:61"
DECLARED = f"""
kind: Network
name: boxes
spec: {{cidr: 10.61.0.0/24, cidr6: "fd00:61::/64", router: r1, dns: [{OUTSIDE}], domain: boxes.example}}
---
{{kind: Port, name: app, spec: {{network: boxes, address: {APP}, mac: "52:54:00:00:00:61"}}}}
---
{{kind: Port, name: other, spec: {{network: boxes}}}}
---
{{kind: Port, name: floating, spec: {{network: boxes, holders: [other]}}}}
"""
HOSTS, NAMESPACES = ("n1", "n2"), ("one", "two")


@pytest.fixture
def boxes(site: RunningCluster):
    site.apply(DECLARED)
    for host in HOSTS:
        shell(site, host, "; ".join(f"ip netns add {name}" for name in NAMESPACES))
    yield site
    for host in HOSTS:
        site.lab.node(host).run(["sh", "-c", "; ".join(f"ip netns del {name}" for name in NAMESPACES)], timeout_s=20)
    eventually_sync(lambda: not any(leftovers(site, host) for host in HOSTS), within_s=20)
    site.delete(*(document.key for document in parse_documents(DECLARED, "test")))


def shell(site, host, script):
    return site.lab.node(host).run(["sh", "-ec", script], timeout_s=60).checked(subject=host).stdout


def call(site, host, verb, port, namespace="one", *more):
    path = namespace if "/" in namespace else f"/run/netns/{namespace}"
    argv = ["ovenbird", "port", verb, port, "--netns", path, *more, "-o", "json"]
    return json.loads(site.lab.node(host).run(argv, timeout_s=200).stdout)


def leftovers(site, host):
    shown = shell(site, host, "ls /sys/class/net; ovs-vsctl list-ports br-int; nft list chains netdev")
    return {word.removeprefix("on-") for word in shown.split() if word.startswith(("c-", "on-c-"))}


def state(site, port):
    return [(each["node"], each["status"]) for each in site.api.get("/v1/guests")["guests"] if each["port"] == port]


@pytest.mark.ci
def test_namespace_forwards_from_its_first_packet_and_leaves_nothing_behind(boxes):
    inside = boxes.lab.node("n1").workload("one")
    found = call(boxes, "n1", "connect", "app")
    assert ping(inside, "10.61.0.1")
    assert found["addresses"] == [
        {"address": f"{APP}/24", "gateway": "10.61.0.1"},
        {"address": f"{APP6}/64", "gateway": "fd00:61::1"},
    ]
    assert (found["dns"], found["domain"], found["forwards"]) == ([OUTSIDE], "boxes.example", True)
    assert call(boxes, "n1", "connect", "app") == found
    eventually_sync(lambda: ping(inside, ADDRESS["vm3"], size=found["mtu"]) and ping(inside, "fd00:61::1"), within_s=5)
    assert "too long" in ping_output(inside, ADDRESS["vm3"], size=found["mtu"] + 1)[1]
    with echoing(boxes.workload("vm3"), 7):  # UDP needs correct checksums
        asked = f"import socket; s = socket.socket(type=2); s.settimeout(5); s.sendto(b'x', ('{ADDRESS['vm3']}', 7))"
        assert inside.run(["python3", "-c", f"{asked}; s.recv(9)"], timeout_s=30).ok

    call(boxes, "n1", "disconnect", "app", "two")
    assert leftovers(boxes, "n1") == {found["host_interface"]}, "another namespace has disconnected it"
    for _ in range(2):
        assert "error" not in call(boxes, "n1", "disconnect", "app")
        assert not leftovers(boxes, "n1")
    assert call(boxes, "n2", "connect", "app")["forwards"]
    eventually_sync(lambda: ping(boxes.workload("vm1"), APP), within_s=5)


def test_each_refusal_has_its_code_and_leaves_nothing_behind(boxes):
    first = call(boxes, "n1", "connect", "app")
    refused = {
        ("n1", "app", "two"): "port_in_use",
        ("n2", "app"): "port_in_use",
        ("n1", "vm1", "two"): "port_in_use",
        ("n1", "typo", "two"): "not_found",
        ("n1", "floating", "two"): "unfit_host",
        ("n1", "other", "one"): "bad_namespace",
        ("n1", "other", "none"): "bad_namespace",
        ("n1", "other", "/etc/passwd"): "bad_namespace",
        ("n1", "other", "/proc/self/ns/net"): "bad_namespace",
        ("n1", "other", "/proc/self/ns/uts"): "bad_namespace",
        ("n1", "other", "two", "--interface", "a b"): "bad_interface",
    }
    assert {case: call(boxes, case[0], "connect", *case[1:])["error"]["code"] for case in refused} == refused
    assert (leftovers(boxes, "n1"), leftovers(boxes, "n2")) == ({first["host_interface"]}, set())
    assert call(boxes, "n1", "connect", "other", "one", "--interface", "eth1")["forwards"]
    assert " dev eth0 " in shell(boxes, "n1", f"ip -n one route get {OUTSIDE}"), "the first default route stays first"


def test_only_one_of_two_concurrent_namespaces_gets_a_port(boxes):
    with ThreadPoolExecutor() as pool:
        results = list(pool.map(lambda name: call(boxes, "n1", "connect", "app", name), NAMESPACES))
    assert sorted("error" in each for each in results) == [False, True]


def test_restarted_agent_keeps_repairs_and_removes_a_connection(boxes):
    found = call(boxes, "n1", "connect", "app")
    restart_agent(boxes.lab.node("n1"))
    assert call(boxes, "n1", "connect", "app") == found
    shell(boxes, "n1", f"ovs-vsctl del-port {found['host_interface']}")
    eventually_sync(lambda: ping(boxes.workload("vm3"), APP), within_s=15)


def test_known_port_is_connected_without_the_databases_but_never_taken_from_another_host(boxes, breakable):
    for port, namespace in zip(("app", "other"), NAMESPACES, strict=True):
        assert call(boxes, "n1", "connect", port, namespace)["forwards"]
        call(boxes, "n1", "disconnect", port, namespace)
    assert call(boxes, "n2", "connect", "other")["forwards"]
    boxes.lab.power_off("c1")
    assert call(boxes, "n2", "connect", "app", "two")["error"]["code"] == "store_unavailable"
    for port, namespace in zip(("app", "other"), NAMESPACES, strict=True):
        assert call(boxes, "n1", "connect", port, namespace)["forwards"] is False
    host = boxes.lab.node("n1").address
    shell(boxes, "n1", f"ip -n one route add {host} dev eth0; ip netns exec one ping -c1 -W1 {host} || true")
    shell(boxes, "n1", f"! ip -n one neighbor show {host} | grep lladdr")  # the host's own stack must not answer
    heal(boxes.lab)
    boxes.lab.up()
    eventually_sync(lambda: ping(boxes.workload("vm3"), APP), within_s=60)
    boxes.settled()
    eventually_sync(lambda: [each["state"] for _, each in state(boxes, "other")] == ["failed", "attached"], within_s=30)
    assert "is in use on n2" in state(boxes, "other")[0][1]["detail"]
    assert boxes.bound_to("other") == "n2"


def test_guest_whose_link_is_down_is_not_shown_as_attached(boxes):
    call(boxes, "n1", "connect", "app")
    shell(boxes, "n1", "ip -n one link set eth0 down")
    eventually_sync(lambda: [each["state"] for _, each in state(boxes, "app")] == ["failed"], within_s=15)
    assert "is down" in state(boxes, "app")[0][1]["detail"]
    assert "workload.dead_interface" in json.dumps(boxes.status())
    shell(boxes, "n1", "ip -n one link set eth0 up")
    eventually_sync(lambda: state(boxes, "app") == [("n1", {"state": "attached"})], within_s=15)


def test_ignored_interface_is_named_with_a_remedy_that_works(boxes):
    shell(boxes, "n1", "ovs-vsctl add-port br-int app -- set Interface app type=internal; ip link set app up")
    try:
        ((_, status),) = eventually_sync(lambda: state(boxes, "app"), within_s=15)
        assert (status["state"], "has the type internal" in status["detail"]) == ("failed", True)
        shell(boxes, "n1", status["detail"].split("`")[1])
        eventually_sync(lambda: state(boxes, "app") == [("n1", {"state": "attached"})], within_s=15)
    finally:
        shell(boxes, "n1", "ovs-vsctl del-port app")


def test_guest_whose_interface_is_created_again_gets_its_network_back(boxes):
    create = f"""
        ip link add app up type veth peer name eth0 address 52:54:00:00:00:61 netns one
        ip -n one link set eth0 up; ip -n one address add {APP}/24 dev eth0
        ovs-vsctl --if-exists del-port app -- add-port br-int app -- set Interface app external_ids:iface-id=app"""
    inside = boxes.lab.node("n1").workload("one")
    try:
        for _ in range(2):
            shell(boxes, "n1", f"ip link del app 2> /dev/null || :{create}")
            eventually_sync(lambda: ping(inside, "10.61.0.1"), within_s=15)
    finally:
        shell(boxes, "n1", "ovs-vsctl del-port app")
