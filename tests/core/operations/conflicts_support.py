"""What `test_conflicts.py` shares with other tests."""

import re
from pathlib import Path

from ovenbird.model.records.operations import (
    Activity,
)

PAGE = Path(__file__).parents[3] / "docs/how-to/operations.md"
DOWN = Activity.REMOVE_DOWN_HOST


def documented_pairs() -> set[tuple[Activity, Activity]]:
    """Return the pairs that the manual allows to run at the same time."""
    rows = re.findall(r"^\| `([\w-]+)` \|.*\| (.*) \|$", PAGE.read_text().partition("| Activity |")[2], re.M)
    assert {Activity(name) for name, _ in rows} == set(Activity) - {DOWN}
    listed = {(Activity(name), Activity(other)) for name, text in rows for other in re.findall(r"`(.+?)`", text)}
    return listed | {pair for other in Activity for pair in ((DOWN, other), (other, DOWN))}


ALLOWED = documented_pairs()
