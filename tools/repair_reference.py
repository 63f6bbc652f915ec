"""`python -m tools.repair_reference` writes the table in docs/reference/repairs.md from the repair policy."""

import re
from pathlib import Path

from ovenbird.plan.repairs.policy import RULES, Budget, Rule

PAGE = Path(__file__).parents[1] / "docs/reference/repairs.md"
HEADER = "| Daemon | Symptom | Action | Budget | In maintenance mode |\n|---|---|---|---|---|\n"


def with_current_table(page: str) -> str:
    """Return the page with its table generated again. Raises ValueError if it has none."""
    start = page.index(HEADER) + len(HEADER)
    return page[:start] + "".join(map(_row, RULES)) + re.sub(r"\A(\|.*\n)*", "", page[start:])


def _row(rule: Rule) -> str:
    action = rule.action.value + (f" after {rule.after_s:g} s" if rule.after_s else "")
    budget = _budget(rule.budget) if rule.budget else "Each time"
    return f"| {rule.daemon} | {rule.symptom} | {action} | {budget} | {'Yes' if rule.ignores_pause else 'No'} |\n"


def _budget(budget: Budget) -> str:
    delays = [f"{delay_s:g}" for delay_s in budget.delays_s if delay_s]
    at_once = len(budget.delays_s) - len(delays) + 1
    window = f"{budget.window_s / 60:g} min" if budget.window_s >= 60 else f"{budget.window_s:g} s"
    end = "then it gives up" if budget.gives_up else "and so on"
    return f"In {window}: {at_once} at once, then {', '.join(delays)} s apart, {end}"


if __name__ == "__main__":
    PAGE.write_text(with_current_table(PAGE.read_text()))
