"""What `test_rule_protocols.py` shares with other tests."""

import json
import subprocess

from ovenbird_lab.lab.node import Workload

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


def arrived(sender: Workload, receiver: Workload, probes: set[str]) -> set[str]:
    """Send each `PROTOCOL[/DETAIL]@ADDRESS`, and return those that arrive."""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with receiver.popen(["python3", "-c", RECEIVE], **pipes) as listening:
        assert listening.stdout.readline() == "up\n"
        sender.run(["python3", "-c", SEND, *sorted(probes)], timeout_s=20).checked(subject="sender")
        return probes & set(json.loads(listening.communicate("\n", timeout=20)[0]))
