"""The behavior that command groups share: suggestions for typos, and checks of the global options."""

import inspect
lazy import difflib

import click

from ovenbird.cli.commands import BUNDLE_COMMANDS, LOCAL_ONLY, NOT_FOR_LABS
from ovenbird.cli.shell.servers import Servers
from ovenbird.model.errors import UserError

_WANTS_HELP = "ovenbird.wants_help"


class SuggestingGroup(click.Group):
    """A group that suggests a command after a typo."""

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Find the command. After a typo, suggest a similar one."""
        ctx.meta[_WANTS_HELP] = args[-1] in ctx.help_option_names
        if not (ctx.resilient_parsing or args[0].startswith("-") or self.get_command(ctx, args[0])):
            near = difflib.get_close_matches(args[0], self.list_commands(ctx), n=1)
            hint = f'; did you mean "{near[0]}"?' if near else ""
            ctx.fail(f'no such command "{args[0]}"{hint}')
        return super().resolve_command(ctx, args)


def check_global_options(ctx: click.Context) -> None:
    """Raise UserError if the subcommand that a group is about to run cannot be used with the selected target."""
    servers: Servers = ctx.obj
    name = f"{_prefix(ctx)}{ctx.invoked_subcommand}"
    is_local = name in LOCAL_ONLY
    if servers.bundle is not None and (is_local or name.split(maxsplit=1)[0] not in BUNDLE_COMMANDS):
        hint = "a bundle supports status, check, events, get, graph, gateway list|history, host list and db members"
        raise UserError(f"`ovenbird {name}` cannot be used with --bundle", code="is_bundle", hint=hint)
    if servers.lab and name in NOT_FOR_LABS and not ctx.meta.get(_WANTS_HELP):
        raise UserError(
            f"`ovenbird {name}` acts on the local machine and cannot be used with a lab",
            code="of_this_host",
            subject=servers.lab,
            hint=f"run `ovenbird --lab {servers.lab} lab exec NODE -- ovenbird {name}`, or omit --lab and OVENBIRD_LAB",
        )
    if is_local and servers.context and not servers.given and not servers.lab:
        raise UserError(
            f"`ovenbird {name}` acts on the local machine and cannot be used with a context",
            code="of_this_host",
            subject=servers.context,
            hint="run it on the target host, without --context or OVENBIRD_CONTEXT",
        )


def _prefix(ctx: click.Context) -> str:
    """Return what precedes the names of a group's commands: "" at the top level, else the group's name and a space."""
    return "" if ctx.parent is None else f"{ctx.command.name} "


def example_list(*commands: str) -> str:
    """Return an epilog with one example per line, which click does not rewrap."""
    return "\n  ".join(("\b\nExamples:", *commands))


def use_full_summaries(command: click.Command) -> None:
    """Make listings show the whole first paragraph of a command and its subcommands. By default, click truncates it."""
    command.short_help = " ".join(inspect.cleandoc(command.help or "").partition("\n\n")[0].split())
    if isinstance(command, click.Group):
        for subcommand in command.commands.values():
            use_full_summaries(subcommand)
