"""Collects admission problems and attributes each to the document that caused it.

A rule lists the objects that together violate it, most likely cause first. The problem is reported at the field of the
first of these objects that the request changes. The rules themselves are in the other modules of this package.
"""

from collections.abc import Callable, Iterable, Mapping
from functools import lru_cache
from typing import NamedTuple

from ovenbird.model.errors import Problem
from ovenbird.model.input.explain import did_you_mean
from ovenbird.model.manifests.documents import Document
from ovenbird.model.objects.kinds import Key
from ovenbird.plan.objects.inventory import InventoryView

_SUGGESTIONS = 20
"""Number of missing references that get a suggestion. Searching all names for each of thousands would be too slow."""


class FieldRef(NamedTuple):
    """A reference to a field of an object's spec. An empty path refers to the object itself."""

    key: Key
    path: tuple[str | int, ...] = ()


class Findings:
    """The problems and warnings of one request."""

    def __init__(
        self,
        view: InventoryView,
        changing: Mapping[Key, Document],
        *,
        is_backup: bool = False,
        is_offline: bool = False,
    ) -> None:
        self.undeclared: list[Problem] = []
        """Without a cluster: what would be a problem unless the cluster has further objects."""
        self._is_offline = is_offline
        self.problems: list[Problem] = []
        self.warnings: list[Problem] = []
        self._is_backup = is_backup
        self._view = view
        self._changing = changing
        self._order = {key: at for at, key in enumerate(changing)}
        self._seen: set[tuple[object, ...]] = set()
        self._suggestions = 0
        self._suggest: Callable[[Key], str] = lru_cache(maxsize=None)(self._nearest)

    @property
    def is_restore(self) -> bool:
        """Whether the request restores objects that were accepted before."""
        return any(document.was for document in self._changing.values())

    def problem(self, message: str, *places: FieldRef, hint: str = "") -> None:
        """Record a problem about the object of the first field."""
        self.problems.append(self._at(message, places, hint))

    def unmet(self, message: str, *places: FieldRef, hint: str = "") -> None:
        """Record that the hosts lack something that an object needs.

        Hosts change after objects are accepted, so a backup can have this state. Its restore only gets a warning.
        """
        if not self._is_offline:
            record = self.warn if self._is_backup else self.problem
            record(message, *places, hint=hint)

    def lacks_object(self, message: str, *places: FieldRef, hint: str = "") -> None:
        """Record a problem that a further object would solve."""
        (self.undeclared if self._is_offline else self.problems).append(self._at(message, places, hint))

    def warn(self, message: str, *places: FieldRef, hint: str = "") -> None:
        """Record a warning about something that is accepted but probably unintended."""
        self.warnings.append(self._at(message, places, hint))

    def _at(self, message: str, places: tuple[FieldRef, ...], hint: str) -> Problem:
        subject = places[0].key
        for key, path in places:
            if document := self._changing.get(key):
                return document.problem(message if key == subject else f"{subject}: {message}", *path, hint=hint)
        return Problem(message=message, kind=subject.kind, name=subject.name, hint=hint)

    def missing(self, wanted: Key, place: FieldRef) -> None:
        """Record a reference to an object that neither exists nor is declared in the same request."""
        self._suggestions += 1
        hint = self._suggest(wanted) if self._suggestions <= _SUGGESTIONS else ""
        message = f"{wanted} is not in the files" if self._is_offline else f"{wanted} does not exist"
        self.lacks_object(message, place, hint=hint)

    def _nearest(self, wanted: Key) -> str:
        return did_you_mean(wanted.name, self._view.of_kind(wanted.kind)) or f"no {wanted.kind} is declared"

    def earliest(self, keys: Iterable[Key]) -> Key:
        """Return the object with the earliest claim: unchanged objects first, then networks, then document order."""
        return min(keys, key=self._rank)

    def latest_first(self, *places: FieldRef) -> tuple[FieldRef, ...]:
        """Sort fields so that the object with the latest claim comes first."""
        return tuple(sorted(places, key=lambda place: self._rank(place.key), reverse=True))

    def _rank(self, key: Key) -> tuple[int, int, Key]:
        at = self._order.get(key)
        if at is None:
            return 0, 0, key
        return (1 if key.kind in ("Network", "ExternalNetwork") else 2), at, key

    def once(self, *identity: object) -> bool:
        """Whether this is the first call with this identity. Used by rules that are checked from both objects."""
        if identity in self._seen:
            return False
        self._seen.add(identity)
        return True

    def line_note(self, key: Key) -> str:
        """Return " (line 12)" for an object that this request changes, otherwise ""."""
        document = self._changing.get(key)
        return f" (line {document.line})" if document and document.line else ""
