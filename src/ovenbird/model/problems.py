"""Sorts input problems and collapses similar ones into a count.

A bad export can have the same mistake on each of 100,000 lines. A problem that is the only one of its type is never
dropped from a list.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Sequence

from ovenbird.model.errors import Problem

MAX_PROBLEMS = 10_000
"""A file is not checked any further once it has more."""
MAX_SIMILAR = 10
"""Number of similar problems that are listed individually."""
_MAX_NAMES = 5
"""Number of names that are listed in one message."""
_VALUES = re.compile(r"""'[^']*'|"[^"]*"|[A-Z]\w+/[\w.-]+|[\w.:/-]*\d[\w.:/-]*""")
"""Matches the parts in which similar messages differ."""
_MORE = re.compile(r"and ([0-9]+) more like it")


def count_text(problems: Iterable[Problem]) -> str:
    """Return the number of problems as text, including the collapsed ones."""
    total = sum(int(more[1]) if (more := _MORE.fullmatch(each.message)) else 1 for each in problems)
    return "1 problem" if total == 1 else f"{total} problems"


def collapse_similar(problems: Iterable[Problem]) -> list[Problem]:
    """Return problems in line order, keeping the first few of each type and a count of the rest."""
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
    """Format names as a list for a message: the first few, and a count of the rest."""
    more = f" and {len(names) - _MAX_NAMES} more" if len(names) > _MAX_NAMES else ""
    return ", ".join(map(str, names[:_MAX_NAMES])) + more


def _more(alike: Sequence[Problem]) -> Problem:
    first = alike[0]
    return Problem(message=f"and {len(alike)} more like it", file=first.file, line=first.line)


def _place(problem: Problem) -> tuple[str, int]:
    return problem.file, problem.line
