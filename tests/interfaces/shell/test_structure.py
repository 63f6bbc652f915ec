"""The command tree: its help, what the last release had, and the commands that refuse --context and --bundle."""

import re
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import click
import pytest
from click.testing import CliRunner
from tests.interfaces.command import ovenbird
from tools.man_page import man_page

from ovenbird.cli.commands import LOCAL_ONLY, SECTIONS
from ovenbird.cli.main import LazyGroup, cli
from ovenbird.cli.reference import page
from ovenbird.cli.shell.servers import Servers
from ovenbird.model.errors import UserError

LINES = Path(__file__).with_name("old_commands.txt").read_text().splitlines()
OLD_TREE = {path: words.split() for line in LINES if line[0] != "#" for path, _, words in [line.partition(":")]}


def find(path: str) -> click.Context:
    """Return the context of the command that a line such as `ovenbird db members` runs."""
    ctx = click.Context(cli, info_name="ovenbird", **cli.context_settings)
    for word in path.split()[1:]:
        assert isinstance(ctx.command, click.Group)
        name, command, _ = ctx.command.resolve_command(ctx, [word])
        assert command is not None
        ctx = click.Context(command, info_name=name, parent=ctx)
    return ctx


def listed(path: str = "ovenbird") -> Iterator[str]:
    """Yield the path of every command that a help listing shows, below a group."""
    ctx = find(path)
    for name in ctx.command.list_commands(ctx) if isinstance(ctx.command, click.Group) else ():
        if not find(f"{path} {name}").command.hidden:
            yield f"{path} {name}"
            yield from listed(f"{path} {name}")


def output(*words: str) -> str:
    result = CliRunner().invoke(cli, words, prog_name="ovenbird", terminal_width=80, catch_exceptions=False)
    assert result.exit_code == 0, result.output
    return result.output


def error(*words: str) -> Any:
    return CliRunner().invoke(cli, words, prog_name="ovenbird").exception


def complete(line: str) -> list[str]:
    env = {"COMP_WORDS": line, "COMP_CWORD": str(line.count(" ")), "_OVENBIRD_COMPLETE": "bash_complete"}
    done = ovenbird(env=env)
    assert done.err == ""
    return [each.partition(",")[2] for each in done.out.split()]


def test_command_names_are_completed_without_importing_the_commands(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(type(cli), "get_command", lambda *_: pytest.fail("a command was imported"))
    context = click.Context(cli)
    assert [(each.value, each.help) for each in cli.shell_complete(context, "pla")] == [
        ("plan", "Show what apply would change.")
    ]
    assert [each.value for each in cli.shell_complete(context, "--la")] == ["--lab"]


@pytest.fixture
def requests(monkeypatch: pytest.MonkeyPatch) -> list[tuple[Any, ...]]:
    """Record the requests that commands send."""
    sent: list[tuple[Any, ...]] = []

    class Recorder:
        def post(self, path: str, body: Any, **_: Any) -> dict[str, Any]:
            sent.append(("POST", path, body))
            return {"text": "done", "is_over": True}

        def delete(self, path: str) -> dict[str, Any]:
            sent.append(("DELETE", path))
            return {"called_off": True}

    monkeypatch.setattr(Servers, "client", lambda _: Recorder())
    return sent


@pytest.mark.parametrize("path", OLD_TREE)
def test_every_released_command_argument_and_option_is_still_accepted(path: str) -> None:
    ctx = find(path)
    arguments = [one for one in ctx.command.params if isinstance(one, click.Argument)]
    parameters = {name: one for one in ctx.command.params for name in (*one.opts, *one.secondary_opts)}
    parameters |= {str(one.name).upper(): one for one in arguments}
    old_arguments = [word.partition("=")[0] for word in OLD_TREE[path] if word[0] != "-"]
    assert [str(one.name).upper() for one in arguments][: len(old_arguments)] == old_arguments
    for word in OLD_TREE[path]:
        name, takes_value, choices = word.partition("=")
        parameter = parameters[name]
        if isinstance(parameter, click.Option):
            assert parameter.is_flag == (not takes_value), word
        for choice in filter(None, choices.split("|")):
            assert parameter.type.convert(choice, parameter, ctx)


def test_help_lists_the_commands_under_headings() -> None:
    text = output("--help")
    assert re.findall(r"^(\w.*):$", text, re.M) == ["Options", *SECTIONS]
    assert re.findall(r"^  ([a-z]+)  ", text, re.M) == [name for section in SECTIONS.values() for name in section]


@pytest.mark.parametrize("name", LazyGroup.TABLE)
def test_summary_in_the_table_is_the_commands_own(name: str) -> None:
    assert find(f"ovenbird {name}").command.short_help == LazyGroup.TABLE[name].summary


def test_listings_show_complete_summaries() -> None:
    for path in listed():
        listing = " ".join(output(*path.split()[1:-1], "--help").split())
        summary = (find(path).command.help or "").partition("\n")[0]
        assert f" {path.split()[-1]} {summary}" in listing


def test_every_command_has_an_example() -> None:
    for path in listed():
        command = find(path).command
        assert isinstance(command, click.Group) or "Example" in (command.epilog or ""), path


def test_reference_and_man_page_have_every_command() -> None:
    man = man_page("1", datetime.now(UTC)).replace("\\-", "-")
    commands = [*listed(), "ovenbird agent"]
    assert re.findall(r"^#+ (ovenbird .*)", page(), re.M) == re.findall(r"^\.SS (ovenbird .*)", man, re.M) == commands


@pytest.mark.parametrize("name", sorted(LOCAL_ONLY))
def test_local_commands_refuse_a_context_and_a_bundle(name: str) -> None:
    for option, code in (("--context", "of_this_host"), ("--bundle", "is_bundle")):
        refused = error(option, "blue", *name.split(), "--help")
        assert isinstance(refused, UserError)
        assert refused.code == code
        is_whole_group = option == "--bundle" and name.startswith("port ")
        assert f"`ovenbird {'port' if is_whole_group else name}`" in refused.message


ON_THIS_MACHINE = (
    "agent, init, join, host reset, host uninstall, host fencing, host witness, db recover, db import, db export, "
    "backup create, backup list"
)


@pytest.mark.parametrize("name", ON_THIS_MACHINE.split(", "))
def test_commands_that_would_act_on_this_machine_refuse_a_lab(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    words = [*name.split(), "--unknown"]  # so that the command never runs
    assert error("--lab", "blue", *words).code == "of_this_host"
    monkeypatch.setenv("OVENBIRD_LAB", "blue")
    assert error(*words).code == "of_this_host"
    assert "Usage" in output(*name.split(), "--help")


@pytest.mark.parametrize("line", ["status", "bundle", "db exec ovn-nbctl show", "lab ps", "lab logs c1"])
def test_lab_option_overrides_the_environment(line: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("OVENBIRD_LAB", "exported")
    monkeypatch.setenv("OVENBIRD_SERVER", f"unix:{tmp_path}/api.sock")
    assert error("--lab", "no-such-lab", *line.split()).subject == "no-such-lab"


def test_no_other_command_refuses_a_context() -> None:
    for name in ("db members", "db restart", "db move-leader", "db convert", "host add", "host list", "ui"):
        output("--context", "blue", *name.split(), "--help")


@pytest.mark.parametrize("line", ["db restart c1", "db move-leader c1", "db convert raft", "ui"])
def test_bundle_refuses_changes(line: str) -> None:
    assert error("--bundle", "none.tar.gz", *line.split()).code == "is_bundle"


@pytest.mark.parametrize(
    ("line", "suggestion", "group"),
    [
        ("statsu", "status", "ovenbird"),
        ("db membrs", "members", "ovenbird db"),
    ],
)
def test_typo_suggests_a_command(line: str, suggestion: str, group: str) -> None:
    done = ovenbird(*line.split())
    assert done.status == 2
    assert f'did you mean "{suggestion}"?\nhint: see `{group} --help`' in done.err


def test_completion_offers_commands_and_values() -> None:
    assert complete("ovenbird d") == ["describe", "delete", "db", "drill", "docs"]
    assert complete("ovenbird host re") == ["remove", "replace", "reset"]
    assert complete("ovenbird db convert r") == ["raft"]
    assert complete("ovenbird db restart c1 --d") == ["--dry-run"]
    complete("ovenbird recovr ")


def test_risk_is_sent_as_its_stored_value(requests: list[tuple[Any, ...]]) -> None:
    words = ("active-backup", "--address", "10.0.0.100")
    output("db", "convert", *words, "--accept-risk", "split-brain")
    output("db", "convert", *words)
    assert [body["accepted_risk"] for _, _, body in requests] == ["two-actives", ""]
    assert ovenbird("db", "convert", *words, "--accept-risk", "fire").status == 2
    init = find("ovenbird init").command
    assert init.make_context("init", ["--accept-risk", "split-brain"]).params["accept_risk"] == "two-actives"


def test_abort_of_an_upgrade_takes_no_other_option(requests: list[tuple[Any, ...]]) -> None:
    output("upgrade", "host", "h1", "--abort")
    assert error("upgrade", "host", "h1", "--abort", "--force").code == "usage"
    assert requests == [("DELETE", "/v1/upgrade/hosts/h1")]
