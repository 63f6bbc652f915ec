"""The error of a failed preflight check."""

from __future__ import annotations

from ovenbird.model.errors import Problem, UserError


def preflight_error(problems: list[Problem]) -> UserError:
    """Return one error that lists every problem found on a host."""
    count = f"{len(problems)} problems" if len(problems) > 1 else "1 problem"
    return UserError(f"preflight checks found {count}; nothing was changed", code="unfit_host", problems=problems)
