"""The uplink listener receives only the relevant replies, even if the host drops all input or the link is flooded."""

import json
import subprocess
import sys
from typing import Any

import pytest

pytestmark = [pytest.mark.lab, pytest.mark.ci]

WIRE = """
import json, select, socket, struct, subprocess
from ovenbird.host.wire.arp_probe import ArpSocket
from ovenbird.host.wire.packet_socket import MAX_FRAMES

for line in ("link add up0 type veth peer name wire", "link set up0 up", "link set wire up"):
    subprocess.run(["ip", *line.split()], check=True)
drop = "add table netdev t; add chain netdev t c { type filter hook ingress device up0 priority 0; policy drop; }"
subprocess.run(["nft", drop], check=True)
wire = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)
wire.bind(("wire", 0))
ours, theirs, broadcast = b"\\x0a\\0\\0\\0\\0\\1", b"\\2\\0\\0\\0\\0\\2", b"\\xff" * 6

def frame(operation, ethertype=0x0806, tag=b"", to=ours, last=254):
    body = struct.pack("!HHBBH", 1, 0x0800, 6, 4, operation) + theirs + bytes([172, 16, 0, last]) + to + bytes(4)
    return (to + theirs + tag + struct.pack("!H", ethertype) + body).ljust(64, b"\\0")

def receive(listener, count):
    received = []
    while len(received) < count and select.select(listener.filenos(), [], [], 20)[0]:
        received += listener.replies()
    return [[one.destination.hex(":"), one.responder.address, one.responder.vlan, one.ago_s < 20] for one in received]
"""
REPLIES = """
listener = ArpSocket("up0", of=["172.16.0.254"])
for each in (frame(1), frame(2, 0x0800), frame(2), frame(2, tag=struct.pack("!HH", 0x8100, 7))):
    wire.send(each)
print(json.dumps(receive(listener, 2)))
"""
FLOODED = """
listener, prober = ArpSocket("up0", of=["172.16.0.253"]), ArpSocket("up0")
listener.add_source("172.16.0.254")
for _ in range(3000):  # far more than the socket buffer holds
    wire.send(frame(2, last=1))
    wire.send(frame(2, to=broadcast))
wire.send(frame(2))
wire.send(frame(2, to=prober.own))
print(json.dumps([receive(listener, 2), receive(prober, 1)]))
"""
NEIGHBORS = """
from ipaddress import IPv6Address
from ovenbird.host.wire.icmpv6 import unsolicited_advertisement

both, old = ArpSocket("up0", ipv6=True), ArpSocket("up0")
packet = unsolicited_advertisement(theirs, IPv6Address("2001:db8::fe").packed)
solicited = bytearray(packet)
solicited[54] = 135
for each in (packet, both.own + solicited[6:], both.own + packet[6:], frame(2, to=both.own), frame(1, to=both.own)):
    wire.send(each)
print(json.dumps([[one[1] for one in receive(each, count)] for each, count in ((both, 2), (old, 1))]))
"""
ENDLESS = """
listener = ArpSocket("up0", of=["172.16.0.254"])
SO_RCVBUFFORCE = 33
with socket.socket(fileno=listener.filenos()[0]) as same:
    same.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 64 * 1024 * 1024)
    for _ in range(3 * MAX_FRAMES):
        wire.send(frame(2))
    print(json.dumps([len(listener.replies()) / MAX_FRAMES for _ in range(4)]))
    same.detach()
"""


def run(script: str) -> Any:
    argv = ["unshare", "--net", sys.executable, "-c", WIRE + script]
    done = subprocess.run(argv, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


ANSWER = ["0a:00:00:00:00:01", "172.16.0.254"]


def test_replies_are_received_before_the_switch_with_their_vlan_and_time() -> None:
    assert run(REPLIES) == [[*ANSWER, 0, True], [*ANSWER, 7, True]]


def test_reply_is_received_during_a_flood_of_unsolicited_frames() -> None:
    listener, prober = run(FLOODED)
    assert listener[0] == [*ANSWER, 0, True]
    assert [one[1:] for one in prober] == [["172.16.0.254", 0, True]]


def test_ipv6_replies_are_received_only_if_enabled() -> None:
    assert run(NEIGHBORS) == [["2001:db8::fe", "172.16.0.254"], ["172.16.0.254"]]


def test_flood_of_replies_is_read_in_batches() -> None:
    assert run(ENDLESS) == [1, 1, 1, 0]
