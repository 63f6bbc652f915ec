"""Merges the states observed on several members of a Raft database, any of which may lag, into one history.

Every member shows a prefix of the same log, so a state is new only if it goes beyond the known history. A lagging
follower, or a partitioned member with an old state, must not look like a change back to that state. This module is pure
and must not read a clock.
"""

from __future__ import annotations

from typing import Generic, TypeVar

T = TypeVar("T")


class MergedHistory(Generic[T]):
    """The successive states of one value, in log order."""

    def __init__(self, *, recurs: bool) -> None:
        """`recurs` says whether the value can return to an earlier state."""
        self.states: list[T] = []
        self._recurs = recurs
        self._seen: dict[str, int] = {}
        """Connected member -> number of states that it has shown."""

    def observe(self, member: str, state: T, *, first: bool = False) -> bool:
        """Add a state observed on a member, and return whether it is new. `first` marks the first after connecting."""
        seen = self._seen.get(member, 0)
        if not first and seen and self.states[seen - 1] == state:
            return False
        known = self._find_after_connect(state) if first else self._find_next(state, seen)
        if known is None:
            self.states.append(state)
        self._seen[member] = len(self.states) if known is None else known + 1
        return known is None

    def disconnected(self, member: str) -> None:
        """Forget the position of a member that has disconnected."""
        self._seen.pop(member, None)

    def _find_next(self, state: T, seen: int) -> int | None:
        """Return the index of a member's next state among the states that other members have already shown."""
        return next((at for at in range(seen, len(self.states)) if self.states[at] == state), None)

    def _find_after_connect(self, state: T) -> int | None:
        """Return the index of the known state that a newly connected member is in.

        If no connected member confirms the latest state, a recurring value may have returned to an earlier state. In
        that case only the latest state counts as known.
        """
        confirmed = len(self.states) in self._seen.values()
        oldest = len(self.states) - 1 if self._recurs and not confirmed else 0
        return next((at for at in reversed(range(max(0, oldest), len(self.states))) if self.states[at] == state), None)
