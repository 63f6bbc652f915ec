"""Path MTU discovery works through each kind of translation, or `check` says that it does not."""

import contextlib
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.lab.cluster.site import DUAL_PUBLIC, RunningCluster, ping
from tests.lab.cluster.workloads.security_groups_support import attach
from tests.lab.connections import Streams
from tests.lab.differential.wire import entered
from tests.lab.guest_events import narrow_path, shell
from tests.waiting import eventually_sync

pytestmark = pytest.mark.lab

FAR = {4: "198.51.100.9", 6: "2001:db8:ffff::9"}
SERVICE = 8077
KINDS = {"snat": 180, "floating": 181, "distributed": 182, "stateless": 183, "balanced": 184}
"""Each has a workload of that name, and an external address that ends with the number."""
IP_MTU = {4: (socket.IPPROTO_IP, 14), 6: (socket.IPPROTO_IPV6, 24)}


def address(kind: str, version: int) -> str:
    return f"172.16.0.{KINDS[kind]}" if version == 4 else f"2001:db8::{KINDS[kind]}"


def public(kind: str) -> str:
    return f"network: public, address: {address(kind, 4)}, address6: '{address(kind, 6)}'"


TARGETS = f"[{{port: {SERVICE}, targets: [{{port: balanced}}]}}]"
OBJECTS = {
    ("Router", "narrow"): f"external: {{{public('snat')}, snat6: true}}",
    ("Network", "narrow"): "cidr: 10.79.0.0/24, cidr6: 'fd00:79::/64', router: narrow, security_groups: [narrow]",
    ("SecurityGroup", "narrow"): "in: [{protocol: tcp}, {protocol: udp}]",
    **{("Port", kind): "network: narrow" for kind in KINDS},
    ("FloatingIP", "floating"): f"{public('floating')}, port: floating",
    ("FloatingIP", "distributed"): f"{public('distributed')}, port: distributed, distributed: true",
    ("FloatingIP", "stateless"): f"{public('stateless')}, port: stateless, stateless: true",
    ("LoadBalancer", "tcp"): f"{public('balanced')}, ports: {TARGETS}",
    ("LoadBalancer", "udp"): f"{public('balanced')}, ports: {TARGETS}, protocol: udp",
}


@pytest.fixture(scope="module")
def far(whole: RunningCluster) -> Iterator[Path]:
    """The namespace of a peer behind a narrow path."""
    before = whole.api.get("/v1/objects/ExternalNetwork/public")["spec"]
    documents = (f"{{kind: {kind}, name: {name}, spec: {{{spec}}}}}" for (kind, name), spec in OBJECTS.items())
    whole.apply("\n---\n".join((DUAL_PUBLIC, *documents)))
    try:
        attach(whole, dict.fromkeys(KINDS, "n1"))
        with narrow_path(whole.outside, list(FAR.values())) as namespace:
            for kind in KINDS:
                for to in FAR.values():
                    eventually_sync(lambda k=kind, to=to: ping(whole.lab.node("n1").workload(k), to), within_s=30)
            yield namespace
    finally:
        for kind in KINDS:
            whole.api.delete(f"/v1/attachments/{kind}")
        whole.delete(*OBJECTS)
        whole.apply(f"{{kind: ExternalNetwork, name: public, spec: {before}}}")
        whole.settled()


def stalled(site: RunningCluster, far: Path, *, is_inbound: bool) -> set[str]:
    """Return the connections on which a workload's large segments do not arrive."""
    host = site.lab.node("n1")
    with Streams() as streams:
        streams.serve(far, SERVICE)
        for kind in KINDS:
            shell(host, f"ip -n {kind} route flush cache; ip -n {kind} -6 route flush cache")
            workload = host.path(f"/run/netns/{kind}")
            streams.serve(workload, SERVICE)
            for version, peer in FAR.items():
                name = f"{kind} IPv{version}"
                if not is_inbound:
                    streams.open(name, workload, "tcp", (peer, SERVICE), is_download=False)
                elif kind != "snat":
                    streams.open(name, far, "tcp", (address(kind, version), SERVICE), is_download=True, source=peer)
        assert streams.unanswered(within_s=20) == []
        return set(streams.silent(within_s=6, padding=5000))


def findings(site: RunningCluster) -> set[str]:
    return {each["rule"] for each in site.api.get("/v1/check")["findings"]}


@pytest.mark.parametrize("is_inbound", [True, False], ids=["inbound", "outbound"])
def test_workload_learns_the_mtu_of_a_narrow_path(site: RunningCluster, far: Path, is_inbound: bool) -> None:
    expected = {"stateless IPv4", "stateless IPv6"}
    is_userspace = site.facts("n1")["datapath"] == "netdev"
    if is_userspace and is_inbound:
        expected |= {"floating IPv6", "distributed IPv6", "balanced IPv6"}
    assert stalled(site, far, is_inbound=is_inbound) == expected
    assert "path_mtu.stateless" in findings(site)
    assert ("datapath.path_mtu" in findings(site)) == is_userspace


def uninformed(site: RunningCluster, far: Path, mtu: int) -> set[str]:
    """Return the addresses whose clients do not learn an MTU from the ICMP errors of OVN's router."""
    shell(site.outside, "ip -n narrow route flush cache; ip -n narrow -6 route flush cache")
    with contextlib.ExitStack() as stack:
        clients, found = {}, set()
        for kind in KINDS.keys() - {"snat"}:
            for version, peer in FAR.items():
                with entered(far):
                    client = socket.socket(socket.AF_INET if version == 4 else socket.AF_INET6, socket.SOCK_DGRAM)
                clients[f"{kind} IPv{version}"] = stack.enter_context(client), IP_MTU[version]
                client.bind((peer, 0))
                client.connect((address(kind, version), SERVICE))

        def have_learned() -> bool:
            found.clear()
            for name, (client, option) in clients.items():
                with contextlib.suppress(OSError):
                    client.send(bytes(mtu))
                found.update([name] * (client.getsockopt(*option) != mtu))
            return not found

        with contextlib.suppress(AssertionError):
            eventually_sync(have_learned, within_s=2, every_s=0.3)
        return found


def test_peer_learns_the_mtu_of_the_tunnels(site: RunningCluster, far: Path) -> None:
    assert uninformed(site, far, 1442) == set()


def test_peer_learns_the_mtu_of_a_network_only_if_the_external_network_has_it_too(
    site: RunningCluster, far: Path
) -> None:
    def apply(text: str) -> str:
        done = site.cli("apply", "--wait", "-f", "-", given=text)
        assert done.status == 0, done
        return " ".join((done.out + done.err).split())

    network = "{kind: Network, name: narrow, spec: {%s}}"
    try:
        assert "quotes the internal address" in apply(network % f"{OBJECTS['Network', 'narrow']}, mtu: 1340")
        assert "balanced IPv4" in uninformed(site, far, 1340)
        apply(DUAL_PUBLIC.replace("pool:", "mtu: 1340, pool:"))
        assert uninformed(site, far, 1340) == set()
        assert "path_mtu.network" not in findings(site)
    finally:
        apply(f"{DUAL_PUBLIC}\n---\n{network % OBJECTS['Network', 'narrow']}")


def test_error_that_returns_through_another_gateway_of_an_active_active_router(site: RunningCluster, far: Path) -> None:
    """The load balancer makes each gateway router track connections, of which one may see only the replies."""
    targets = f"[{{port: {SERVICE}, targets: [{{port: spread}}]}}]"
    objects = {
        ("Router", "spread"): "external: {network: public, address: 172.16.0.186, address6: '2001:db8::186', "
        "snat: false}, gateways: {mode: active-active}",
        ("Network", "spread"): "cidr: 10.81.0.0/24, cidr6: 'fd00:81::/64', router: spread",
        ("Port", "spread"): "network: spread",
        ("LoadBalancer", "spread"): f"network: public, address: 172.16.0.187, ports: {targets}",
    }
    routes = ("10.81.0.0/24 via 172.16.0.186", "fd00:81::/64 via 2001:db8::186")
    host, stalled_versions = site.lab.node("n2"), set()
    with contextlib.ExitStack() as stack:
        site.apply("\n---\n".join(f"{{kind: {k}, name: {n}, spec: {{{spec}}}}}" for (k, n), spec in objects.items()))
        stack.callback(site.delete, *objects)
        attach(site, {"spread": "n2"})
        stack.callback(site.api.delete, "/v1/attachments/spread")
        shell(site.outside, "; ".join(f"ip route add {each}" for each in routes))
        stack.callback(shell, site.outside, "; ".join(f"ip route del {each}" for each in routes))
        for peer in FAR.values():
            eventually_sync(lambda peer=peer: ping(host.workload("spread"), peer), within_s=30)
        for _ in range(8):  # ECMP chooses a gateway for each connection
            shell(host, "ip -n spread route flush cache; ip -n spread -6 route flush cache")
            with Streams() as streams:
                streams.serve(far, SERVICE)
                for version in FAR.keys() - stalled_versions:
                    workload, to = host.path("/run/netns/spread"), (FAR[version], SERVICE)
                    streams.open(str(version), workload, "tcp", to, is_download=False)
                assert streams.unanswered(within_s=20) == []
                stalled_versions.update(map(int, streams.silent(within_s=4, padding=5000)))
        is_userspace = site.facts("n2")["datapath"] == "netdev"
        assert stalled_versions <= ({6} if is_userspace else set())
        assert ("datapath.path_mtu" in findings(site)) == is_userspace
