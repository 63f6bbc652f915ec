"""The `ovenbird` command: global options, the table of subcommands, and the conversion of errors to exit codes.

Subcommands are imported only when they are called, so that `ovenbird --help` and shell completion are fast. This module
must never import a subcommand, pydantic, starlette or yaml at the top level.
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
"""Exit status after Ctrl-C, by shell convention (128 + SIGINT)."""
STDOUT = 1
BROKEN_PIPE = 141
"""Exit status when the reader of our output has exited, by shell convention (128 + SIGPIPE)."""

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
"""Commands that need the local machine's files, daemons or root privileges."""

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
  ovenbird lab up && ovenbird status
  ovenbird example quickstart > networks.yaml
  ovenbird plan -f networks.yaml
  ovenbird apply -f networks.yaml --wait
"""


class LazyGroup(click.Group):
    """A group whose commands are imported when they are called."""

    TABLE: ClassVar[dict[str, tuple[str, str]]] = {
        "init": ("ovenbird.cli.init:init", "Create a new cluster with this host as its first member."),
        "join": ("ovenbird.cli.init:join", "Join this host to an existing cluster."),
        "witness": ("ovenbird.cli.witness:witness", "Make this machine the witness for two central hosts."),
        "fence": ("ovenbird.cli.fence:fence", "Configure fencing (STONITH) of HOST through its BMC."),
        "uninstall": (
            "ovenbird.cli.uninstall:uninstall",
            "Undo the system setup of a host installed without the .deb.",
        ),
        "apply": ("ovenbird.cli.apply:apply", "Create or update the objects in manifest files."),
        "plan": ("ovenbird.cli.plan:plan", "Show what apply would change."),
        "get": ("ovenbird.cli.get:get", "List declared objects."),
        "describe": ("ovenbird.cli.describe:describe", "Show the details and status of objects."),
        "delete": ("ovenbird.cli.delete:delete", "Delete declared objects."),
        "wait": ("ovenbird.cli.wait:wait", "Wait until changes are realised or the cluster is healthy."),
        "status": ("ovenbird.cli.status:status", "Show the health of the cluster and what to do about problems."),
        "page": ("ovenbird.cli.page:page", "Serve the read-only web UI on this machine."),
        "check": ("ovenbird.cli.check:check", "Check for single points of failure and misconfiguration."),
        "trace": ("ovenbird.cli.trace:trace", "Trace a packet's path and show where and why it is dropped."),
        "graph": ("ovenbird.cli.graph:graph", "Draw the network topology as Mermaid, SVG or Graphviz."),
        "bundle": ("ovenbird.cli.bundle:bundle", "Collect logs and cluster state into a support bundle."),
        "exec": ("ovenbird.cli.exec:exec_", "Run ovn-nbctl or ovn-sbctl against this cluster."),
        "upgrade": ("ovenbird.cli.upgrade:upgrade", "Plan and run a rolling upgrade of the hosts."),
        "metrics": ("ovenbird.cli.metrics:metrics", "Print the Prometheus metrics."),
        "gateway": ("ovenbird.cli.gateway:gateway", "List and drain gateways, and move routers between them."),
        "host": ("ovenbird.cli.host:host", "Add, remove and replace hosts, and configure fencing."),
        "pause": ("ovenbird.cli.pause:pause", "Suspend reconciliation for a time (maintenance mode)."),
        "resume": ("ovenbird.cli.pause:resume", "End a pause and resume reconciliation."),
        "access": ("ovenbird.cli.access:access", "Grant, list and revoke remote access for users."),
        "login": ("ovenbird.cli.login:login", "Log in to a cluster from this machine."),
        "context": (
            "ovenbird.cli.login:context",
            "Switch between the clusters that you have logged in to.",
        ),
        "events": ("ovenbird.cli.events:events", "Show the event log, newest first."),
        "cert": ("ovenbird.cli.cert:cert", "Manage host certificates, the CA and TLS."),
        "move-leader": ("ovenbird.cli.move_leader:move_leader", "Transfer database leadership away from HOST."),
        "backup": ("ovenbird.cli.backup:backup", "Create, list, verify and restore backups."),
        "import": ("ovenbird.cli.transfer:import_", "Import the networks of another OVN deployment."),
        "export": ("ovenbird.cli.transfer:export", "Export NB and SB as standalone database files."),
        "recover": ("ovenbird.cli.recover:recover", "Recover the databases after a permanent loss of quorum."),
        "databases": ("ovenbird.cli.databases:databases", "Convert the databases between Raft and active-backup."),
        "port": ("ovenbird.cli.port:port", "Attach, detach and list workloads, and run commands in them."),
        "schema": ("ovenbird.cli.schema:schema", "Print the JSON Schema of manifests."),
        "lab": ("ovenbird_lab.cli.lab:lab", "Run a whole cluster on this machine."),
        "drill": ("ovenbird_lab.cli.drill:drill", "Break things on purpose and measure."),
        "agent": ("ovenbird.cli.agent:agent", "Run this host's agent in the foreground."),
        "docs": ("ovenbird.cli.docs:docs", "Print a page of the documentation; without PAGE, list them."),
        "example": ("ovenbird.cli.example:example", "Print an example file, or list the examples."),
        "completion": (
            "ovenbird.cli.completion_script:completion",
            "Print the completion script for bash, zsh or fish.",
        ),
        "version": ("ovenbird.cli.version:version", "Print the version."),
    }
    """Name -> (module:attribute, summary). A test keeps each summary equal to the command's own."""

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
        """Find the command, and suggest a similar one after a typo."""
        if args[0] not in self.TABLE and not args[0].startswith("-"):
            import difflib

            near = difflib.get_close_matches(args[0], self.TABLE, n=1)
            hint = f'; did you mean "{near[0]}"?' if near else ""
            ctx.fail(f'no such command "{args[0]}"{hint}')
        return super().resolve_command(ctx, args)

    def invoke(self, ctx: click.Context) -> Any:
        """Run the command. On a broken pipe, exit as shells expect before click turns it into status 1."""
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
    help=(
        "Read from a support bundle instead of a cluster. Works with status, check, events, get, graph, gateway "
        "and host."
    ),
)
@click.version_option(__version__, message="ovenbird %(version)s")
@click.pass_context
def cli(
    ctx: click.Context, servers: tuple[str, ...], lab: str | None, context: str | None, bundle: Path | None
) -> None:
    """Run a highly available OVN network on Linux hosts.

    Unless you pass --server, --lab or --context, commands use this host's API (/run/ovenbird/api.sock), or else the
    cluster that you have logged in to, or else the only running lab.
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
            raise click.UsageError(f"--context and --{given[0].removesuffix('s')} are mutually exclusive", ctx)
        servers, lab = (), None  # the command line overrides the environment
    if context and not servers and not lab and ctx.invoked_subcommand in LOCAL_ONLY:
        raise UserError(
            f"`ovenbird {ctx.invoked_subcommand}` acts on the local machine and cannot be used with a context",
            code="of_this_host",
            subject=context,
            hint="run it on the target host, without --context or OVENBIRD_CONTEXT",
        )
    ctx.obj = Servers(given=servers, lab=lab or "", context=context or "")


def _check_bundle(ctx: click.Context) -> None:
    from ovenbird.cli.bundle_reading import COMMANDS

    if ctx.invoked_subcommand not in COMMANDS:
        hint = f"supported commands: {', '.join(sorted(COMMANDS))}"
        raise UserError(
            f"`ovenbird {ctx.invoked_subcommand}` cannot be used with --bundle", code="is_bundle", hint=hint
        )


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


def main() -> Any:
    """Entry point of the console script."""
    sys.exit(run())


if __name__ == "__main__":
    main()
