"""Watches two hosts with active-backup databases all the time: who takes changes, who is active, who has the address.

Changes are tried on each host itself, by a client that goes on when the host stands still: nobody else would notice a
server that still takes changes of its own host's people.
"""

from __future__ import annotations

import ctypes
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
    """A machine, or a lab's node."""

    @property
    def name(self) -> str: ...

    @property
    def address(self) -> str: ...

    def path(self, path: str) -> Path: ...

    def local_addresses(self) -> set[str]: ...


POLL_S = 0.05
OVERLAP_S = 1.0
"""Nobody becomes active, loses that and gets it back so soon."""
NB_PORT = 6641
_KEYS = "/etc/ovenbird/tls"
_NEW_NET = 0x40000000  # CLONE_NEWNET, setns(2)
_CHANGE = {"op": "mutate", "table": "NB_Global", "where": [], "mutations": [["nb_cfg", "+=", 0]]}
_REQUEST = json.dumps({"method": "transact", "params": ["OVN_Northbound", _CHANGE], "id": 0}).encode()
_LIBC = ctypes.CDLL(None, use_errno=True)


@dataclass
class Observations:
    """What was seen."""

    address: str
    """Goes with the active databases."""
    moments: int = 0
    taken: list[tuple[float, str]] = field(default_factory=list)
    """Each acknowledged change: when, and by whom."""
    address_alone: list[str] = field(default_factory=list)
    """Who had the address without active databases."""

    def look(self, hosts: Sequence[MonitoredHost]) -> None:
        """An address that is there before and after the look at the databases was there meanwhile."""
        has = [one.name for one in hosts if self.address in one.local_addresses()]
        acts = {one.name for one in hosts if one.path("/run/ovenbird/databases-active").exists()}
        self.moments += 1
        without = [one for one in hosts if one.name in has and one.name not in acts]
        self.address_alone += [one.name for one in without if self.address in one.local_addresses()]

    def turns(self) -> list[tuple[str, float, float]]:
        """Return who took changes one after the other, from when until when."""
        each = [(name, [at_s for at_s, _ in those]) for name, those in groupby(sorted(self.taken), lambda one: one[1])]
        return [(name, times[0], times[-1]) for name, times in each]

    def both(self) -> list[str]:
        """Return when two took changes at the same time."""
        turns = self.turns()
        back = [(a, b, c) for a, b, c in zip(turns, turns[1:], turns[2:], strict=False) if c[1] - a[2] < OVERLAP_S]
        return [f"{b[0]} for {b[2] - b[1]:.3f} s, while {a[0]} did" for a, b, _ in back]

    def longest_wait_s(self) -> float:
        """Return how long nobody took changes."""
        times = sorted(at_s for at_s, _ in self.taken)
        return max((later - at_s for at_s, later in pairwise(times)), default=0)


@contextmanager
def monitor_writes(hosts: Sequence[MonitoredHost], address: str) -> Iterator[Observations]:
    """Look every 50 ms, and have each host take a change as often."""
    seen, over = Observations(address), Event()

    def go_on() -> None:
        while not over.wait(POLL_S):
            seen.look(hosts)

    threads = [Thread(target=go_on), *(Thread(target=_write, args=(one, seen, over)) for one in hosts)]
    for thread in threads:
        thread.start()
    try:
        yield seen
    finally:
        over.set()
        for thread in threads:
            thread.join()


def _write(machine: MonitoredHost, seen: Observations, over: Event) -> None:
    """Change nothing in NB, again and again, and note when that was acknowledged."""
    while not over.wait(POLL_S):
        with suppress(OSError, ValueError), _connect(machine, machine.address) as connection:
            while not over.wait(POLL_S):
                connection.sendall(_REQUEST)
                said = _read_response(connection, machine, over)
                if '"error":"' in said.replace(" ", ""):
                    break
                seen.taken.append((time.monotonic(), machine.name))


def await_change(machine: MonitoredHost, address: str, *, is_encrypted: bool = True, within_s: float = 60) -> float:
    """Return when a change was acknowledged at an address, tried again and again from a machine."""

    def taken() -> bool:
        with suppress(OSError), _connect(machine, address, is_encrypted=is_encrypted) as connection:
            connection.sendall(_REQUEST)
            return b'"count"' in connection.recv(65536)
        return False

    def tried() -> float:
        eventually_sync(taken, within_s=within_s, every_s=POLL_S)
        return time.monotonic()

    with ThreadPoolExecutor(1) as thread:  # which gets into the machine's network, and ends there
        return thread.submit(tried).result()


def _connect(machine: MonitoredHost, address: str, *, is_encrypted: bool = True) -> socket.socket:
    """Connect from within the machine, but for its processes: they may stand still."""
    process = machine.path("").parent
    with Path(process, "ns", "net").open() as namespace:
        if _LIBC.setns(namespace.fileno(), _NEW_NET):
            raise OSError(ctypes.get_errno(), "setns")
    plain = socket.create_connection((address, NB_PORT), timeout=0.5)
    if not is_encrypted:
        return plain
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.load_cert_chain(machine.path(f"{_KEYS}/host.pem"), machine.path(f"{_KEYS}/host-key.pem"))
    return context.wrap_socket(plain)


def _read_response(connection: socket.socket, machine: MonitoredHost, over: Event) -> str:
    """Return the answer, however late; one that comes after another host has taken over is what must not be."""
    said, process = b"", machine.path("")
    while not said.endswith(b"}") or said.count(b"{") != said.count(b"}"):
        if over.is_set() or machine.path("") != process or not os.path.exists(process):  # noqa: PTH110
            raise OSError("it has no power any more")
        with suppress(TimeoutError):
            part = connection.recv(65536)
            if not part:
                raise OSError("closed")
            said += part
    return said.decode()
