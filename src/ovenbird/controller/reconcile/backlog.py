"""Divides a large change into parts, so that a failover waits for only one of them (ADR 0070). It never waits.

Only additions and deletions are divided. The changes to existing rows stay together, so that no mixture of old and new
rules is ever in effect.
"""

import math
from collections.abc import Iterable, Sequence

from ovenbird.model.objects.kinds import Key
from ovenbird.plan.northbound.view import NbView
from ovenbird.plan.objects.inventory import InventoryView

PARENTS = "ExternalNetwork", "Router", "Network", "SecurityGroup"
LEAVES = "Port", "FloatingIP", "LoadBalancer"
ORDER = (*PARENTS, *LEAVES)
"""The rows of each kind need only those of earlier kinds."""
PLACED = "ExternalNetwork", "Router"
"""The kinds whose rows have the gateways' priorities."""
PART = 400
"""The `weight` of one transaction, which takes about 0.1 s."""
PARENT_WEIGHT = 10


def weight(keys: Iterable[Key]) -> int:
    """Return the work for these objects, in units of one port."""
    return sum(PARENT_WEIGHT if key.kind in PARENTS else 1 for key in keys)


class Backlog:
    """The objects of large changes that have not been written yet."""

    def __init__(self, part: int = PART) -> None:
        self.part = part
        self._queued: dict[str, dict[Key, None]] = {kind: {} for kind in ORDER}
        """By kind, the objects to add, or else those to delete."""
        self._deletes = False
        self._unchecked: dict[Key, None] = {}
        """All other objects, until it is known whether their rows differ."""
        self._differing: dict[Key, None] = {}

    def __bool__(self) -> bool:
        return bool(self._unchecked or self._differing) or any(self._queued.values())

    def __contains__(self, key: Key) -> bool:
        return self.is_queued(key) or key in self._unchecked or key in self._differing

    def is_queued(self, key: Key) -> bool:
        """Return whether an object waits to be added or deleted."""
        return key in self._queued.get(key.kind, ())

    def add(self, keys: Iterable[Key], inventory: InventoryView, nb: NbView) -> None:
        """Add objects whose rows may differ."""
        added, deleted, others = list[Key](), list[Key](), list[Key]()
        for key in keys:
            is_declared, has_rows = inventory.get(key) is not None, any(nb.rows_of(key))
            self._queued.get(key.kind, {}).pop(key, None)
            (others if key.kind not in ORDER or is_declared == has_rows else deleted if has_rows else added).append(key)
        if not any(self._queued.values()):
            self._deletes = len(deleted) > len(added)
        # Either way, an address is released before it is used again.
        for key in deleted if self._deletes else added:
            self._queued[key.kind][key] = None
        others += added if self._deletes else deleted
        self._unchecked |= dict.fromkeys(sorted(others, key=lambda key: key.kind in PLACED))  # the last come first

    def take_unchecked(self) -> list[Key]:
        """Remove and return the next objects to compare with NB. Pass those that differ to `keep`."""
        return _taken([self._unchecked], self.part)

    def keep(self, differing: Iterable[Key]) -> None:
        """Record objects whose rows differ."""
        self._differing |= dict.fromkeys(differing)

    def take(self) -> frozenset[Key]:
        """Remove and return the objects of the next transaction. It is empty until all have been compared."""
        if self._unchecked:
            return frozenset()
        queues = [self._queued[kind] for kind in (reversed(ORDER) if self._deletes else ORDER)]
        part = set(_taken(queues, self.part))
        are_leaves_first = self._deletes and any(self._queued[kind] for kind in LEAVES)
        if self._differing and not are_leaves_first:
            # Existing rows may refer to new parents, or to those that are deleted.
            for together in (self._differing, *(self._queued[kind] for kind in PARENTS)):
                part.update(together)
                together.clear()
        return frozenset(part)

    def take_all(self) -> frozenset[Key]:
        """Remove and return all objects."""
        return frozenset(_taken([self._unchecked, self._differing, *self._queued.values()], math.inf))


def _taken(queues: Sequence[dict[Key, None]], budget: float) -> list[Key]:
    found = []
    for queue in queues:
        while queue and budget > 0:
            found.append(queue.popitem()[0])
            budget -= weight(found[-1:])
    return found
