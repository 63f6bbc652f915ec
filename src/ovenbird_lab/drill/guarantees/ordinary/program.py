"""The behavior of other machines at a site. It runs in their namespaces, with the standard library only."""

import random
import socket
import struct
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import suppress

LONGEST_S = 120
_DISCARD_PORT, _ETH_P_IP, _ETH_P_ARP = 9, 0x0800, 0x0806


def _at_random(per_s: str, send: Callable[[], object]) -> None:
    due_s = time.monotonic()
    for _ in range(LONGEST_S * int(per_s)):
        due_s += random.expovariate(int(per_s))
        time.sleep(max(0.0, due_s - time.monotonic()))
        with suppress(OSError):
            send()


def flood(address: str, per_s: str, size_bytes: str) -> None:
    """Send datagrams that nothing answers."""
    sender = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    _at_random(per_s, lambda: sender.sendto(bytes(int(size_bytes)), (address, _DISCARD_PORT)))


def storm(interface: str, own_address: str, wanted_address: str, per_s: str) -> None:
    """Broadcast ARP requests."""
    link = socket.socket(socket.AF_PACKET, socket.SOCK_RAW)
    link.bind((interface, 0))
    mac = link.getsockname()[4]
    header = b"\xff" * 6 + mac + struct.pack("!HHHBBH", _ETH_P_ARP, 1, _ETH_P_IP, 6, 4, 1)
    frame = header + mac + socket.inet_aton(own_address) + bytes(6) + socket.inet_aton(wanted_address)
    _at_random(per_s, lambda: link.send(frame))


def learn(interface: str) -> None:
    """Take each address's MAC address from the IP packets that it sends, as the leaves of some fabrics do."""
    link = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(_ETH_P_IP))
    link.bind((interface, _ETH_P_IP))
    link.settimeout(LONGEST_S)
    learned, end_s = dict[str, str](), time.monotonic() + LONGEST_S
    while time.monotonic() < end_s:
        frame, (_, _, kind, _, _) = link.recvfrom(2000)
        mac, address = frame[6:12].hex(":"), socket.inet_ntoa(frame[26:30])
        if kind == socket.PACKET_HOST and learned.get(address) != mac:
            learned[address] = mac
            subprocess.run(["ip", "neighbor", "replace", address, "lladdr", mac, "dev", interface], check=True)


if __name__ == "__main__":
    programs: dict[str, Callable[..., None]] = {"flood": flood, "storm": storm, "learn": learn}
    programs[sys.argv[1]](*sys.argv[2:])
