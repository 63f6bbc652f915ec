"""`python -m tools.health_reference` writes the tables in docs/reference/health.md from the declared rules."""

from collections.abc import Iterator
from pathlib import Path

from ovenbird.plan.status.rule import Rule

PAGE = Path(__file__).parents[1] / "docs/reference/health.md"
HEADINGS = {
    Rule.AGENT_TASK_FAILED: "Hosts",
    Rule.GATEWAY_BAD: "Gateways and routers",
    Rule.TUNNEL_DOWN: "Data path and workloads",
    Rule.DATABASE_NO_QUORUM: "Databases and control plane",
    Rule.DATABASE_NO_ACTIVE: "Active-backup databases",
}
"""The first rule of each table."""


def with_current_tables(page: str) -> str:
    """Return the page with its tables generated again."""
    start, end = page.index(f"\n### {HEADINGS[next(iter(Rule))]}\n"), page.index("\n## Limitations\n")
    return page[:start] + "".join(_lines()) + page[end:]


def _lines() -> Iterator[str]:
    for rule in Rule:
        if rule in HEADINGS:
            yield f"\n### {HEADINGS[rule]}\n\n| Rule | Condition | Impact | What to check |\n|---|---|---|---|\n"
        subject = "KIND NAME" if rule is Rule.PROBLEM else "that host"
        yield f"| `{rule}` | {rule.meaning} | {rule.impact} | {rule.remedy.format(subject=subject)}. |\n"


if __name__ == "__main__":
    PAGE.write_text(with_current_tables(PAGE.read_text()))
