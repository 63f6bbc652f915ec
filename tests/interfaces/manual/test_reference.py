"""The command reference matches the commands' help."""

from pathlib import Path

from ovenbird.cli.reference import page

PAGE = Path(__file__).parents[3] / "docs/reference/cli.md"


def test_reference_is_up_to_date():
    assert PAGE.read_text() == page(), "run scripts/reference-cli"
