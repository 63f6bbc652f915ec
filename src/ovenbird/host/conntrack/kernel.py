"""The conntrack table of the kernel datapath, through ctnetlink. ovs-vswitchd is not involved."""

import asyncio
import errno
import os
import socket
from collections.abc import AsyncGenerator, Collection, Iterator, Sequence
from contextlib import aclosing, suppress
from pathlib import Path

from ovenbird.host.wire import conntrack_netlink, netlink
from ovenbird.host.wire.netlink import Request
from ovenbird.model.errors import Unavailable
from ovenbird.plan.conntrack.entries import TCP, Entry
from ovenbird.process.system.ruleset import netfilter_socket

SYSCTLS = Path("/proc/sys/net/netfilter")
REPLICA_SHARE = 0.75
"""Replicas are added while the table is below this share of its maximum. The rest is for the host's own traffic."""
TCP_TIMEOUT_S = 5 * 24 * 3600
"""The kernel's default for established connections. The first real packet sets the host's own value."""
FEW_ZONES = 8
"""The kernel walks its whole table for each zone, so more zones than this are read in one dump."""
EVENT_BUFFER_BYTES = 32 << 20
_BATCH = 50
"""The replies to this many requests fit into the default receive buffer."""
_DATAGRAM_BYTES = 1 << 15
_SO_RCVBUFFORCE = 33


class KernelConntrack:
    """Every call can raise OSError or Unavailable. None blocks the event loop for more than a few milliseconds."""

    async def count(self) -> int:
        """Return the number of entries."""
        return _sysctl("count")

    async def maximum(self) -> int:
        """Return the size of the table; 0 if it is unlimited."""
        return _sysctl("max")

    async def sample(self, size: int) -> list[Entry] | None:
        """Return random entries. The kernel dumps them in the order of their hashes."""
        found: list[Entry] = []
        async with aclosing(_dump(None)) as parts:
            async for part in parts:
                found += map(conntrack_netlink.entry_of, part)
                if len(found) >= size:
                    break
        return found

    async def room(self) -> tuple[int, str]:
        """Return how many replicas may be added, and what limits them."""
        most = await self.maximum()
        why = f"the conntrack table is {REPLICA_SHARE:.0%} full; raise net.netfilter.nf_conntrack_max from {most:,}"
        return int(REPLICA_SHARE * most) - _sysctl("count") if most else 1 << 32, why

    async def require_replicable(self) -> None:
        """Do nothing, because a table of any size can be read."""

    async def entries(self, zones: Collection[int]) -> AsyncGenerator[list[Entry]]:
        """Yield the entries of some zones, in small parts."""
        left = set(zones)
        while left:
            zone, is_filtered = (min(left), True) if len(left) <= FEW_ZONES else (None, False)
            async with aclosing(_dump(zone)) as parts:
                async for part in parts:
                    found = [(conntrack_netlink.zone_of(message), message) for message in part]
                    is_filtered = is_filtered and all(each == zone for each, _ in found)
                    yield [conntrack_netlink.entry_of(message) for each, message in found if each in left]
            left = left - {zone} if is_filtered else set()

    async def lookup(self, keys: Sequence[bytes]) -> list[Entry | None]:
        """Return the entry of each `ctnetlink.key_of`, or None if it is gone."""
        found, _ = await _exchange([conntrack_netlink.get(key) for key in keys], errno.ENOENT)
        return [found.get(at) for at in range(len(keys))]

    def can_create(self, entry: Entry) -> bool:
        """Whether `create` can reproduce a TCP or UDP entry."""
        return True

    async def create(self, entries: Sequence[Entry], *, udp_timeout_s: int, evicts: bool) -> dict[int, str]:
        """Create established entries, and return the errors by index. A conflicting entry is evicted or else kept."""
        requests = [
            conntrack_netlink.create(one, TCP_TIMEOUT_S if one.protocol == TCP else udp_timeout_s) for one in entries
        ]
        _, errors = await _exchange(requests)
        conflicts = [at for at, error in errors.items() if error == errno.EEXIST]
        errors = {at: error for at, error in errors.items() if error != errno.EEXIST}
        if evicts and conflicts:
            await _exchange(
                [one for at in conflicts for one in conntrack_netlink.delete_conflicts(entries[at])], errno.ENOENT
            )
            _, again = await _exchange([requests[at] for at in conflicts])
            errors |= {conflicts[at]: error for at, error in again.items()}
        return {at: f"the kernel rejects entries: {os.strerror(error)}" for at, error in errors.items()}

    def renewal_s(self, wanted_s: float) -> float:
        """Return the interval at which `renew` must be called. Any is possible."""
        return wanted_s

    async def renew(self, entries: Sequence[Entry], timeout_s: int) -> None:
        """Restart the timeouts of UDP entries."""
        await _exchange([conntrack_netlink.set_timeout(each, timeout_s) for each in entries], errno.ENOENT)

    def can_delete(self, entry: Entry) -> bool:
        """Whether an entry may be deleted on its own."""
        return True

    async def delete(self, entries: Sequence[Entry]) -> None:
        """Delete those of the entries that exist."""
        await _exchange([conntrack_netlink.delete(each) for each in entries], errno.ENOENT)

    async def toggle_blocked(self, entries: Sequence[Entry]) -> None:
        """Invert `ct_mark.blocked`."""
        await _exchange(
            [conntrack_netlink.set_blocked(one, is_blocked=not one.is_blocked) for one in entries], errno.ENOENT
        )


class Events:
    """Receives the creation and destruction of entries. Open vSwitch asks for no events about TCP states."""

    def __init__(self) -> None:
        enable_events()
        self._socket = netfilter_socket()
        try:
            self._socket.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, EVENT_BUFFER_BYTES)
        except PermissionError:  # in a user namespace
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, EVENT_BUFFER_BYTES)
        self._socket.bind((0, conntrack_netlink.NEW_AND_DESTROYED))
        self.has_lost = False
        """Set when the buffer has overflowed."""

    def close(self) -> None:
        """Stop receiving."""
        self._socket.close()

    def read(self, zones: Collection[int], most: int) -> tuple[list[tuple[bool, Entry]], bool]:
        """Read up to `most` events. Return those of the zones (`ctnetlink.events`), and whether more may wait."""
        found: list[tuple[bool, Entry]] = []
        for _ in range(most):
            try:
                found += conntrack_netlink.events(self._socket.recv(_DATAGRAM_BYTES), zones)
            except BlockingIOError:
                return found, False
            except OSError as error:
                if error.errno != errno.ENOBUFS:
                    raise
                self.has_lost = True
        return found, True


def enable_events() -> None:
    """Make all new entries report their end. By default, only those do that were created while someone listened."""
    with suppress(OSError):
        (SYSCTLS / "nf_conntrack_events").write_text("1\n", "ascii")
    if not _sysctl("events"):
        raise Unavailable("net.netfilter.nf_conntrack_events is 0 and cannot be changed")


def _sysctl(name: str) -> int:
    return int((SYSCTLS / f"nf_conntrack_{name}").read_text("ascii"))


async def _exchange(requests: Sequence[Request], only_error: int = 0) -> tuple[dict[int, Entry], dict[int, int]]:
    """Return the entries and the errors that requests give, by index. With `only_error`, any other is raised."""
    entries, errors = {}, {}
    if requests:
        with netfilter_socket() as link:
            for first in range(0, len(requests), _BATCH):
                if first:
                    await asyncio.sleep(0)
                link.send(netlink.encode(requests[first : first + _BATCH]))  # returns when all are carried out
                for kind, number, message in _replies(link):
                    if kind == conntrack_netlink.NEW:
                        entries[first + number] = conntrack_netlink.entry_of(message)
                    elif kind == netlink.ERROR:
                        errors[first + number] = netlink.errno_of(message)
    if only_error and (other := next((each for each in errors.values() if each != only_error), 0)):
        raise OSError(other, f"ctnetlink: {os.strerror(other)}")
    return entries, errors


def _replies(link: socket.socket) -> Iterator[tuple[int, int, bytes]]:
    with suppress(BlockingIOError):
        while True:
            yield from netlink.messages(link.recv(_DATAGRAM_BYTES))


async def _dump(zone: int | None) -> AsyncGenerator[list[bytes]]:
    """Yield the messages of a dump. A thread makes the calls, because one that finds nothing walks the whole table."""
    with netfilter_socket() as link:
        await asyncio.to_thread(link.send, netlink.encode([conntrack_netlink.dump(zone)]))
        while True:
            found = list(netlink.messages(await asyncio.to_thread(link.recv, _DATAGRAM_BYTES)))
            yield [message for kind, _, message in found if kind == conntrack_netlink.NEW]
            kind, _, last = found[-1]
            if kind != conntrack_netlink.NEW:
                if error := netlink.errno_of(last):
                    raise OSError(error, f"ctnetlink: {os.strerror(error)}")
                return
