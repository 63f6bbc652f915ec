"""The conntrack table of the userspace datapath: read as text from ovs-vswitchd, and changed with OpenFlow messages."""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Collection, Sequence

from ovenbird.host.openflow.connection import Message
from ovenbird.host.openflow.conntrack_messages import commit, establish, flush, set_blocked
from ovenbird.model.errors import Unavailable
from ovenbird.plan.conntrack.entries import ICMP6, Entry, parse_entries

MAX_ENTRIES = 100_000
"""A larger table is not dumped as a whole: that would stall the thread that forwards packets and runs BFD."""
FEW_ZONES, SMALL_TABLE = 8, 5_000
"""A larger table is dumped by zone, unless there are more zones: each dump walks the whole table."""
RENEWAL_S = 10.0
"""A UDP entry expires after 30 s."""
MAX_SHIFT = 32
"""Each source port that the datapath has skipped costs two messages."""
_PART_CHARS = 1 << 15
_TOO_LARGE = f"the conntrack table has more than {MAX_ENTRIES:,} entries"


class UserspaceConntrack:
    """The same methods as `KernelConntrack`, without events and lookups."""

    def __init__(
        self, dpctl: Callable[..., Awaitable[str]], send: Callable[[Sequence[Message]], Awaitable[None]]
    ) -> None:
        self._dpctl = dpctl
        self._send = send

    async def count(self) -> int:
        """Return the number of entries."""
        return int(await self._dpctl("ct-get-nconns"))

    async def maximum(self) -> int:
        """Return the size of the table."""
        return int(await self._dpctl("ct-get-maxconns"))

    async def sample(self, size: int) -> list[Entry] | None:
        """Return evenly spaced entries; None if the table is too large to read."""
        if await self.count() > MAX_ENTRIES:
            return None
        lines = (await self._dpctl("dump-conntrack")).splitlines()
        return list(parse_entries("\n".join(lines[:: 1 + len(lines) // size]), range(1 << 16)))

    async def room(self) -> tuple[int, str]:
        """Return how many replicas may be added, and what limits them."""
        most = min(MAX_ENTRIES, await self.maximum())
        return most - await self.count(), f"the conntrack table has reached {most:,} entries"

    async def require_replicable(self) -> None:
        """Raise Unavailable if the table is too large to be read every few seconds."""
        if await self.count() > MAX_ENTRIES:
            raise Unavailable(_TOO_LARGE)

    async def entries(self, zones: Collection[int]) -> AsyncGenerator[list[Entry]]:
        """Yield the entries of some zones, in small parts. Raises Unavailable for many zones of a large table."""
        if not zones:
            return
        count, are_few = await self.count(), len(zones) <= FEW_ZONES
        if count > MAX_ENTRIES and not are_few:
            raise Unavailable(_TOO_LARGE)
        for options in [(f"zone={zone}",) for zone in zones] if are_few and count > SMALL_TABLE else [()]:
            text, at = await self._dpctl("dump-conntrack", *options), 0
            while at < len(text):
                end = text.find("\n", at + _PART_CHARS) + 1 or len(text)
                yield list(parse_entries(text[at:end], zones))
                await asyncio.sleep(0)
                at = end

    def can_create(self, entry: Entry) -> bool:
        """Whether `create` can reproduce a TCP or UDP entry. One `ct` action translates only one side."""
        before, after = entry.original, entry.reply
        keeps_source = (before.source, before.source_port) == (after.destination, after.destination_port)
        keeps_destination = (before.destination, before.destination_port) == (after.source, after.source_port)
        return keeps_source or keeps_destination or 0 < entry.source_port_shift <= MAX_SHIFT

    async def create(self, entries: Sequence[Entry], *, udp_timeout_s: int, evicts: bool) -> dict[int, str]:
        """Create established entries by passing empty packets through conntrack, and return the errors by index."""
        # The entries have no sequence numbers, and this switch for all entries lasts until ovs-vswitchd restarts.
        await self._dpctl("ct-disable-tcp-seq-chk")
        await self._send([message for each in entries if self.can_create(each) for message in establish(each)])
        why = "the userspace datapath cannot translate both sides of an entry"
        return {at: why for at, each in enumerate(entries) if not self.can_create(each)}

    def renewal_s(self, wanted_s: float) -> float:
        """Return the interval at which `renew` must be called."""
        return min(wanted_s, RENEWAL_S)

    async def renew(self, entries: Sequence[Entry], timeout_s: int) -> None:
        """Restart the timeouts of UDP entries."""
        await self._send([commit(each) for each in entries])

    def can_delete(self, entry: Entry) -> bool:
        """Whether an entry may be deleted on its own. For ICMPv6, Open vSwitch 3.1.0 aborts."""
        return entry.protocol != ICMP6

    async def delete(self, entries: Sequence[Entry]) -> None:
        """Delete those of the entries that exist."""
        await self._send([flush(each) for each in entries])

    async def toggle_blocked(self, entries: Sequence[Entry]) -> None:
        """Invert `ct_mark.blocked`."""
        await self._send([set_blocked(each, is_blocked=not each.is_blocked) for each in entries])
