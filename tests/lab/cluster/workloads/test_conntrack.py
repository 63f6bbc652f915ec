"""Established flows follow changes of security groups, NAT and load balancer health."""

import signal
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager, suppress

import pytest
from tests.lab.cluster.long_flows import PORTS, Peer, replies
from tests.lab.cluster.site import OUTSIDE, R1, RunningCluster, own_address6
from tests.waiting import eventually_sync

from ovenbird.agent.main import AGENT_STARTED
from ovenbird.model.errors import UserError
from ovenbird_lab.lab.node import start_agent

pytestmark = pytest.mark.lab

HOSTS = {"est-a": "n1", "est-b": "n2", "est-c": "n2"}
A, B, C = "192.168.77.11", "192.168.77.12", "192.168.77.13"
FLOATING, BALANCED = "172.16.0.177", "172.16.0.178"
KEPT, REMOVED = PORTS
NETWORK = '{kind: Network, name: est, spec: {cidr: 192.168.77.0/24, cidr6: "fd00:77::/64", router: r1}}'
Start = Callable[[str], Peer]


def port(name: str, groups: str = "") -> str:
    address = dict(zip(HOSTS, (A, B, C), strict=True))[name]
    listed = f", security_groups: [{groups}]" if groups else ""
    return f"{{kind: Port, name: {name}, spec: {{network: est, address: {address}{listed}}}}}"


def group(name: str, spec: str) -> str:
    return f"{{kind: SecurityGroup, name: {name}, spec: {{{spec}}}}}"


def apply(site: RunningCluster, *documents: str) -> list[str]:
    """Apply documents, wait until all hosts have the flows, and return the warnings."""
    outcome = site.apply("\n---\n".join(documents))
    assert site.cli("wait").status == 0
    return [warning["message"] for warning in outcome["warnings"]]


def expect(wanted: Mapping[str, str], *peers: Peer) -> None:
    """Wait until exactly these flows get these replies, twice in a row."""

    def check() -> bool:
        assert replies(*peers) == wanted
        assert replies(*peers) == wanted
        return True

    eventually_sync(check, within_s=8)


@contextmanager
def agent_stopped(site: RunningCluster, host: str) -> Iterator[None]:
    node = site.lab.node(host)
    agent, log = node.daemon("agent"), node.logs()["agent"]
    starts = log.read_text().count(AGENT_STARTED)
    agent.signal(signal.SIGTERM)
    try:
        assert agent.wait_gone(timeout_s=20)
        yield
    finally:
        start_agent(node)
    eventually_sync(lambda: log.read_text().count(AGENT_STARTED) > starts, within_s=15, every_s=0.5)


@pytest.fixture(scope="module")
def network(whole: RunningCluster) -> Iterator[None]:
    apply(whole, NETWORK, *map(port, HOSTS))
    try:
        for name, host in HOSTS.items():
            whole.api.post("/v1/attachments", {"port": name, "node": host, "spec": {"type": "namespace"}})
        for name, host in HOSTS.items():
            own_address6(whole.lab.node(host).workload(name))
        yield
    finally:
        for name in HOSTS:
            whole.api.delete(f"/v1/attachments/{name}")
        whole.delete(*(("Port", name) for name in HOSTS), ("Network", "est"))
        whole.settled()


@pytest.fixture
def start(site: RunningCluster, network: None) -> Iterator[Start]:
    """Starts a peer in a workload or outside. Afterwards, removes what the test has declared."""
    with ExitStack() as stack:

        def start_peer(name: str) -> Peer:
            place = site.lab.node(HOSTS[name]).workload(name) if name in HOSTS else site.outside
            return stack.enter_context(closing(Peer(name, place)))

        yield start_peer
    site.apply("\n---\n".join(map(port, HOSTS)))
    for key in (("FloatingIP", "est"), ("LoadBalancer", "est"), *(("SecurityGroup", n) for n in ("est", "est-peers"))):
        with suppress(UserError):
            site.delete(key)


def test_streams_of_replies_stop_and_resume_with_their_rule_and_their_peer(site: RunningCluster, start: Start):
    def rules(ports: str) -> str:
        return group("est", f"in: [{{protocol: udp, ports: [{ports}], from_groups: [est-peers]}}, {{protocol: tcp}}]")

    def peers(ports: str) -> str:
        return group("est-peers", f"out: [{{protocol: udp, ports: [{ports}]}}, {{protocol: tcp}}, {{protocol: icmp}}]")

    both = f"{KEPT}, {REMOVED}"
    apply(site, rules(both), peers(both), port("est-a", "est"), port("est-b", "est-peers"), port("est-c", "est-peers"))
    a6, b6 = (own_address6(site.lab.node(HOSTS[name]).workload(name)) for name in ("est-a", "est-b"))
    _, b, c, _ = map(start, (*HOSTS, "outside"))
    b.open("kept", "udp-stream", A, KEPT)
    b.open("tcp", "tcp-download", A)
    b.open("in", "udp-stream", A, REMOVED)
    b.open("in6", "udp-stream", a6, REMOVED)
    b.open("out", "udp-stream", OUTSIDE, REMOVED)
    c.open("peer", "udp-stream", A, KEPT)
    always = dict.fromkeys(("kept", "tcp"), f"est-a {B}")
    inward = {"in": f"est-a {B}", "in6": f"est-a {b6}"}
    outward, peer = {"out": f"outside {R1}"}, {"peer": f"est-a {C}"}
    expect(always | inward | outward | peer, b, c)

    # est-a has no `out` rules, so merely flushing the entries would let it reopen the streams.
    site.apply(rules(str(KEPT)))
    expect(always | outward | peer, b, c)
    site.apply(rules(both))
    expect(always | inward | outward | peer, b, c)
    site.apply(port("est-c"))
    expect(always | inward | outward, b, c)

    with agent_stopped(site, "n2"):
        site.apply(peers(str(KEPT)))
        b.open("late", "udp-requests", OUTSIDE, REMOVED)
        expect(always | inward | outward, b, c)
    expect(always, b, c)


def test_a_stream_from_a_load_balancer_to_its_own_target_follows_the_rules(site: RunningCluster, start: Start):
    def rules(ports: str) -> str:
        inward = "{protocol: udp, from_groups: [est]}"
        return group("est", f"in: [{inward}], out: [{{protocol: udp, ports: [{ports}], to: [{BALANCED}/32]}}]")

    listeners = ", ".join(f"{{port: {number}, targets: [{{port: est-a}}]}}" for number in PORTS)
    spec = f"network: public, address: {BALANCED}, protocol: udp, ports: [{listeners}]"
    both = rules(f"{KEPT}, {REMOVED}")
    apply(site, both, port("est-a", "est"), f"{{kind: LoadBalancer, name: est, spec: {{{spec}}}}}")
    a = start("est-a")
    a.open("kept", "udp-stream", BALANCED, KEPT)
    a.open("removed", "udp-stream", BALANCED, REMOVED)
    flowing = dict.fromkeys(("kept", "removed"), f"est-a {BALANCED}")
    expect(flowing, a)
    site.apply(rules(str(KEPT)))
    expect({"kept": flowing["kept"]}, a)
    site.apply(both)
    expect(flowing, a)


@pytest.mark.ci
def test_flows_follow_a_floating_ip(site: RunningCluster, start: Start):
    def floating(name: str) -> str:
        return f"{{kind: FloatingIP, name: est, spec: {{network: public, port: {name}, address: {FLOATING}}}}}"

    apply(site, floating("est-a"))
    a, _, c, outside = map(start, (*HOSTS, "outside"))
    outside.open("in", "udp-requests", FLOATING)
    outside.open("stream", "udp-stream", FLOATING)
    a.open("out", "udp-requests", OUTSIDE)
    a.open("ping", "ping", OUTSIDE)
    c.open("tcp", "tcp-download", OUTSIDE)
    always = {"ping": "pong", "tcp": f"outside {R1}"}
    expect(always | dict.fromkeys(("in", "stream"), f"est-a {OUTSIDE}") | {"out": f"outside {FLOATING}"}, a, c, outside)

    apply(site, floating("est-b"))
    expect(always | {"in": f"est-b {OUTSIDE}", "out": f"outside {R1}"}, a, c, outside)

    # TCP keeps the router's address, which it cannot change.
    c.open("udp", "udp-requests", OUTSIDE)
    always |= {"out": f"outside {R1}"}
    expect(always | {"in": f"est-b {OUTSIDE}", "udp": f"outside {R1}"}, a, c, outside)
    apply(site, floating("est-c"))
    expect(always | {"in": f"est-c {OUTSIDE}", "udp": f"outside {FLOATING}"}, a, c, outside)
    site.delete(("FloatingIP", "est"))
    expect(always | {"udp": f"outside {R1}"}, a, c, outside)


def test_only_the_first_group_of_a_network_warns_and_the_last_leaves_no_entries(site: RunningCluster, start: Start):
    a, _, c = map(start, HOSTS)
    a.open("talks", "udp-requests", B)
    c.open("bystander", "tcp-download", B)
    c.open("stream", "udp-stream", B)
    always = {"talks": f"est-b {A}", "bystander": f"est-b {C}", "stream": f"est-b {C}"}
    expect(always, a, c)
    (warning,) = apply(site, group("est", "in: [{protocol: icmp}]"), port("est-a", "est"))
    assert "running connections of est-a can stall" in warning
    expect(always, a, c)
    planned = site.cli("plan", "-f", "-", given=port("est-c", "est"))
    assert "est-c" in planned.out
    assert "running connections" not in planned.out + planned.err

    apply(site, port("est-a"))
    dump = ["ovs-appctl", "dpctl/dump-conntrack"]
    eventually_sync(lambda: f"src={C}," not in site.lab.node("n2").run(dump).checked(subject="n2").stdout, within_s=8)


def test_udp_clients_leave_an_unhealthy_target_and_do_not_return(site: RunningCluster, start: Start):
    a, _, c, outside = map(start, (*HOSTS, "outside"))
    check = "{interval_s: 1, timeout_s: 1, failures: 1, successes: 1}"
    listener = f"{{port: {KEPT}, targets: [{{port: est-a}}, {{port: est-b}}]}}"
    spec = f"network: public, address: {BALANCED}, protocol: udp, health_check: {check}, ports: [{listener}]"
    apply(site, f"{{kind: LoadBalancer, name: est, spec: {{{spec}}}}}")
    clients = {f"{address} {n}": (peer, address) for peer, address in ((c, C), (outside, OUTSIDE)) for n in range(20)}
    for name, (peer, _) in clients.items():
        peer.open(name, "udp-requests", BALANCED)
    everywhere = {f"{target} {address}" for target in ("est-a", "est-b") for address in (C, OUTSIDE)}
    eventually_sync(lambda: set(replies(c, outside).values()) == everywhere, within_s=10)

    a.close()
    moved = {name: f"est-b {address}" for name, (_, address) in clients.items()}
    expect(moved, c, outside)

    start("est-a")
    eventually_sync(
        lambda: all(each["answers"] for each in site.api.get("/v1/objects/LoadBalancer/est")["targets"]), within_s=10
    )
    apply(site, NETWORK)
    expect(moved, c, outside)
