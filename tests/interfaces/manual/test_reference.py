"""The reference pages match the code."""

import re
from dataclasses import fields
from pathlib import Path

from ovenbird.cli.reference import page
from ovenbird.model.reports.facts import HostFacts

PAGE = Path(__file__).parents[3] / "docs/reference/cli.md"


def test_reference_is_up_to_date():
    assert PAGE.read_text() == page(), "run scripts/reference-cli"


def test_every_key_of_the_host_report_is_documented():
    section = PAGE.with_name("files.md").read_text().partition("\n## Host report\n")[2].partition("\n## ")[0]
    rows = "\n".join(line for line in section.splitlines() if line.startswith("|"))
    assert set(re.findall(r"`(\w+)`", rows)) == {field.name for field in fields(HostFacts)}
