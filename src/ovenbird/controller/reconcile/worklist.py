"""Tracks what has changed since the reconciler's last iteration. It makes no decisions and never waits."""

from collections.abc import Collection, Iterable
from dataclasses import dataclass

from ovenbird.controller.reconcile.backlog import ORDER, PART, PLACED, Backlog, weight
from ovenbird.model.objects.kinds import Declared, Key
from ovenbird.plan.northbound.dirty import dirty
from ovenbird.plan.northbound.view import NbView
from ovenbird.plan.objects.inventory import Draft, Inventory

_ORDER = {kind: at for at, kind in enumerate(ORDER)}
MAX_TRACED = 3000
"""Finding the dependents of more changed objects would block the event loop for over 0.1 s."""


@dataclass(frozen=True, slots=True)
class Batch:
    """The objects to reconcile in one iteration."""

    declared: frozenset[Key]
    """Objects affected by a change of the desired state or of the hosts."""
    suspects: frozenset[Key]
    """Objects included only because their NB rows were modified or the audit found a difference."""
    changed: frozenset[Key] = frozenset()
    """The subset of `declared` whose rows depend on an object that changed since the last iteration."""

    @property
    def owners(self) -> frozenset[Key]:
        """All objects in the batch."""
        return self.declared | self.suspects

    def without(self, owners: Collection[Key]) -> Batch:
        """Return the batch without these objects."""
        if not owners:
            return self
        return Batch(*(keys.difference(owners) for keys in (self.declared, self.suspects, self.changed)))


class Worklist:
    """The previous values of changed objects, and the objects to reconcile for other reasons."""

    def __init__(self, part: int = PART) -> None:
        self._before: dict[Key, Declared | None] = {}
        self._again: set[Key] = set()
        self._suspects: set[Key] = set()
        self.backlog = Backlog(part)

    def change(self, objects: dict[Key, Declared | None]) -> None:
        """Record changed objects with their previous values. The oldest value is kept."""
        for key, old in objects.items():
            self._before.setdefault(key, old)

    def again(self, owners: Iterable[Key]) -> None:
        """Queue objects because an input of their rows has changed, or because their write did not happen."""
        self._again.update(owners)

    def suspect(self, owners: Iterable[Key]) -> None:
        """Queue objects because their NB rows may have drifted."""
        self._suspects.update(owners)

    def take(self, inventory: Inventory, nb: NbView, *, is_urgent: bool = False) -> Batch:
        """Remove and return the queued objects and their dependents, or the next part of a large change.

        If the batch `is_urgent`, it has no such part.
        """
        changed, again, suspects, backlog = self._dirty(inventory), self._again, self._suspects, self.backlog
        if backlog or weight(self._before) > 2 * backlog.part:
            backlog.add(changed, inventory, nb)
            # New priorities cannot wait, and the other changes of their router must not go ahead of the rest.
            is_overtaken = any(key.kind in PLACED and key in backlog and not backlog.is_queued(key) for key in again)
            again, suspects = ({key for key in keys if key not in backlog} for keys in (again, suspects))
            changed = backlog.take_all() if is_overtaken else () if is_urgent else backlog.take()
        self._before, self._again, self._suspects = {}, set(), set()
        declared = frozenset((*again, *changed))
        return Batch(declared, frozenset(suspects) - declared, frozenset(changed))

    def _dirty(self, inventory: Inventory) -> Collection[Key]:
        # If most objects have changed, finding their dependents costs more than comparing all.
        if self._before and len(self._before) >= min(len(inventory) / 2, MAX_TRACED):
            return dict.fromkeys((*self._before, *(declared.key for declared in inventory)))
        return dirty(self._before, Draft(inventory, self._before), inventory)


def halves(owners: Collection[Key]) -> tuple[list[Key], ...]:
    """Split objects into two halves, with parents before children. A single object yields one half."""
    ordered = sorted(owners, key=lambda key: (_ORDER.get(key.kind, len(_ORDER)), key))
    middle = len(ordered) // 2
    return tuple(half for half in (ordered[:middle], ordered[middle:]) if half)
