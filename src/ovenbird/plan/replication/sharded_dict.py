"""A dictionary for millions of keys, on which no single operation takes long. Pure.

A plain one rehashes all keys when it grows, and cannot be iterated while other tasks change it. The garbage collector
skips the shards, because they hold only strings, bytes and numbers.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator
from typing import Generic, TypeVar

K = TypeVar("K", bound=Hashable)
V = TypeVar("V")
_SHARDS = 251


class ShardedDict(Generic[K, V]):
    """An iteration yields every key that exists throughout, once. It may yield keys that were removed meanwhile."""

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
