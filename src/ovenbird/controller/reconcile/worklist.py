"""Tracks what has changed since the reconciler's last iteration. It makes no decisions and never waits."""

from collections.abc import Collection, Iterable
from dataclasses import dataclass

from ovenbird.model.objects.kinds import KINDS, Declared, Key
from ovenbird.plan.northbound.dirty import dirty
from ovenbird.plan.objects.inventory import Draft, Inventory

_ORDER = {kind: at for at, kind in enumerate(KINDS)}


@dataclass(frozen=True, slots=True)
class Batch:
    """The objects to reconcile in one iteration."""

    declared: frozenset[Key]
    """Objects affected by a change of the desired state or of the hosts."""
    suspects: frozenset[Key]
    """Objects included only because their NB rows were modified or the audit found a difference."""
    changed: frozenset[Key] = frozenset()
    """The subset of `declared` whose rows depend on an object that changed since the last iteration."""
    placed: frozenset[Key] = frozenset()
    """The subset of `declared` whose rows depend on a change of the placement."""
    edited: frozenset[Key] = frozenset()
    """The subset of `declared` whose own declaration may differ from the one that NB has."""

    @property
    def owners(self) -> frozenset[Key]:
        """All objects in the batch."""
        return self.declared | self.suspects

    def without(self, owners: Collection[Key]) -> Batch:
        """Return the batch without these objects."""
        if not owners:
            return self
        parts = self.declared, self.suspects, self.changed, self.placed, self.edited
        return Batch(*(keys.difference(owners) for keys in parts))


class Worklist:
    """The previous values of changed objects, and the objects to reconcile for other reasons."""

    def __init__(self) -> None:
        self._before: dict[Key, Declared | None] = {}
        self._again: set[Key] = set()
        self.placed: set[Key] = set()
        self._edited: set[Key] = set()
        self._suspects: set[Key] = set()

    @property
    def changes(self) -> int:
        """The number of changed objects whose dependents have not been found yet."""
        return len(self._before)

    def clear(self) -> None:
        """Discard everything, because a full comparison follows."""
        self._before.clear()
        self._again.clear()
        self.placed.clear()
        self._edited.clear()
        self._suspects.clear()

    def change(self, objects: dict[Key, Declared | None]) -> None:
        """Record changed objects with their previous values. The oldest value is kept."""
        for key, old in objects.items():
            self._before.setdefault(key, old)

    def again(self, owners: Iterable[Key]) -> None:
        """Queue objects because an input of their rows has changed."""
        self._again.update(owners)

    def place(self, owners: Iterable[Key]) -> None:
        """Queue objects because the placement of routers has changed."""
        self.placed.update(owners)

    def edit(self, owners: Iterable[Key]) -> None:
        """Queue objects whose declaration may have changed, if their previous values are unknown."""
        self._edited.update(owners)

    def put_back(self, batch: Batch) -> None:
        """Queue a batch that was not written."""
        self.again(batch.declared)
        self.place(batch.placed)
        self.edit(batch.edited)
        self.suspect(batch.suspects)

    def suspect(self, owners: Iterable[Key]) -> None:
        """Queue objects because their NB rows may have drifted."""
        self._suspects.update(owners)

    def take(self, inventory: Inventory) -> Batch:
        """Return the queued objects and their dependents, and clear the worklist."""
        changed = self._dirty(inventory)
        declared = changed | self._again | self.placed | self._edited
        edited = changed.intersection(self._before) | self._edited
        batch = Batch(declared, frozenset(self._suspects) - declared, changed, frozenset(self.placed), edited)
        self.clear()
        return batch

    def _dirty(self, inventory: Inventory) -> frozenset[Key]:
        if _is_most(len(self._before), len(inventory)):
            return frozenset(self._before) | frozenset(declared.key for declared in inventory)
        return dirty(self._before, Draft(inventory, self._before), inventory)


def _is_most(changed: int, declared: int) -> bool:
    """Whether computing the dependents of the changed objects would cost more than reconciling everything."""
    return 2 * changed >= declared


def halves(owners: Collection[Key]) -> tuple[list[Key], ...]:
    """Split objects into two halves, with parents before children. A single object yields one half."""
    ordered = sorted(owners, key=lambda key: (_ORDER.get(key.kind, len(_ORDER)), key))
    middle = len(ordered) // 2
    return tuple(half for half in (ordered[:middle], ordered[middle:]) if half)
