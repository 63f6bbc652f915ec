"""`ovenbird docs` prints the documentation that messages refer to."""

from __future__ import annotations

import pytest
from tests.documentation import BY_FILE, messages, references
from tests.faces.command import ovenbird

from ovenbird.cli.docs import read, sections


def test_every_page_and_section_that_is_named_exists():
    assert {"watch", "docs/recover.md#backups"} <= references()
    for reference in references():
        assert read(reference).startswith("#"), reference


def test_messages_name_the_command_because_users_have_no_checkout():
    by_file = [(str(path), text) for path, text in messages() if path.name != "docs.py" and BY_FILE.search(text)]
    assert not by_file, "write `ovenbird docs PAGE` or `ovenbird docs PAGE#SECTION`"


def test_a_section_has_its_subsections_and_comments_in_code_are_no_headings():
    found = sections("# Page\n## A `b`, c\n```sh\n# comment\n```\n### Inner\ntext\n## Next\n")
    assert list(found) == ["page", "a-b-c", "inner", "next"]
    assert found["a-b-c"] == "## A `b`, c\n```sh\n# comment\n```\n### Inner\ntext\n"


def test_pages_are_listed_and_printed():
    assert "\nupgrade " in ovenbird("docs").out
    assert ovenbird("docs", "recover#backups").out.startswith("## Backups\n")


@pytest.mark.parametrize("page", ["upgarde", "upgrade#nothing", "../README"])
def test_what_is_not_there_is_bad_input(page):
    done = ovenbird("docs", page)
    assert (done.status, done.out) == (2, "")
