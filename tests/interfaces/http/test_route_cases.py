"""The benchmark of the API covers every route and every command."""

import click
from bench import command_cases
from bench.route_cases import UNTIMED, cases
from bench.sites import SITES
from tests.api_contract import endpoints

from ovenbird.cli.main import cli


def test_every_route_has_a_case_or_a_reason():
    timed = {case.route for case in cases(SITES["one"])}
    assert timed ^ UNTIMED.keys() == endpoints().keys()


def commands(group: click.Group, prefix: str = ""):
    ctx = click.Context(group)
    for name in group.list_commands(ctx):
        if isinstance(command := group.get_command(ctx, name), click.Group):
            yield from commands(command, f"{prefix}{name} ")
        else:
            yield prefix + name


def test_every_command_has_a_case_or_a_reason():
    others = set(commands(cli)) - {command.name for command in command_cases.COMMANDS}
    assert "init" in others
    assert [name for name in others if command_cases.UNTIMED.keys().isdisjoint((name, name.split()[0]))] == []
