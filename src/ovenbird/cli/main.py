"""The `ovenbird` command: global options, lazy loading of subcommands, and the conversion of errors to exit codes.

Subcommands are imported only when they are called, so that `ovenbird --help` and shell completion are fast. This module
must never import a subcommand, pydantic, starlette or yaml at the top level.
"""

import gc
import importlib
import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any, ClassVar

import click
from click.core import ParameterSource
lazy from click.shell_completion import CompletionItem

from ovenbird import __version__
from ovenbird.cli.commands import INTERNAL, SECTIONS, Entry
from ovenbird.cli.shell.completion import complete_contexts, complete_labs
from ovenbird.cli.shell.groups import SuggestingGroup, check_global_options, use_full_summaries
from ovenbird.cli.shell.options import WORD
from ovenbird.cli.shell.output import report_bug, report_error, say
from ovenbird.cli.shell.servers import Servers
from ovenbird.model.errors import OvenbirdError, UserError
from ovenbird.process.waiting import progress_display

INTERRUPTED = 130
"""Exit status after Ctrl-C, by shell convention (128 + SIGINT)."""
STDOUT = 1
BROKEN_PIPE = 141
"""Exit status when the reader of our output has exited, by shell convention (128 + SIGPIPE)."""
YOUNG_OBJECTS = 10_000
"""Allocations between garbage collections. With the default of 700, they take a quarter of a command's start."""

EPILOG = """\b
Exit codes:
  0   success
  1   `plan --exit-code` found changes
  2   invalid input or usage; nothing was changed
  3   refused by a safety check
  4   degraded: completed or running, but not healthy
  5   down: the cluster or the checked component does not work
  69  unavailable: no server, no leader, or database unreachable
  70  internal error (a bug in Ovenbird)
  75  timed out; retrying may succeed
  130 interrupted

\b
Getting started:
  ovenbird init --uplink ext=eth1    # or, to try it: ovenbird lab up
  ovenbird status
  ovenbird example quickstart > networks.yaml
  ovenbird plan -f networks.yaml
  ovenbird apply -f networks.yaml --wait
"""


class LazyGroup(SuggestingGroup):
    """The top-level group, which imports a command only when it is needed."""

    TABLE: ClassVar[dict[str, Entry]] = {
        name: entry for section in (*SECTIONS.values(), INTERNAL) for name, entry in section.items()
    }
    """Every command by its current name."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return the names that the help lists, in its order."""
        return [name for section in SECTIONS.values() for name in section]

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Import and return a command."""
        if cmd_name not in self.TABLE:
            return None
        module, attribute = self.TABLE[cmd_name].target.split(":")
        command = getattr(importlib.import_module(module), attribute)
        assert isinstance(command, click.Command)
        use_full_summaries(command)
        return command

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands under their headings, without importing them."""
        width = max(map(len, self.TABLE))
        for heading, section in SECTIONS.items():
            with formatter.section(heading):
                formatter.write_dl([(name.ljust(width), entry.summary) for name, entry in section.items()])

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        """Complete the names of commands without importing them, and the options."""
        names = (name for name in self.list_commands(ctx) if name.startswith(incomplete))
        commands = [CompletionItem(name, help=self.TABLE[name].summary) for name in names]
        return commands + click.Command.shell_complete(self, ctx, incomplete)

    def invoke(self, ctx: click.Context) -> Any:
        """Run the command. On a broken pipe, exit as shells expect before click turns it into status 1."""
        try:
            return super().invoke(ctx)
        except BrokenPipeError:
            silence_stdout()
            ctx.exit(BROKEN_PIPE)


@click.group(
    cls=LazyGroup,
    epilog=EPILOG,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 110},
)
@click.option(
    "--server",
    "servers",
    multiple=True,
    type=WORD,
    envvar="OVENBIRD_SERVER",
    metavar="unix:PATH",
    help="API socket to use. Repeat it or separate by commas to try several in order.  [env: OVENBIRD_SERVER]",
)
@click.option(
    "--lab",
    type=WORD,
    shell_complete=complete_labs,
    envvar="OVENBIRD_LAB",
    metavar="NAME",
    help="Use this lab.  [env: OVENBIRD_LAB]",
)
@click.option(
    "--context",
    type=WORD,
    shell_complete=complete_contexts,
    envvar="OVENBIRD_CONTEXT",
    metavar="NAME",
    help="Use this context, created by `ovenbird login`.  [env: OVENBIRD_CONTEXT]",
)
@click.option(
    "--bundle",
    type=click.Path(path_type=Path, dir_okay=False),
    metavar="FILE",
    help="Read a support bundle instead of a cluster. Works with status, check, events, get, graph, gateway and db.",
)
@click.version_option(__version__, message="ovenbird %(version)s")
@click.pass_context
def cli(
    ctx: click.Context, servers: tuple[str, ...], lab: str | None, context: str | None, bundle: Path | None
) -> None:
    """Run a highly available OVN network on Linux hosts.

    Unless you pass --server, --lab or --context, commands use the login token in OVENBIRD_TOKEN, or else this host's
    API (/run/ovenbird/api.sock), or else the cluster that you have logged in to, or else the only running lab.
    """
    if os.environ.get("NO_COLOR"):
        ctx.color = False
    if bundle is not None:
        servers, lab, context = (), None, None
    given = [name for name in ("servers", "lab") if ctx.get_parameter_source(name) is ParameterSource.COMMANDLINE]
    if given == ["lab"]:
        servers = ()  # the command line overrides the environment
    if context and ctx.get_parameter_source("context") is ParameterSource.COMMANDLINE:
        if given:
            raise click.UsageError(f"--context and --{given[0].removesuffix('s')} are mutually exclusive", ctx)
        servers, lab = (), None
    ctx.obj = Servers(given=servers, lab=lab or "", context=context or "", bundle=bundle)
    check_global_options(ctx)


def run(args: Sequence[str] | None = None) -> int:
    """Run one command, report any error, and return the exit status."""
    try:
        status = cli.main(args=None if args is None else list(args), prog_name="ovenbird", standalone_mode=False)
        sys.stdout.flush()
        return status if isinstance(status, int) else 0
    except click.ClickException as error:
        if isinstance(error, getattr(click.exceptions, "NoArgsIsHelpError", ())):
            click.echo(error.format_message())
            return UserError.exit_status
        report_error(usage_error(error))
        return UserError.exit_status
    except click.Abort:
        click.echo("interrupted", err=True)
        return INTERRUPTED
    except BrokenPipeError:  # raised by the final flush
        silence_stdout()
        return BROKEN_PIPE
    except OvenbirdError as error:
        report_error(error)
        return error.exit_status
    except Exception as error:  # anything else is a bug and is reported as one
        if isinstance(error, PermissionError) and os.geteuid() != 0:
            report_error(
                UserError("permission denied", evidence=error.filename or "", hint="run the command with sudo")
            )
            return UserError.exit_status
        return report_bug(error)


def usage_error(error: click.ClickException) -> UserError:
    """Convert a click error to a UserError, so that it is printed and exits like any other."""
    context = getattr(error, "ctx", None)
    command = context.command_path if context else "ovenbird"
    return UserError(error.format_message(), code="usage", hint=f"see `{command} --help`")


def silence_stdout() -> None:
    """Redirect stdout to /dev/null, so that the interpreter's final flush does not report the broken pipe."""
    nowhere = os.open(os.devnull, os.O_WRONLY)
    os.dup2(nowhere, STDOUT)
    os.close(nowhere)


def tune_collector() -> None:
    """Make the garbage collector of this process run less often."""
    gc.set_threshold(YOUNG_OBJECTS)


def main() -> Any:
    """Entry point of the console script."""
    tune_collector()
    progress_display.set(say)
    status = run()
    gc.freeze()  # spares the interpreter a full collection on exit
    sys.exit(status)


if __name__ == "__main__":
    main()
