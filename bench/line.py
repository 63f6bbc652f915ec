"""The JSON line that a benchmark prints: its results, its goals, and whether the goals are met."""

import json
import operator
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True, slots=True)
class Goal:
    """A bound on one result of a benchmark."""

    key: str
    relation: str
    """Either "<=" or ">="."""
    bound: float

    def is_met(self, results: Mapping[str, Any]) -> bool:
        """Return whether the result is within the bound."""
        return bool({"<=": operator.le, ">=": operator.ge}[self.relation](results[self.key], self.bound))

    def __str__(self) -> str:
        return f"{self.key} {self.relation} {self.bound:g}"


def print_line(results: Mapping[str, Any], *goals: Goal) -> None:
    """Print the results as one JSON line, adding `goal` (as text), `met`, and the list of `unmet` goals."""
    unmet = [str(goal) for goal in goals if not goal.is_met(results)]
    verdict = {"goal": ", ".join(map(str, goals)), "met": not unmet} | ({"unmet": unmet} if unmet else {})
    print(json.dumps({**results, **verdict}), flush=True)
