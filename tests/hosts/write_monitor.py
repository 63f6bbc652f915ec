"""Monitors two active-backup hosts: which one accepts writes, which one is active, and which one has the virtual IP.

Writes are sent from inside each host's network namespace, by a client that keeps running while the host is frozen. No
remote client would notice a server that still accepts writes from its own host.
"""

import json
import os
import socket
import ssl
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from itertools import groupby, pairwise
from pathlib import Path
from threading import Event, Thread
from typing import Protocol

from tests.waiting import eventually_sync


class MonitoredHost(Protocol):
    """A machine or a lab node."""

    @property
    def name(self) -> str: ...

    @property
    def address(self) -> str: ...

    def path(self, path: str) -> Path: ...

    def local_addresses(self) -> set[str]: ...


POLL_S = 0.05
OVERLAP_S = 1.0
"""A host cannot lose the active role and regain it within this time, so a shorter gap means that both were active."""
KEEPALIVE_S = 30
NB_PORT = 6641
_TIMEOUT_S = 0.5
_KEYS = "/etc/ovenbird/tls"
_CHANGE = {"op": "mutate", "table": "NB_Global", "where": [], "mutations": [["nb_cfg", "+=", 0]]}
_REQUEST = json.dumps({"method": "transact", "params": ["OVN_Northbound", _CHANGE], "id": 0}).encode()


@dataclass
class Observations:
    """What the monitor has observed."""

    address: str
    """The virtual IP of the databases."""
    moments: int = 0
    taken: list[tuple[float, str]] = field(default_factory=list)
    """The time and the host of each acknowledged write."""
    vip_without_databases: list[str] = field(default_factory=list)
    """Hosts that had the virtual IP while their databases were not active."""

    def sample(self, hosts: Sequence[MonitoredHost]) -> None:
        """Take one sample. The address is read before and after the databases' state, to rule out a race."""
        has = [one.name for one in hosts if self.address in one.local_addresses()]
        acts = {one.name for one in hosts if one.path("/run/ovenbird/databases-active").exists()}
        self.moments += 1
        without = [one for one in hosts if one.name in has and one.name not in acts]
        self.vip_without_databases += [one.name for one in without if self.address in one.local_addresses()]

    def write_periods(self) -> list[tuple[str, float, float]]:
        """Return the periods in which each host accepted writes, as (host, start, end)."""
        each = [(name, [at_s for at_s, _ in those]) for name, those in groupby(sorted(self.taken), lambda one: one[1])]
        return [(name, times[0], times[-1]) for name, times in each]

    def overlaps(self) -> list[str]:
        """Describe each period in which both hosts accepted writes."""
        turns = self.write_periods()
        back = [(a, b, c) for a, b, c in zip(turns, turns[1:], turns[2:], strict=False) if c[1] - a[2] < OVERLAP_S]
        return [f"{b[0]} accepted writes for {b[2] - b[1]:.3f} s while {a[0]} was active" for a, b, _ in back]

    def longest_wait_s(self) -> float:
        """Return the longest time in which no host accepted writes."""
        times = sorted(at_s for at_s, _ in self.taken)
        return max((later - at_s for at_s, later in pairwise(times)), default=0)


@contextmanager
def monitor_writes(hosts: Sequence[MonitoredHost], address: str) -> Iterator[Observations]:
    """Sample the hosts' state, and send a write to each host, every 50 ms."""
    seen, stop = Observations(address), Event()

    def poll() -> None:
        while not stop.wait(POLL_S):
            seen.sample(hosts)

    threads = [Thread(target=poll), *(Thread(target=_write, args=(one, seen, stop)) for one in hosts)]
    for thread in threads:
        thread.start()
    try:
        yield seen
    finally:
        stop.set()
        for thread in threads:
            thread.join()


def _write(machine: MonitoredHost, seen: Observations, stop: Event) -> None:
    """Send no-op writes to NB in a loop, and record when each is acknowledged."""
    while not stop.wait(POLL_S):
        with suppress(OSError, ValueError), _connect(machine, machine.address) as connection:
            while not stop.wait(POLL_S):
                connection.sendall(_REQUEST)
                response = _read_response(connection, machine, stop)
                if '"error":"' in response.replace(" ", ""):
                    break
                seen.taken.append((time.monotonic(), machine.name))


def await_change(machine: MonitoredHost, address: str, *, is_encrypted: bool = True, within_s: float = 60) -> float:
    """Send writes from a machine to an address until one is acknowledged, and return that time."""

    def taken() -> bool:
        # The machine accepts at once if it has the address. Waiting for an earlier SYN would add to the result.
        with suppress(OSError), _connect(machine, address, is_encrypted=is_encrypted, syn_s=0.01) as connection:
            connection.sendall(_REQUEST)
            return b'"count"' in connection.recv(65536)
        return False

    def tried() -> float:
        eventually_sync(taken, within_s=within_s, every_s=POLL_S)
        return time.monotonic()

    with ThreadPoolExecutor(1) as thread:  # a separate thread, because it enters the machine's network namespace
        return thread.submit(tried).result()


def _connect(
    machine: MonitoredHost, address: str, *, is_encrypted: bool = True, syn_s: float = _TIMEOUT_S
) -> socket.socket:
    """Connect from the machine's network namespace, without using its processes, which may be frozen."""
    process = machine.path("").parent
    with Path(process, "ns", "net").open() as namespace:
        os.setns(namespace, os.CLONE_NEWNET)
    plain = socket.create_connection((address, getattr(machine, "nb_port", NB_PORT)), timeout=syn_s)
    plain.settimeout(_TIMEOUT_S)
    # An expired lease can drop the server's FIN. Probe only when any late response would have arrived.
    plain.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, KEEPALIVE_S)
    if not is_encrypted:
        return plain
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # loading the system CAs would add to the measured outage
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    with plain:  # the keys are missing if the machine has lost power
        context.load_cert_chain(machine.path(f"{_KEYS}/host.pem"), machine.path(f"{_KEYS}/host-key.pem"))
        return context.wrap_socket(plain)


def _read_response(connection: socket.socket, machine: MonitoredHost, stop: Event) -> str:
    """Return the response, however late it is: a response after another host's promotion is the bug to detect."""
    response, process = b"", machine.path("")
    while not response.endswith(b"}") or response.count(b"{") != response.count(b"}"):
        if stop.is_set() or machine.path("") != process or not os.path.exists(process):  # noqa: PTH110
            raise OSError("the host has lost power")
        with suppress(TimeoutError):
            part = connection.recv(65536)
            if not part:
                raise OSError("closed")
            response += part
    return response.decode()
