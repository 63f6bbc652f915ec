"""Keeps the established connections of some gateway ports equal to this gateway's conntrack table.

With the kernel datapath, a port's zones are dumped once, and then events name the entries to look up. Events say
neither when a TCP connection is established nor when it is closed, so each is looked up at growing intervals, and a
short one is never replicated. The userspace datapath has no events, so every `refresh` is a dump.
"""

import asyncio
import heapq
import math
import time
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import aclosing

from ovenbird.host.conntrack.kernel import Events, KernelConntrack
from ovenbird.host.conntrack.table import Table
from ovenbird.host.wire.conntrack_netlink import key_of, zone_of_key
from ovenbird.plan.conntrack.entries import TCP, Entry, Phase
from ovenbird.plan.replication.entries import NOTHING, Selection, audit_interval_s
from ovenbird.plan.replication.replicas import Connections
from ovenbird.process.tasks import batches

TICK_S = 0.1
"""The interval at which events are read, and the age of an entry at its first lookup."""
GROWTH = {Phase.OPENING: 2, Phase.ESTABLISHED: 4}
"""The next lookup of a TCP entry is at this multiple of its age."""
LAST_LOOKUP_S = 100.0
"""The end of an older connection is learned only when the kernel destroys its entry, after TIME_WAIT."""
MAX_PENDING = 200_000
"""Under a flood of new connections, further ones are left to the next dump."""
REST_FACTOR = 10
"""After a dump, rest this many times as long before one that makes up for lost events."""
_BATCH = 100


class Follower:
    """Every coroutine can raise one of `conntrack.UNAVAILABLE`."""

    def __init__(self, table: Table, is_active: Callable[[str], bool]) -> None:
        self.ports: dict[str, Connections] = {}
        self._table = table
        self._is_active = is_active
        self._selection = NOTHING
        self._events: Events | None = None
        self._lookups: list[tuple[float, float, tuple[bytes, ...]]] = []
        """A heap of the time, the entries' age by then, and their keys."""
        self._pending = 0
        self._to_dump: set[str] = set()
        self._audit_due_s = math.inf
        self._rested_s = -math.inf
        self.lost_s = math.inf
        """Since when changes have been missed that no dump has made up for."""

    @property
    def has_events(self) -> bool:
        """Whether `follow` must be called every `TICK_S`."""
        return self._events is not None

    def close(self) -> None:
        """Forget all ports."""
        if self._events is not None:
            self._events.close()
        self.ports, self._selection, self._events = {}, NOTHING, None
        self._lookups, self._pending, self._audit_due_s, self.lost_s = [], 0, math.inf, math.inf

    async def refresh(self, selection: Selection, *, is_urgent: bool = False) -> None:
        """Follow exactly the ports of a selection, and read the table as far as that needs."""
        if not selection.zones_of:
            self.close()
            return
        if self._events is None and isinstance(self._table, KernelConntrack):
            self._events = Events()
        before, self._selection = self._selection, selection
        self.ports = {
            name: each
            for name, each in self.ports.items()
            if name in selection.zones_of
            and (selection.zones_of[name] == before.zones_of[name] or not self._is_active(name))
        }
        self._to_dump = (self._to_dump | selection.changed_ports(before)) & selection.zones_of.keys()
        now_s = time.monotonic()
        makes_up = self.lost_s <= now_s and (is_urgent or now_s >= self._rested_s)
        if self._events is None or makes_up or now_s >= self._audit_due_s:
            self._to_dump = set(selection.zones_of)
        if self._to_dump:
            await self._table.require_replicable()
            await self._dump(frozenset(self._to_dump))
            self._to_dump = set()
        await self.follow()

    async def follow(self) -> bool:
        """Read the events, and make the lookups that are due. Return whether a port's connections have changed."""
        await self._read_events(is_dumping=False)
        now_s, has_changed = time.monotonic(), False
        while self._lookups and self._lookups[0][0] <= now_s and isinstance(self._table, KernelConntrack):
            _, age_s, keys = self._lookups[0]
            found = await self._table.lookup(keys)
            heapq.heappop(self._lookups)
            self._pending -= len(keys)
            again = defaultdict[Phase, list[bytes]](list)
            for key, entry in zip(keys, found, strict=True):
                if entry is not None and entry.protocol == TCP and age_s < LAST_LOOKUP_S:
                    again[entry.phase].append(key)
                has_changed |= self._take(key, entry)
            if self._pending > MAX_PENDING / 2:
                again.pop(Phase.ESTABLISHED, None)
            for phase in again.keys() & GROWTH.keys():
                self._look_up(again[phase], age_s * (GROWTH[phase] - 1), age_s * GROWTH[phase])
            await asyncio.sleep(0)
        return has_changed

    async def _dump(self, names: Collection[str]) -> None:
        began_s, is_complete = time.monotonic(), len(names) == len(self._selection.zones_of)
        if is_complete:
            await self._read_events(is_dumping=True)
            self.lost_s = math.inf
        # A port that is new stays hidden until its set is complete, or the standby would remove replicas.
        ports = {name: self.ports.get(name) or Connections() for name in names}
        unseen = {name: each.lines.copy() for name, each in ports.items()}
        zones = {zone for name in names for zone in self._selection.zones_of[name].values()}
        async with aclosing(self._table.entries(zones)) as parts:
            async for part in parts:
                for entry in part:
                    if (placed := self._place(entry)) and placed[0] in ports:
                        ports[placed[0]].set(key := key_of(entry), placed[1])
                        unseen[placed[0]].pop(key)
                self._look_up([key_of(each) for each in part if each.phase is Phase.OPENING], TICK_S, TICK_S)
                await self._read_events(is_dumping=True)
        for name in filter(self._is_active, names):
            async for keys in batches(unseen[name], _BATCH):
                await self._drop_if_gone(ports[name], keys)
        self.ports |= ports
        now_s = time.monotonic()
        self._rested_s = now_s + REST_FACTOR * (now_s - began_s)
        if is_complete:
            self._audit_due_s = now_s + audit_interval_s(await self._table.count())

    async def _drop_if_gone(self, connections: Connections, keys: Sequence[bytes]) -> None:
        if isinstance(self._table, KernelConntrack):  # its dump can miss an entry while the table changes
            for key, entry in zip(keys, await self._table.lookup(keys), strict=True):
                self._take(key, entry)
        else:
            for key in keys:
                connections.set(key, None)

    def _place(self, entry: Entry | None) -> tuple[str, str] | None:
        if entry is None or entry.phase is not Phase.ESTABLISHED or not self._table.can_create(entry):
            return None
        return self._selection.place(entry)

    def _take(self, key: bytes, entry: Entry | None) -> bool:
        """Record what a lookup has found. It also finds an entry whose reply tuple is the key."""
        port, line = (entry is not None and key_of(entry) == key and self._place(entry)) or ("", None)
        # A port that has left loses nothing: a restarted ovs-vswitchd lacks entries that the new gateway still needs.
        owners = [name for name in self._owners(key) if name == port or self._is_active(name)]
        changes = [self.ports[name].set(key, line if name == port else None) for name in owners]
        return any(changes)

    def _owners(self, key: bytes) -> list[str]:
        return [name for name in self._selection.ports_in(zone_of_key(key)) if name in self.ports]

    async def _read_events(self, *, is_dumping: bool) -> None:
        """Schedule a lookup for each event, so that their order among the results of a dump does not matter."""
        for _ in range(MAX_PENDING // _BATCH if self._events is not None else 0):
            assert self._events is not None
            found, has_more = self._events.read(self._selection.zones, _BATCH)
            if self._events.has_lost:
                self._events.has_lost, self.lost_s = False, min(self.lost_s, time.monotonic())
            keys = [(is_new, key_of(entry)) for is_new, entry in found if self._selection.place(entry)]
            self._look_up([key for is_new, key in keys if is_new], TICK_S, TICK_S)
            ended = [key for is_new, key in keys if not is_new and (is_dumping or self._knows(key))]
            self._look_up(ended, 0, LAST_LOOKUP_S)
            if not has_more:
                return
            await asyncio.sleep(0)

    def _knows(self, key: bytes) -> bool:
        return any(key in self.ports[name].lines for name in self._owners(key))

    def _look_up(self, keys: Iterable[bytes], after_s: float, age_s: float) -> None:
        if self._events is None or not (keys := tuple(keys)):
            return
        if self._pending >= MAX_PENDING:
            self.lost_s = min(self.lost_s, time.monotonic())
            return
        self._pending += len(keys)
        heapq.heappush(self._lookups, (time.monotonic() + after_s, age_s, keys))
