"""What the two ends of connection replication know about one gateway port's entries, as lines. Pure."""

from collections.abc import Hashable, Iterable, Iterator

_SHARDS = 251


class ShardedDict[K: Hashable, V]:
    """A dictionary for millions of keys, on which no single operation takes long.

    An iteration yields every key that exists throughout, once. It may yield keys that were removed meanwhile.

    A plain one rehashes all keys when it grows, and cannot be iterated while other tasks change it. The garbage
    collector skips the shards, because they hold only strings, bytes and numbers.
    """

    __slots__ = ("_length", "_shards", "_shared")

    def __init__(self) -> None:
        self._shards: dict[int, dict[K, V]] = {}
        self._shared: set[int] = set()
        """The shards that a copy may have too."""
        self._length = 0

    def __len__(self) -> int:
        return self._length

    def __contains__(self, key: K) -> bool:
        return key in self._shards.get(hash(key) % _SHARDS, ())

    def __iter__(self) -> Iterator[K]:
        return (key for shard in self._copies() for key in shard)

    def __setitem__(self, key: K, value: V) -> None:
        shard = self._writable(hash(key) % _SHARDS)
        self._length += key not in shard
        shard[key] = value

    def get(self, key: K) -> V | None:
        """Return the value of a key, or None."""
        shard = self._shards.get(hash(key) % _SHARDS)
        return None if shard is None else shard.get(key)

    def pop(self, key: K) -> V | None:
        """Remove a key and return its value, or None."""
        shard = self._shards.get(number := hash(key) % _SHARDS)
        if shard is None or key not in shard:
            return None
        self._length -= 1
        shard = self._writable(number)
        if len(shard) == 1:
            del self._shards[number]
        return shard.pop(key)

    def items(self) -> Iterator[tuple[K, V]]:
        """Yield the keys with their values."""
        return (item for shard in self._copies() for item in shard.items())

    def copy(self) -> ShardedDict[K, V]:
        """Return an independent copy. Each shard is copied when it is first changed."""
        made = ShardedDict[K, V]()
        self._shared = set(self._shards)
        made._shards, made._shared, made._length = dict(self._shards), set(self._shards), self._length
        return made

    def _writable(self, number: int) -> dict[K, V]:
        if number in self._shared:
            self._shared.remove(number)
            self._shards[number] = self._shards[number].copy()
        return self._shards.setdefault(number, {})

    def _copies(self) -> Iterator[dict[K, V]]:
        return (self._shards.get(number, {}).copy() for number in tuple(self._shards))


Journal = ShardedDict[str, bool]
"""The lines that have changed, and whether each exists now."""


class Connections:
    """The active gateway's established entries, with a journal for each gateway that receives them."""

    def __init__(self) -> None:
        self.lines = ShardedDict[bytes, str]()
        """By the key of the entry, so that a new connection replaces an earlier one with the same tuple."""
        self.journals: dict[str, Journal] = {}

    def set(self, key: bytes, line: str | None) -> bool:
        """Add, replace or remove an entry. Return whether that has changed anything."""
        if (old := self.lines.get(key)) == line:
            return False
        if line is None:
            self.lines.pop(key)
        else:
            self.lines[key] = line
        for journal in self.journals.values():
            if old is not None:
                journal[old] = False
            if line is not None:
                journal[line] = True
        return True


class Replicas:
    """The entries that a standby should have, and how its table differs."""

    def __init__(self) -> None:
        self.wanted = ShardedDict[str, bool]()
        self.missing = ShardedDict[str, bool]()
        """Wanted lines to create, and whether an outdated entry must be deleted first."""
        self.failed = ShardedDict[str, bool]()
        """Wanted lines that the datapath has rejected. The next audit tries them again."""
        self.obsolete = ShardedDict[str, bool]()
        """Lines to delete."""

    @property
    def installed(self) -> int:
        """The number of wanted lines that are in the table."""
        return len(self.wanted) - len(self.missing) - len(self.failed)

    def update(self, add: Iterable[str], remove: Iterable[str]) -> None:
        """Take the changes of the active gateway."""
        for line in remove:
            if self.wanted.pop(line) and not self.failed.pop(line) and self.missing.pop(line) is not False:
                self.obsolete[line] = True
        for line in add:
            if line not in self.wanted:
                self.wanted[line] = True
                if not self.obsolete.pop(line):
                    self.missing[line] = False

    def distrust(self) -> None:
        """Forget what is in the table. An audit must follow, which replaces all that it finds."""
        self.missing, self.failed, self.obsolete = ShardedDict(), self.wanted.copy(), ShardedDict()


class Audit:
    """Compares a standby's table with its `Replicas`. Call `prepare`, `see` for each entry, and `conclude`.

    With `keeps_own`, the entries of the time when it was active stay unless they conflict: the port may come right back
    from a gateway that never had them. The generators yield after each line, so that the caller can do other work.
    """

    def __init__(self, replicas: Replicas, *, keeps_own: bool) -> None:
        self._replicas = replicas
        self._unseen = replicas.wanted.copy()
        self._outdated = ShardedDict[str, bool]()
        self._taken = ShardedDict[int, bool]() if keeps_own else None

    def prepare(self) -> Iterator[None]:
        """Note the tuples that the wanted entries need."""
        if self._taken is not None:
            for line in self._replicas.wanted:
                for each in _tuples(line):
                    self._taken[each] = True
                yield

    def see(self, line: str, *, is_established: bool) -> None:
        """Take an entry of the table."""
        replicas = self._replicas
        if line not in replicas.wanted:
            if self._taken is None or any(each in self._taken for each in _tuples(line)):
                replicas.obsolete[line] = True
        elif is_established and line not in replicas.missing and line not in replicas.failed:
            self._unseen.pop(line)
        else:  # its TCP windows date from when this gateway was active
            self._outdated[line] = True

    def conclude(self) -> Iterator[None]:
        """Mark what was not found intact as missing."""
        for line in self._unseen:
            self._replicas.failed.pop(line)
            self._replicas.missing[line] = line in self._outdated
            yield


def _tuples(line: str) -> tuple[int, int]:
    """Return hashes of a line's two tuples, with its protocol and zone."""
    head, _, rest = line.partition(",reply=")
    protocol, _, original = head.partition(",orig=")
    reply, _, tail = rest.partition(",zone=")
    return hash((protocol, original, tail[:1])), hash((protocol, reply, tail[:1]))
