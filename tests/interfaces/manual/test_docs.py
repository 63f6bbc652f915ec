"""`ovenbird docs` prints the pages that messages refer to."""

import pytest
from tests.documentation import BY_FILE, messages, references
from tests.interfaces.command import ovenbird

from ovenbird.cli.manual import pages, read, sections


def test_every_referenced_page_and_section_exists():
    assert {"monitoring", "docs/runbooks/OvenbirdNoLeader.md"} <= references()
    for reference in references():
        assert read(reference).startswith("#"), reference


def test_messages_name_the_command_because_users_have_no_checkout():
    by_file = [(str(path), text) for path, text in messages() if path.name != "manual.py" and BY_FILE.search(text)]
    assert not by_file, "write `ovenbird docs PAGE` or `ovenbird docs PAGE#SECTION`"


def test_section_includes_subsections_and_ignores_comments_in_code():
    found = sections("# Page\n## A `b`, c\n```sh\n# comment\n```\n### Inner\ntext\n## Next\n")
    assert list(found) == ["page", "a-b-c", "inner", "next"]
    assert found["a-b-c"] == "## A `b`, c\n```sh\n# comment\n```\n### Inner\ntext\n"


def test_pages_are_listed_and_printed():
    assert "\nhow-to/upgrade " in ovenbird("docs").out
    assert ovenbird("docs", "install#prerequisites").out.startswith("## Prerequisites\n")
    assert ovenbird("docs", "install").out == ovenbird("docs", "docs/tutorial/install.md").out


def test_file_names_of_pages_are_unique():
    names = [path.stem for name, path in pages().items() if name != "adr/index"]
    assert len(names) == len(set(names))


@pytest.mark.parametrize("page", ["upgarde", "upgrade#nothing", "../README"])
def test_unknown_page_or_section_is_invalid_input(page):
    done = ovenbird("docs", page)
    assert (done.status, done.out) == (2, "")


@pytest.mark.parametrize(
    ("word", "section"), [("uninstall", "remove-host#uninstall-ovenbird"), ("LIBVIRT", "workloads#")]
)
def test_word_that_is_no_page_finds_the_headings_that_have_it(word, section):
    assert section in ovenbird("docs", word).out
