"""What OVN and Ovenbird exempt from security groups serves only its purpose."""

import socket
import struct
from collections.abc import Iterator
from contextlib import ExitStack, closing
from ipaddress import ip_address
from pathlib import Path

import pytest
from tests.lab.cluster.site import OUTSIDE, RunningCluster, own_address6
from tests.lab.cluster.workloads.security_groups_support import attach
from tests.lab.differential.wire import entered
from tests.waiting import eventually_sync

from ovenbird.model.errors import UserError
from ovenbird.model.manifests.documents import parse_documents

pytestmark = pytest.mark.lab

WHERE = {"shut": "n1", "forger": "n2", "far": "n2", "apart": "n1"}
SHUT, SHUT_MAC, GATEWAY = "10.68.1.11", "52:54:00:68:00:11", "10.68.1.1"
DECLARED = f"""
{{kind: SecurityGroup, name: nothing, spec: {{in: none, out: none}}}}
{{kind: Network, name: near, spec: {{cidr: 10.68.1.0/24, cidr6: "fd00:68:1::/64", dns6: ["fd00::53"], router: r1}}}}
{{kind: Network, name: far, spec: {{cidr: 10.68.2.0/24, cidr6: "fd00:68:2::/64", router: r1}}}}
{{kind: Network, name: apart, spec: {{cidr: 10.68.3.0/24}}}}
{{kind: Port, name: shut, spec: {{network: near, address: {SHUT}, mac: "{SHUT_MAC}", security_groups: [nothing]}}}}
{{kind: Port, name: forger, spec: {{network: near, port_security: false}}}}
{{kind: Port, name: far, spec: {{network: far}}}}
{{kind: Port, name: apart, spec: {{network: apart, address: 10.68.3.11, security_groups: [nothing]}}}}
""".strip().replace("\n", "\n---\n")
MARKER = b"not allowed"
ETH_P_ALL = 3


@pytest.fixture(scope="module")
def ports(whole: RunningCluster) -> Iterator[RunningCluster]:
    with ExitStack() as stack:
        whole.apply(DECLARED)
        stack.callback(whole.delete, *(document.key for document in parse_documents(DECLARED, "test")))
        for port in WHERE:
            stack.callback(whole.api.delete, f"/v1/attachments/{port}")
        attach(whole, WHERE)
        yield whole


def opened(site: RunningCluster, name: str, *kind: int) -> socket.socket:
    """Return a socket in a workload, or outside."""
    path = Path(f"/proc/{site.outside.require_init().pid}/ns/net") if name == "outside" else None
    with entered(path or site.lab.node(WHERE[name]).path(f"/run/netns/{name}")):
        made = socket.socket(*kind)
    made.settimeout(0.5)
    return made


def arrives(site: RunningCluster, receiver: str, send) -> bool:
    """Whether any of several frames with the marker reaches an interface of the receiver."""
    with closing(opened(site, receiver, socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETH_P_ALL))) as capture:
        for _ in range(4):
            send()
            try:
                if any(MARKER in capture.recv(2000) for _ in range(1000)):
                    return True
            except TimeoutError:
                continue
    return False


def udp_frame(source_mac: str, source: str, target: str, ports: tuple[int, int]) -> bytes:
    macs = bytes.fromhex((SHUT_MAC + source_mac).replace(":", ""))
    udp, ends = struct.pack("!4H", *ports, 8 + len(MARKER), 0) + MARKER, ip_address(source).packed
    ends += ip_address(target).packed
    if ":" in source:
        return macs + struct.pack("!HIHBB", 0x86DD, 6 << 28, len(udp), socket.IPPROTO_UDP, 64) + ends + udp
    header = struct.pack("!BBHIBB", 0x45, 0, 20 + len(udp), 0, 64, socket.IPPROTO_UDP)
    checksum = -int.from_bytes(header + ends) % 0xFFFF
    return macs + b"\x08\0" + header + checksum.to_bytes(2) + ends + udp


def test_workload_cannot_pose_as_a_health_check_or_the_dhcp_server(ports: RunningCluster) -> None:
    probe_mac = ports.nb("NB_Global", "options")[0]["options"]["svc_monitor_mac"]
    server_mac = ports.nb("Logical_Router_Port", "mac", where=["name=r1_near"])[0]["mac"]
    mac = bytes.fromhex(server_mac.replace(":", ""))
    server6 = ip_address(b"\xfe\x80" + bytes(6) + bytes([mac[0] ^ 2]) + mac[1:3] + b"\xff\xfe" + mac[3:])
    shut6 = own_address6(ports.lab.node("n1").workload("shut"))
    frames = {
        "health check": udp_frame(probe_mac, "10.68.1.99", SHUT, (5000, 11211)),
        "DHCP": udp_frame(server_mac, GATEWAY, SHUT, (67, 68)),
        "DHCPv6": udp_frame(server_mac, str(server6), shut6, (547, 546)),
    }
    with closing(opened(ports, "forger", socket.AF_PACKET, socket.SOCK_RAW)) as sender:

        def passes(frame: bytes) -> bool:
            return arrives(ports, "shut", lambda: sender.sendto(frame, ("eth0", 0)))

        not_ip = frames["DHCP"][:6] + bytes.fromhex("5254006800ff88b5") + MARKER
        eventually_sync(lambda: passes(not_ip), within_s=10)
        assert [name for name, frame in frames.items() if passes(frame)] == []


@pytest.mark.parametrize("target", [OUTSIDE, "255.255.255.255"])
def test_dhcp_request_does_not_pass_the_router(ports: RunningCluster, target: str) -> None:
    server_mac = ports.nb("Logical_Router_Port", "mac", where=["name=r1_near"])[0]["mac"]
    frame = bytes.fromhex(server_mac.replace(":", "")) + udp_frame(SHUT_MAC, SHUT, target, (68, 67))[6:]
    with closing(opened(ports, "shut", socket.AF_PACKET, socket.SOCK_RAW)) as sender:
        assert not arrives(ports, "outside", lambda: sender.sendto(frame, ("eth0", 0)))


def test_messages_of_a_link_are_not_routed(ports: RunningCluster) -> None:
    far6 = own_address6(ports.lab.node("n2").workload("far"))

    def passes(name: str, kind: int) -> bool:
        with closing(opened(ports, name, socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6)) as sender:
            sender.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_UNICAST_HOPS, 255)
            return arrives(ports, "far", lambda: sender.sendto(bytes([kind]) + bytes(15) + MARKER, (far6, 0)))

    eventually_sync(lambda: passes("forger", 128), within_s=10)
    assert [kind for kind in range(128, 138) if passes("shut", kind)] == []


@pytest.mark.ci
@pytest.mark.parametrize(("name", "address"), [("shut", SHUT), ("apart", "10.68.3.11")])
def test_isolated_port_renews_its_lease_with_and_without_a_router(
    ports: RunningCluster, name: str, address: str
) -> None:
    mac = bytes.fromhex(ports.api.get(f"/v1/objects/Port/{name}")["assigned"]["mac"].replace(":", ""))
    request = bytes.fromhex("010106000000000700000000") + ip_address(address).packed + bytes(12) + mac.ljust(208, b"\0")
    request += bytes.fromhex("63825363350103ff").ljust(64, b"\0")
    with closing(opened(ports, name, socket.AF_INET, socket.SOCK_DGRAM)) as client:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
        client.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"eth0")
        client.bind(("", 68))

        def server_at(target: str) -> str:
            client.sendto(request, (target, 67))
            try:
                return client.recvfrom(999)[1][0]
            except TimeoutError:
                return ""

        server = eventually_sync(lambda: server_at("255.255.255.255"), within_s=10)
        client.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"")
        assert eventually_sync(lambda: server_at(server), within_s=5) == server


def test_addresses_of_another_systems_port_are_neither_allocated_nor_accepted(ports: RunningCluster) -> None:
    def nbctl(*words: str) -> None:
        ports.central().run(["ovenbird", "db", "exec", "ovn-nbctl", "--wait=sb", *words]).checked()

    def port(fields: str) -> str:
        return f"{{kind: Port, name: late, spec: {{network: apart, {fields}}}}}"

    with ExitStack() as stack:
        nbctl("lsp-add", "apart", "handmade", "--", "lsp-set-addresses", "handmade", "0a:00:00:00:68:02 10.68.3.2")
        stack.callback(nbctl, "lsp-del", "handmade")
        for fields in ("address: 10.68.3.2", "mac: '0a:00:00:00:68:02'"):
            with pytest.raises(UserError) as refused:
                ports.apply(port(fields))
            assert "by the port handmade" in refused.value.problems[0].message
        ports.apply(port(""))
        stack.callback(ports.delete, ("Port", "late"))
        assert ports.api.get("/v1/objects/Port/late")["assigned"]["address"] == "10.68.3.3"
        nbctl("set", "Logical_Switch_Port", "handmade", 'addresses="0a:00:00:00:68:02 10.68.3.3"')
        findings = ports.api.get("/v1/check")["findings"]
        assert [one["subject"] for one in findings if one["rule"] == "foreign.address_taken"] == ["Port/late"]
