"""Untrusted text is printed without controlling the terminal or imitating our output. JSON preserves it exactly."""

import json

import click
import pytest
from tests.interfaces.command import ovenbird

from ovenbird.cli.shell import output
from ovenbird.cli.shell.output import dumped, emit, outline, rendered, say, table, visible
from ovenbird.model.errors import Problem, UserError

ODD = "r1\x1b[2J\nUNSAFE  all: \x9b1A\u202egnp\x07\ud800"
SHOWN = r"r1\x1b[2J\nUNSAFE  all: \x9b1A\u202egnp\x07\ud800"


def test_control_characters_are_escaped():
    assert visible(ODD) == SHOWN
    assert visible("Zürich 東京 \u2713") == "Zürich 東京 \u2713"


@pytest.mark.parametrize(
    "text",
    [
        table(["name", "why"], [["g1", ODD], [click.style("g2", fg="red"), ""]]),
        outline({"a": [ODD], ODD: {"b": ODD}}),
        rendered(UserError(ODD, subject=ODD, evidence=ODD, hint=ODD, problems=[Problem(message=ODD)])),
    ],
)
def test_every_layout_escapes_control_characters(text, capsys):
    say(text)
    emit({}, "table", lambda: text)
    printed = capsys.readouterr()
    for stream in (printed.out, printed.err):
        assert "[2J" in stream
        assert not set(stream) & set("\x1b\x9b\x07\u202e\ud800")
        assert not any(line.startswith("UNSAFE") for line in stream.splitlines())


def test_our_own_colors_and_line_breaks_are_kept():
    styled = click.style("error:", fg="red", bold=True)
    assert output._printable(f"{styled}\n\tnext") == f"{styled}\n\tnext"


def test_json_and_yaml_preserve_the_text(monkeypatch):
    data = {"name": ODD}
    text = dumped(data, "json")
    text.encode()
    assert json.loads(text) == data
    assert not set(text) & set("\x1b\x9b\x07")
    monkeypatch.setattr(output, "_chosen", "json")
    assert output.escape_response(data) is data
    monkeypatch.setattr(output, "_chosen", "table")
    assert output.escape_response({"a": [{ODD: ODD}, 7, None]}) == {"a": [{SHOWN: SHOWN}, 7, None]}


def test_errors_with_several_lines_stay_readable():
    text = rendered(UserError("ip failed", evidence="first line\nsecond line\n"))
    assert text.splitlines()[1:] == ["info: first line", "      second line"]


def test_tabs_in_an_error_are_expanded_not_escaped():
    assert rendered(UserError("choose from:\n\tbash")).endswith("choose from:\n          bash")


def test_error_about_an_argument_escapes_control_characters(tmp_path):
    done = ovenbird("apply", "-f", tmp_path / "no\x1b[2J\nerror: such")
    assert done.status == 2
    assert r"no\x1b[2J" in done.err
    assert "\x1b" not in done.err
