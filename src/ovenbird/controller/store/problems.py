"""Tracks objects that cannot be realised, so that they never block other objects.

This module must never decide what counts as a problem. The reconciler records the results of the diff, the placement
and the server.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from ovenbird.controller.events import PROBLEM_CLEARED, PROBLEM_RAISED, Events
from ovenbird.model.objects.kinds import Key

FIRST_RETRY_S = 2.0
LAST_RETRY_S = 60.0


@dataclass(frozen=True, slots=True)
class ObjectProblem:
    """Why an object is not realised."""

    code: str
    """One of "name_taken", "missing_row", "foreign_children", "foreign_holder", "unplaced" or "refused" (by NB)."""
    detail: str
    """Human-readable explanation."""

    def to_json(self) -> dict[str, Any]:
        """Return the API representation."""
        return {"code": self.code, "detail": self.detail}


class Problems(Mapping[Key, tuple[ObjectProblem, ...]]):
    """The current problems by object, with each object's next retry time."""

    def __init__(self, events: Events) -> None:
        self._events = events
        self._found: dict[Key, tuple[ObjectProblem, ...]] = {}
        self._tries: dict[Key, int] = {}
        self._retry_at_s: dict[Key, float] = {}

    def __getitem__(self, key: Key) -> tuple[ObjectProblem, ...]:
        return self._found[key]

    def __iter__(self) -> Iterator[Key]:
        return iter(self._found)

    def __len__(self) -> int:
        return len(self._found)

    def record(self, owners: Iterable[Key], found: Mapping[Key, tuple[ObjectProblem, ...]], now_s: float) -> None:
        """Record the problems found for these objects, and clear those of objects that have none."""
        for key in owners:
            if problems := found.get(key):
                self._raise(key, problems, now_s)
            else:
                self._clear(key)

    def forget(self) -> None:
        """Discard all problems, because another controller is now active."""
        self._found.clear()
        self._tries.clear()
        self._retry_at_s.clear()

    def due(self, now_s: float) -> set[Key]:
        """Return the objects that are due for a retry."""
        return {key for key, at_s in self._retry_at_s.items() if at_s <= now_s}

    def next_retry_s(self) -> float | None:
        """Return the time of the next retry."""
        return min(self._retry_at_s.values(), default=None)

    def _raise(self, key: Key, problems: tuple[ObjectProblem, ...], now_s: float) -> None:
        if self._found.get(key) != problems:
            self._events.emit(PROBLEM_RAISED, object=str(key), problems=[problem.to_json() for problem in problems])
        self._found[key] = problems
        tries = self._tries.get(key, 0)
        self._tries[key] = tries + 1
        self._retry_at_s[key] = now_s + min(LAST_RETRY_S, FIRST_RETRY_S * 2.0**tries)

    def _clear(self, key: Key) -> None:
        if self._found.pop(key, None) is not None:
            self._events.emit(PROBLEM_CLEARED, object=str(key))
        self._tries.pop(key, None)
        self._retry_at_s.pop(key, None)
