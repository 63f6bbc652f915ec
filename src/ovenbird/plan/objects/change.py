"""The per-object changes of an accepted apply or delete, which `ovenbird plan` shows and the API stores.

This module makes no decisions; see `ovenbird.plan.admission.admit`.
"""

from collections.abc import Container, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Literal

from ovenbird.model.errors import Problem
from ovenbird.model.objects.kinds import Cluster, Declared, Key
from ovenbird.plan.objects.inventory import InventoryView

Action = Literal["create", "update", "unchanged", "delete"]
Fields = Mapping[str, tuple[Any, Any]]
"""Field ("cidr", "external.address", "assigned.mac") -> its old and new value, with None for an absent value."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Change:
    """The change to one object."""

    action: Action
    key: Key
    old: Declared | None = None
    new: Declared | None = None

    @property
    def fields(self) -> Fields:
        """The fields that differ, computed on demand. Empty for a deleted object."""
        if self.action in ("unchanged", "delete"):
            return {}
        old, new = _given(self.old), _given(self.new)
        # An empty mapping, such as a health check with default settings, has no fields to compare.
        whole = {name for given in (old, new) for name, value in given.items() if value == {}}
        before, after = _flat(self.old, old, whole), _flat(self.new, new, whole)
        names = (*after, *(name for name in before if name not in after))
        return {name: (before.get(name), after.get(name)) for name in names if before.get(name) != after.get(name)}


@dataclass(frozen=True, slots=True, kw_only=True)
class Widening:
    """One way in which a request widens access, with the changed objects that it applies to."""

    objects: tuple[Key, ...]
    message: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Admission:
    """The result of an accepted request."""

    changes: tuple[Change, ...] = ()
    """In document order, including unchanged objects."""
    warnings: tuple[Problem, ...] = ()
    """Settings that are accepted but probably unintended."""
    widens: tuple[Widening, ...] = ()
    view: InventoryView | None = field(default=None, compare=False, repr=False)
    """The resulting desired state, or None if it was not computed."""

    @property
    def effective(self) -> tuple[Change, ...]:
        """The changes, excluding unchanged objects."""
        return tuple(change for change in self.changes if change.action != "unchanged")

    def __bool__(self) -> bool:
        return any(change.action != "unchanged" for change in self.changes)


def change_of(key: Key, old: Declared | None, new: Declared | None) -> Change:
    """Return the change between two states of an object."""
    action: Action
    if old is None or new is None:
        action = "unchanged" if old is new else "create" if old is None else "delete"
    else:
        action = "unchanged" if (old.spec, old.assigned) == (new.spec, new.assigned) else "update"
    return Change(action=action, key=key, old=old, new=new)


def new_underlay_mtu(changes: Iterable[Change], current: int) -> int:
    """Return the Cluster's `underlay_mtu` after these changes."""
    specs = (change.new.spec for change in changes if change.new)
    return next((spec.underlay_mtu for spec in specs if isinstance(spec, Cluster)), current)


def _given(declared: Declared | None) -> dict[str, Any]:
    return declared.spec.model_dump(mode="json", exclude_defaults=True) if declared is not None else {}


def _flat(declared: Declared | None, given: Mapping[str, Any], whole: Container[str]) -> dict[str, Any]:
    """Return an object's non-default fields, with dotted names for nested fields except those of `whole`."""
    if declared is None:
        return {}
    found: dict[str, Any] = {}
    for name, value in given.items():
        if isinstance(value, dict) and name not in whole:
            found |= {f"{name}.{inner}": each for inner, each in value.items()}
        else:
            found[name] = value
    if declared.assigned.address:
        found["assigned.address"] = declared.assigned.address
    if declared.assigned.mac:
        found["assigned.mac"] = declared.assigned.mac
    if declared.assigned.others:
        found["assigned.others"] = list(declared.assigned.others)
    return found
