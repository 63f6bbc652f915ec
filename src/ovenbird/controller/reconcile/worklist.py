"""What has changed since the last turn of the reconciler: bookkeeping only, no judgement and no waiting."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass

from ovenbird.model.objects import KINDS, Declared, Key, Network
from ovenbird.plan.declared.inventory import Draft, Inventory
from ovenbird.plan.northbound.dirty import dirty

_ORDER = {kind: at for at, kind in enumerate(KINDS)}
_PLACED_KINDS = frozenset({"Router", "ExternalNetwork"})


@dataclass(frozen=True, slots=True)
class Batch:
    """The objects to look at in one turn."""

    declared: frozenset[Key]
    """Because of what people or hosts changed."""
    suspects: frozenset[Key]
    """Only because their rows in NB were touched, or the audit found them different."""
    changed: frozenset[Key] = frozenset()
    """Those of the declared ones whose rows follow from a declaration that is new since the last turn."""

    @property
    def owners(self) -> frozenset[Key]:
        """All of them."""
        return self.declared | self.suspects

    def without(self, owners: Collection[Key]) -> Batch:
        """Return it without some objects."""
        if not owners:
            return self
        return Batch(*(keys.difference(owners) for keys in (self.declared, self.suspects, self.changed)))


def _is_provider_network(declared: Declared | None) -> bool:
    """Whether it is a Network that a physical network carries: its router's gateways must have an uplink there."""
    return declared is not None and isinstance(declared.spec, Network) and declared.spec.physnet is not None


class Worklist:
    """Changed objects as they were before, and objects to look at for other reasons."""

    def __init__(self) -> None:
        self._before: dict[Key, Declared | None] = {}
        self._again: set[Key] = set()
        self._suspects: set[Key] = set()

    def __bool__(self) -> bool:
        return bool(self._before or self._again or self._suspects)

    def clear(self) -> None:
        """Forget everything: a full comparison follows."""
        self._before.clear()
        self._again.clear()
        self._suspects.clear()

    def change(self, objects: dict[Key, Declared | None]) -> None:
        """Take note of changed objects, as they were; the oldest word counts."""
        for key, old in objects.items():
            self._before.setdefault(key, old)

    def again(self, owners: Iterable[Key]) -> None:
        """Look at these because something that their rows follow from has changed, or was not done."""
        self._again.update(owners)

    def suspect(self, owners: Iterable[Key]) -> None:
        """Look at these because NB may not be as we left it."""
        self._suspects.update(owners)

    def may_move_routers(self, inventory: Inventory) -> bool:
        """Whether what was declared anew may change the placement of routers."""
        return any(
            key.kind in _PLACED_KINDS or _is_provider_network(old) or _is_provider_network(inventory.get(key))
            for key, old in self._before.items()
        )

    def take(self, inventory: Inventory) -> Batch:
        """Return what to look at, with everything that depends on it, and start anew."""
        changed = self._dirty(inventory)
        declared = frozenset(self._again) | changed
        batch = Batch(declared, frozenset(self._suspects) - declared, changed)
        self.clear()
        return batch

    def _dirty(self, inventory: Inventory) -> frozenset[Key]:
        if _is_most(len(self._before), len(inventory)):
            return frozenset(self._before) | frozenset(declared.key for declared in inventory)
        old = Draft(inventory)
        for key, declared in self._before.items():
            if declared is None:
                old.remove(key)
            else:
                old.put(declared)
        return dirty(self._before, old, inventory)


def _is_most(changed: int, declared: int) -> bool:
    """Whether working out what depends on the changed objects would cost more than looking at everything."""
    return 2 * changed >= declared


def halves(owners: Collection[Key]) -> tuple[list[Key], ...]:
    """Return two halves, what others hang under first; one alone stays one."""
    ordered = sorted(owners, key=lambda key: (_ORDER.get(key.kind, len(_ORDER)), key))
    middle = len(ordered) // 2
    return tuple(half for half in (ordered[:middle], ordered[middle:]) if half)
