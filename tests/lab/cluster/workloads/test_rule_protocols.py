"""Rules for protocols other than TCP, UDP and ICMP, and groups that allow nothing, verified with real packets."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator

import pytest
from tests.lab.cluster.site import OUTSIDE, Site, own_address6, ping
from tests.lab.cluster.workloads.test_security_groups import attach
from tests.waiting import eventually_sync

from ovenbird_lab.lab.node import Workload

pytestmark = pytest.mark.lab

WHERE = {"sender": "n1", "receiver": "n2"}
SENDER, RECEIVER = "192.168.74.11", "192.168.74.12"
DECLARED = f"""
{{kind: SecurityGroup, name: sending, spec: {{in: none, out: none}}}}
---
{{kind: SecurityGroup, name: receiving, spec: {{in: none, out: none}}}}
---
{{kind: Network, name: protocols, spec: {{cidr: 192.168.74.0/24, cidr6: "fd00:74::/64", router: r1}}}}
---
{{kind: Port, name: sender, spec: {{network: protocols, address: {SENDER}, security_groups: [sending]}}}}
---
{{kind: Port, name: receiver, spec: {{network: protocols, address: {RECEIVER}, security_groups: [receiving]}}}}
"""
RULES = """[
  {protocol: VRRP}, {protocol: gre}, {protocol: esp}, {protocol: ah}, {protocol: ospf}, {protocol: igmp},
  {protocol: "253"}, {protocol: sctp, ports: [3868]}, {protocol: icmpv6, types: [echo-request]}]"""
RECEIVE = """
import json, selectors, socket, struct, sys
selector, seen = selectors.DefaultSelector(), set()
for family in (socket.AF_INET, socket.AF_INET6):
    for protocol in (2, 47, 50, 51, 89, 112, 132, 253, 254):
        raw = socket.socket(family, socket.SOCK_RAW, protocol)
        selector.register(raw, 1)
        index = socket.if_nametoindex("eth0")
        if protocol == 112 and family == socket.AF_INET:
            raw.setsockopt(0, socket.IP_ADD_MEMBERSHIP, socket.inet_aton("224.0.0.18") + struct.pack("ii", 0, index))
        elif protocol == 112:
            raw.setsockopt(41, socket.IPV6_JOIN_GROUP, socket.inet_pton(family, "ff02::12") + struct.pack("i", index))
print("up", flush=True)
sys.stdin.readline()
while ready := selector.select(0.5):
    seen |= {key.fileobj.recv(999).rpartition(b"probe ")[2].strip().decode("latin1") for key, _ in ready}
print(json.dumps(sorted(seen)))
"""
SEND = """
import socket, struct, sys
def sctp_init(port, text):
    chunk = struct.pack("!BBHIIHHIHH", 1, 0, 24 + len(text), 1, 9999, 1, 1, 1, 0x8005, 4 + len(text)) + text
    crc = 0xFFFFFFFF
    for byte in struct.pack("!HHII", 5000, port, 0, 0) + chunk:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return struct.pack("!HHI", 5000, port, 0) + struct.pack("<I", crc ^ 0xFFFFFFFF) + chunk
for probe in sys.argv[1:]:
    what, address = probe.split("@")
    protocol, _, detail = what.partition("/")
    text = f"probe {probe}".ljust(64).encode()
    data = bytes(24) + text
    if protocol == "132":
        data = sctp_init(int(detail), text)
    elif protocol == "51":
        data = bytes([int(detail), 4]) + bytes(22) + text
    family, *_, target = socket.getaddrinfo(address, None)[0]
    with socket.socket(family, socket.SOCK_RAW, int(protocol)) as raw:
        for _ in range(2):
            raw.sendto(data, target)
"""


@pytest.fixture(scope="module")
def pair(whole: Site) -> Iterator[tuple[Workload, Workload]]:
    """The sender and the receiver. They get their addresses by DHCP and SLAAC while their groups allow nothing."""
    whole.apply(DECLARED)
    attach(whole, WHERE)
    yield whole.lab.node("n1").workload("sender"), whole.lab.node("n2").workload("receiver")
    for port in WHERE:
        whole.api.delete(f"/v1/attachments/{port}")
    done = whole.cli("delete", "-f", "-", given=DECLARED)
    assert done.status == 0, done


def declare(site: Site, *, sending: str, receiving: str, more: str = "") -> None:
    groups = {"sending": sending, "receiving": receiving}
    text = "".join(f"---\n{{kind: SecurityGroup, name: {name}, spec: {spec}}}\n" for name, spec in groups.items())
    done = site.cli("apply", "-f", "-", "--wait", given=f"{text}---\n{more}")
    assert done.status == 0, done


def arrived(sender: Workload, receiver: Workload, probes: set[str]) -> set[str]:
    """Send each `PROTOCOL[/DETAIL]@ADDRESS`, and return those that arrive."""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with receiver.popen(["python3", "-c", RECEIVE], **pipes) as listening:
        assert listening.stdout.readline() == "up\n"
        sender.run(["python3", "-c", SEND, *sorted(probes)], timeout_s=20).checked(subject="sender")
        return probes & set(json.loads(listening.communicate("\n", timeout=20)[0]))


@pytest.mark.parametrize("direction", ["in", "out"])
def test_only_the_named_protocols_pass(whole: Site, pair: tuple[Workload, Workload], direction: str) -> None:
    sender, receiver = pair
    own_address6(sender)
    receiver6 = own_address6(receiver)
    if direction == "in":
        declare(whole, sending="{}", receiving=f"{{in: {RULES}}}")
    else:
        declare(whole, sending=f"{{out: {RULES}}}", receiving="{in: [{protocol: any}]}")
    both = (RECEIVER, receiver6)
    allowed = {f"{what}@{address}" for what in ("47", "50", "89", "112", "253", "132/3868") for address in both}
    allowed |= {f"2@{RECEIVER}", "112@224.0.0.18", "112@ff02::12%eth0", f"51/254@{RECEIVER}", f"51/253@{receiver6}"}
    # In IPv6, AH is an extension header, so the protocol within it decides.
    denied = {f"{what}@{address}" for what in ("254", "132/3869") for address in both} | {f"51/254@{receiver6}"}

    def as_declared() -> bool:
        assert arrived(sender, receiver, allowed | denied) == allowed
        return True

    eventually_sync(as_declared, within_s=10)
    eventually_sync(lambda: ping(sender, receiver6), within_s=10)
    assert not ping(sender, RECEIVER)


def test_none_allows_only_replies_and_what_other_groups_allow(whole: Site, pair: tuple[Workload, Workload]) -> None:
    sender, receiver = pair
    own_address6(sender)
    receiver6 = own_address6(receiver)
    declare(whole, sending="{in: [{protocol: icmp}], out: none}", receiving="{in: [{protocol: any}]}")
    eventually_sync(lambda: ping(receiver, SENDER), within_s=10)
    assert not arrived(sender, receiver, {f"254@{RECEIVER}", f"254@{receiver6}", "112@224.0.0.18"})
    assert not ping(sender, OUTSIDE)
    assert "the port may send nothing" in whole.cli("trace", "sender", "receiver").out
    assert "out dropped" in whole.cli("describe", "sg", "sending").out

    port = f"{{network: protocols, address: {SENDER}, security_groups: [sending, receiving]}}"
    outside = f"{{in: none, out: [{{to: [{OUTSIDE}/32]}}]}}"
    declare(
        whole, sending="{in: none, out: none}", receiving=outside, more=f"{{kind: Port, name: sender, spec: {port}}}"
    )
    eventually_sync(lambda: ping(sender, OUTSIDE), within_s=10)
    assert not ping(whole.workload("vm1"), SENDER)
    whole.apply(DECLARED)
