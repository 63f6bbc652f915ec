"""The `ovenbird` command: global options, the table of sub-commands, and the one place where errors become exit codes.

Sub-commands are imported only when they are called, so that `ovenbird --help` and shell completion answer at once; the
table below carries the one-line help that the listing needs. This module must never import a verb, pydantic, starlette
or yaml at its top.
"""

from __future__ import annotations

import importlib
import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any, ClassVar

import click
from click.core import ParameterSource

from ovenbird import __version__
from ovenbird.cli.completion import complete_contexts, complete_labs
from ovenbird.cli.output import report_bug, report_error
from ovenbird.cli.servers import Servers
from ovenbird.cli.words import WORD
from ovenbird.model.errors import OvenbirdError, UserError

INTERRUPTED = 130
"""Exit status after Ctrl-C, as shells have it (128 + SIGINT)."""
STDOUT = 1
BROKEN_PIPE = 141
"""Exit status when the reader of our output has gone, as shells have it (128 + SIGPIPE)."""

LOCAL_ONLY = frozenset(
    {
        "init",
        "join",
        "witness",
        "fence",
        "uninstall",
        "backup",
        "import",
        "export",
        "recover",
        "lab",
        "drill",
        "agent",
        "bundle",
        "exec",
    }
)
"""Commands that need files, daemons or the root of the machine itself."""

EPILOG = """\b
Exit codes:
  0   ok
  1   `plan --exit-code`: there are changes
  2   bad input or usage; nothing was changed
  3   refused by a safety rule
  4   degraded: done or alive, but not healthy
  5   down: the thing asked about does not work
  69  could not ask: no server, no leader, database unreachable
  70  a bug of ours
  75  not done in time; trying again is reasonable
  130 interrupted

\b
Start here:
  ovenbird lab up && ovenbird status
  ovenbird example quickstart > networks.yaml
  ovenbird plan -f networks.yaml
  ovenbird apply -f networks.yaml --wait
"""


class LazyGroup(click.Group):
    """A group whose commands are imported when they are called."""

    TABLE: ClassVar[dict[str, tuple[str, str]]] = {
        "init": ("ovenbird.cli.init:init", "Make this host the first of a new cluster."),
        "join": ("ovenbird.cli.init:join", "Make this host part of a cluster."),
        "witness": ("ovenbird.cli.witness:witness", "Give two central hosts a third vote from this machine."),
        "fence": ("ovenbird.cli.fence:fence", "Let this host switch HOST off before it takes over."),
        "uninstall": ("ovenbird.cli.uninstall:uninstall", "Undo what init and join did to a system without the .deb."),
        "apply": ("ovenbird.cli.apply:apply", "Make the declared state that of these files."),
        "plan": ("ovenbird.cli.plan:plan", "Show what apply would change."),
        "get": ("ovenbird.cli.get:get", "List declared objects."),
        "describe": ("ovenbird.cli.describe:describe", "Show one object with everything known about it."),
        "delete": ("ovenbird.cli.delete:delete", "Delete declared objects."),
        "wait": ("ovenbird.cli.wait:wait", "Wait until every chassis has what is declared."),
        "status": ("ovenbird.cli.status:status", "Tell whether it is healthy, and if not, where."),
        "page": ("ovenbird.cli.page:page", "Show the cluster in your browser."),
        "check": ("ovenbird.cli.check:check", "Tell what is unsafe as it is built, even while all works."),
        "trace": ("ovenbird.cli.trace:trace", "Tell the way of a packet, and where and by what it is dropped."),
        "graph": ("ovenbird.cli.graph:graph", "Draw what is declared, and who carries it now."),
        "bundle": ("ovenbird.cli.bundle:bundle", "Put what others need to answer a question into one archive."),
        "exec": ("ovenbird.cli.exec:exec_", "Run ovn-nbctl or ovn-sbctl against whoever leads NB or SB."),
        "upgrade": ("ovenbird.cli.upgrade:upgrade", "Get newer packages onto the hosts, one after the other."),
        "metrics": ("ovenbird.cli.metrics:metrics", "Print what monitoring reads: how it is in numbers."),
        "gateway": ("ovenbird.cli.gateway:gateway", "See and move what gateways carry."),
        "host": ("ovenbird.cli.host:host", "Invite, restart and remove hosts, see who keeps the databases."),
        "pause": ("ovenbird.cli.pause:pause", "Leave everything as it is for some time."),
        "resume": ("ovenbird.cli.pause:resume", "End a pause."),
        "access": ("ovenbird.cli.access:access", "Say who may work with the cluster from their own machine."),
        "login": ("ovenbird.cli.login:login", "Work with a cluster from this machine."),
        "context": (
            "ovenbird.cli.login:context",
            "See, choose and forget the clusters that you have logged in to.",
        ),
        "events": ("ovenbird.cli.events:events", "Tell what has happened, when and why; newest first."),
        "cert": ("ovenbird.cli.cert:cert", "See and renew the hosts' certificates."),
        "move-leader": ("ovenbird.cli.move_leader:move_leader", "Have other hosts lead the databases that HOST leads."),
        "backup": ("ovenbird.cli.backup:backup", "Keep what is declared, and bring it back."),
        "import": ("ovenbird.cli.transfer:import_", "Take over the networks of another OVN."),
        "export": ("ovenbird.cli.transfer:export", "Write NB and SB as files that plain OVN can serve."),
        "recover": ("ovenbird.cli.recover:recover", "Make databases work again when most hosts are gone for good."),
        "databases": ("ovenbird.cli.databases:databases", "Change the databases to RAFT, or to active-backup."),
        "port": ("ovenbird.cli.port:port", "Attach and detach workloads."),
        "schema": ("ovenbird.cli.schema:schema", "Print the JSON Schema of declarations."),
        "lab": ("ovenbird_lab.cli.lab:lab", "Run a whole cluster on this machine."),
        "drill": ("ovenbird_lab.cli.drill:drill", "Break things on purpose and measure."),
        "agent": ("ovenbird.cli.agent:agent", "Run this host's agent."),
        "docs": ("ovenbird.cli.docs:docs", "Print a page of the documentation; without PAGE, list them."),
        "example": ("ovenbird.cli.example:example", "Print an example file; without NAME, list them."),
        "completion": ("ovenbird.cli.completion_script:completion", "Print the completion script of a shell."),
        "version": ("ovenbird.cli.version:version", "Print the version."),
    }
    """Name -> (module:attribute, one line of help). Tests hold the help equal to each command's own."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return every name, in the order of the table."""
        return list(self.TABLE)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Import and return a command."""
        if cmd_name not in self.TABLE:
            return None
        module, attribute = self.TABLE[cmd_name][0].split(":")
        command = getattr(importlib.import_module(module), attribute)
        assert isinstance(command, click.Command)
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Find the command, suggesting a near one for a typing error."""
        if args[0] not in self.TABLE and not args[0].startswith("-"):
            import difflib

            near = difflib.get_close_matches(args[0], self.TABLE, n=1)
            hint = f'; did you mean "{near[0]}"?' if near else ""
            ctx.fail(f'no such command "{args[0]}"{hint}')
        return super().resolve_command(ctx, args)

    def invoke(self, ctx: click.Context) -> Any:
        """Run the command; when our reader has gone, end as shells expect, before click makes it exit status 1."""
        try:
            return super().invoke(ctx)
        except BrokenPipeError:
            silence_stdout()
            ctx.exit(BROKEN_PIPE)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the listing from the table, without importing anything."""
        with formatter.section("Commands"):
            formatter.write_dl([(name, text) for name, (_, text) in self.TABLE.items()])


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
    help="API to ask; repeat or separate by commas to give several, tried in turn.  [env: OVENBIRD_SERVER]",
)
@click.option(
    "--lab",
    type=WORD,
    shell_complete=complete_labs,
    envvar="OVENBIRD_LAB",
    metavar="NAME",
    help="Ask the central nodes of this lab.  [env: OVENBIRD_LAB]",
)
@click.option(
    "--context",
    type=WORD,
    shell_complete=complete_contexts,
    envvar="OVENBIRD_CONTEXT",
    metavar="NAME",
    help="Ask the cluster that you have logged in to under this name.  [env: OVENBIRD_CONTEXT]",
)
@click.option(
    "--bundle",
    type=click.Path(path_type=Path, dir_okay=False),
    metavar="FILE",
    help="Ask a file that `ovenbird bundle` has made: status, check, events, get, graph, gateway, host.",
)
@click.version_option(__version__, message="ovenbird %(version)s")
@click.pass_context
def cli(
    ctx: click.Context, servers: tuple[str, ...], lab: str | None, context: str | None, bundle: Path | None
) -> None:
    """Keep an OVN network up.

    Without --server, --lab and --context, this host's own API is asked (/run/ovenbird/api.sock), else the cluster that
    you have logged in to, else the only lab that is up.
    """
    if os.environ.get("NO_COLOR"):
        ctx.color = False
    if bundle is not None:
        _check_bundle(ctx)
        ctx.obj = Servers(bundle=bundle)
        return
    if context and ctx.get_parameter_source("context") is ParameterSource.COMMANDLINE:
        given = [name for name in ("servers", "lab") if ctx.get_parameter_source(name) is ParameterSource.COMMANDLINE]
        if given:
            raise click.UsageError(
                f"--context and --{given[0].removesuffix('s')} name different clusters: give one", ctx
            )
        servers, lab = (), None  # what is typed counts more than the environment
    if context and not servers and not lab and ctx.invoked_subcommand in LOCAL_ONLY:
        raise UserError(
            f"`ovenbird {ctx.invoked_subcommand}` works on the machine on which it is typed, not on another cluster",
            code="of_this_host",
            subject=context,
            hint="type it on the host that is meant, without --context (OVENBIRD_CONTEXT)",
        )
    ctx.obj = Servers(given=servers, lab=lab or "", context=context or "")


def _check_bundle(ctx: click.Context) -> None:
    from ovenbird.cli.bundle_reading import COMMANDS

    if ctx.invoked_subcommand not in COMMANDS:
        hint = f"it has answers for {', '.join(sorted(COMMANDS))}"
        raise UserError(f"`ovenbird {ctx.invoked_subcommand}` cannot ask a bundle", code="is_bundle", hint=hint)


def run(args: Sequence[str] | None = None) -> int:
    """Run one command and return its exit status; every error has been told by then."""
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
    except BrokenPipeError:  # on the last flush
        silence_stdout()
        return BROKEN_PIPE
    except OvenbirdError as error:
        report_error(error)
        return error.exit_status
    except Exception as error:  # the last resort: whatever it is, it is our bug, and says so
        return report_bug(error)


def usage_error(error: click.ClickException) -> UserError:
    """Return click's complaint as one of ours, so that it looks and exits like every other."""
    context = getattr(error, "ctx", None)
    command = context.command_path if context else "ovenbird"
    return UserError(error.format_message(), code="usage", hint=f"see `{command} --help`")


def silence_stdout() -> None:
    """Point stdout nowhere, so that the interpreter's last flush does not complain about the broken pipe."""
    nowhere = os.open(os.devnull, os.O_WRONLY)
    os.dup2(nowhere, STDOUT)
    os.close(nowhere)


def main() -> Any:
    """Entry point of the console script."""
    sys.exit(run())


if __name__ == "__main__":
    main()
