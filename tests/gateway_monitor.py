"""Measures a gateway failover from both sides: the outage in a workload, and duplicate ARP replies upstream."""

import re
import shlex
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import pairwise

from tests.waiting import eventually_sync

from ovenbird_lab.lab.node import Node

Shell = Callable[[str], str]
"""Runs a shell command somewhere, and returns its output."""
INTERVAL_S = 0.02
_ARP = f"""
import select, socket, sys, time
link = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(0x0806))
link.bind((sys.argv[1], 0))
own, target = link.getsockname()[4], socket.inet_aton(sys.argv[2])
for number in range(30000):
    sender = b"\\x02\\x00" + number.to_bytes(4, "big")  # a reply repeats it
    link.send(b"\\xff" * 6 + own + bytes.fromhex("08060001080006040001") + sender + bytes(10) + target)
    until_s = time.monotonic() + {INTERVAL_S}
    while select.select([link], [], [], max(0, until_s - time.monotonic()))[0]:
        frame = link.recv(100)
        if frame[21] == 2 and frame[28:32] == target and frame[32:34] == sender[:2]:
            print(frame[34:38].hex(), flush=True)
"""


def shell(node: Node) -> Shell:
    """Return a shell on a lab node."""
    return lambda command: node.run(["sh", "-c", command]).checked().stdout


@dataclass(frozen=True)
class Traffic:
    """The replies so far."""

    pings: Callable[[], str]
    arps: Callable[[], str]

    def _replies_s(self) -> list[float]:
        return [float(at) for at in re.findall(r"^\[([\d.]+)\] \d+ bytes", self.pings(), re.M)]

    def flows(self) -> bool:
        """Return whether the workload has just received a reply."""
        return any(time.time() - at_s < 0.5 for at_s in self._replies_s()[-1:])

    def outage_s(self) -> float:
        """Return the longest time without a reply in the workload."""
        return max(after - before for before, after in pairwise(self._replies_s()))

    def duplicates(self) -> int:
        """Return the number of ARP requests that were answered twice."""
        return sum(count > 1 for count in Counter(self.arps().split()).values())


@contextmanager
def monitor_traffic(
    host: Shell, workload: str, target: str, upstream: Shell, link: str, address: str
) -> Iterator[Traffic]:
    """Ping `target` from a workload on `host`, and send ARP requests for `address` on a link of the upstream host."""
    arp = shlex.join([sys.executable, "-S", "-c", _ARP, link, address])
    ping = f"ip netns exec {workload} ping -D -n -w 600 -i {INTERVAL_S} {target}"
    with _background(upstream, arp) as arps, _background(host, ping) as pings:
        traffic = Traffic(pings, arps)
        eventually_sync(lambda: traffic.flows() and arps(), within_s=30)
        yield traffic


@contextmanager
def _background(shell: Shell, command: str) -> Iterator[Callable[[], str]]:
    log = shell("mktemp").strip()
    pid = shell(f"{command} < /dev/null > {log} 2>&1 & echo $!").strip()
    try:
        yield lambda: shell(f"cat {log}")
    finally:
        shell(f"kill {pid}; rm {log}")
