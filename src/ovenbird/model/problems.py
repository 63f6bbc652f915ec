"""The problems of an input as a person can read them: in order, and like ones counted instead of listed.

A wrong export has the same mistake on each of 100,000 lines. It must never drop the only problem of its sort.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Sequence

from ovenbird.model.errors import Problem

MAX_SIMILAR = 10
"""So many of the same sort are shown."""
_MAX_NAMES = 5
"""So many names are in one sentence."""
_VALUES = re.compile(r"""'[^']*'|"[^"]*"|[A-Z]\w+/[\w.-]+|[\w.:/-]*\d[\w.:/-]*""")
"""What differs between problems of the same sort."""
_MORE = re.compile(r"and ([0-9]+) more like it")


def count_text(problems: Iterable[Problem]) -> str:
    """Return how many problems there are, those included that are only counted."""
    total = sum(int(more[1]) if (more := _MORE.fullmatch(each.message)) else 1 for each in problems)
    return "1 problem" if total == 1 else f"{total} problems"


def collapse_similar(problems: Iterable[Problem]) -> list[Problem]:
    """Return problems in the order of their lines; of each sort the first few, and how many more there are."""
    sorts: dict[tuple[str, str], list[Problem]] = defaultdict(list)
    for problem in sorted(problems, key=_place):
        sort = "" if _MORE.fullmatch(problem.message) else _VALUES.sub("", problem.message)
        sorts[problem.kind, sort].append(problem)
    shown: list[Problem] = []
    for (_, sort), alike in sorts.items():
        few = len(alike) <= MAX_SIMILAR + 1 or not sort
        shown += alike if few else [*alike[:MAX_SIMILAR], _more(alike[MAX_SIMILAR:])]
    return sorted(shown, key=_place)


def first_few(names: Sequence[object]) -> str:
    """Return names as a part of a sentence; of many, the first few and how many more there are."""
    more = f" and {len(names) - _MAX_NAMES} more" if len(names) > _MAX_NAMES else ""
    return ", ".join(map(str, names[:_MAX_NAMES])) + more


def _more(alike: Sequence[Problem]) -> Problem:
    first = alike[0]
    return Problem(message=f"and {len(alike)} more like it", file=first.file, line=first.line)


def _place(problem: Problem) -> tuple[str, int]:
    return problem.file, problem.line
