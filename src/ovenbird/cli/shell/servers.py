"""Selects the API servers that a command uses. It sends no command itself.

The order is `--server`, `--lab`, `--context`, OVENBIRD_TOKEN, this host's API, the current context, and the only
running lab. The last case is announced on stderr, so that nobody mistakes a lab for another cluster.
"""

import os
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from ovenbird.cli.shell import labs
from ovenbird.cli.shell.output import say
from ovenbird.model.errors import Unavailable, UserError
lazy from ovenbird.agent.cluster_config import read_cluster_config
lazy from ovenbird.agent.identity import has_address, node_name
lazy from ovenbird.cli.shell import contexts
lazy from ovenbird.cli.shell.api_client import EscapingClient, LocalClient, is_central_host, is_expected
lazy from ovenbird.cli.shell.bundle_replay import BundleClient
lazy from ovenbird.cli.shell.contexts import ContextClient, TokenClient
lazy from ovenbird.client.client import Client, Server
lazy from ovenbird.model.layout import Layout
lazy from ovenbird.model.manifests.cluster_file import parse_cluster

LOCAL_SOCKET = Path("/run/ovenbird/api.sock")
TOKEN_VARIABLE = "OVENBIRD_TOKEN"


@dataclass(frozen=True, slots=True)
class Servers:
    """The global options that select a server."""

    given: Sequence[str] = ()
    lab: str = ""
    context: str = ""
    bundle: Path | None = None
    """A support bundle to read instead."""

    def client(self) -> Client:
        """Return a client for the selected servers. Raises UserError or Unavailable if there are none."""
        if self.bundle is not None:
            return BundleClient(self.bundle)
        if (token := self._token()) is not None:
            return TokenClient(token)
        if context := self._context():
            return ContextClient(context)

        sockets = self.sockets()
        return LocalClient(sockets) if sockets == (LOCAL_SOCKET,) else EscapingClient(sockets)

    def targets(self) -> tuple[Server, ...]:
        """Return the remote central hosts or local sockets to try, in order."""
        return self.client().servers

    def _token(self) -> str | None:
        """Return the login token from the environment, unless an option selects the servers."""
        token = None if self._parts() or self.lab or self.context else os.environ.get(TOKEN_VARIABLE)
        if token is not None and not token.strip():  # a job without its secret must not use another cluster
            raise UserError(f"{TOKEN_VARIABLE} is empty", hint="set it to a login token, or unset it")
        return token

    def _context(self) -> str:
        """Return the name of the context to use; "" if a socket is used."""
        if self._parts() or self.lab or (not self.context and _has_local_api()):
            return ""

        if self.context or not (chosen := contexts.chosen()):
            return self.context

        if running := labs.running():
            raise Unavailable(
                f'ambiguous target: you are logged in to a cluster (context "{chosen}") and a lab is running',
                code="which_cluster",
                evidence=f"labs: {', '.join(running)}",
                hint=f"pass --context {chosen} or --lab {running[0]}, or set OVENBIRD_CONTEXT or OVENBIRD_LAB",
            )
        return chosen

    def sockets(self) -> tuple[Path, ...]:
        """Return the sockets to try, in order."""
        if given := self._parts():
            return tuple(socket_of(part) for part in given)
        if self.lab:
            return labs.sockets(self.lab)
        if _has_local_api():
            return (LOCAL_SOCKET,)
        return only_lab()

    def target_lab(self) -> str:
        """Return the name of the selected lab; "" if the target is not a lab."""
        if self._parts() or self._token() or self._context() or (not self.lab and _has_local_api()):
            return ""

        return self.lab or next(iter(labs.running()), "")

    def _parts(self) -> list[str]:
        return [part for text in self.given for part in text.replace(",", " ").split()]


def _has_local_api() -> bool:
    """Whether to use this host's API. True while its agent starts too, or a command could go to another cluster."""
    return LOCAL_SOCKET.exists() or (is_expected() and not stray_hint())


def socket_of(server: str) -> Path:
    """Return the path of `unix:/path` (or of a plain absolute path)."""
    path = server.removeprefix("unix:")
    if not path.startswith("/"):
        raise UserError(
            f'server "{server}" is not of the form unix:/path', hint="example: --server unix:/run/ovenbird/api.sock"
        )
    return Path(path)


@cache
def _say_once(text: str) -> None:
    """Print a message only once, even if the command polls."""
    say(text)


def only_lab() -> tuple[Path, ...]:
    """Return the sockets of the only running lab."""
    names = labs.running()
    if len(names) == 1:
        _say_once(f'using lab "{names[0]}" (no API on this host)')
        return labs.sockets(names[0])
    if names:
        raise Unavailable(
            f"{len(names)} labs are running and none is selected",
            code="which_lab",
            evidence=", ".join(names),
            hint="select one with --lab NAME or OVENBIRD_LAB",
        )
    if stray := stray_hint():
        raise Unavailable("no API server: this machine is not working as a host", code="no_server", hint=stray)
    if is_central_host():
        raise Unavailable(
            "no API server: the agent on this central host is not running",
            code="no_server",
            evidence=f"{LOCAL_SOCKET} does not exist",
            hint="check `systemctl status ovenbird`; meanwhile, use any other central host",
        )
    raise Unavailable(
        f"no API server: {LOCAL_SOCKET} does not exist and no lab is running",
        code="no_server",
        hint=no_server_hint(),
    )


def stray_hint(root: Path = Path("/")) -> str:
    """Return what to do on a removed host or on a copy of a host; "" on any other machine."""
    layout = Layout(root)
    try:
        if not layout.cached_cluster_file.exists():
            has_left = layout.left_cluster_file.exists() and not layout.cluster_file.exists()
            return "it was removed; add it again with `ovenbird host add` and `ovenbird join`" if has_left else ""
        host = parse_cluster(layout.cached_cluster_file.read_text()).cluster.host(node_name(layout))
        if host is None or has_address(host, layout):
            return ""
    except UserError, OSError:
        return ""
    return (
        f"it has the keys of {host.name} but not its address {host.address}; restore that address or, if this machine "
        "is a copy, run `ovenbird host reset`"
    )


def no_server_hint(root: Path = Path("/")) -> str:
    """Return the hint for a machine without an API, depending on whether it is part of a cluster."""
    layout, login = Layout(root), "log in to a cluster with `ovenbird login`"
    try:
        if not (layout.cluster_file.exists() or layout.cached_cluster_file.exists()):
            return (
                "this host is not in a cluster: create one with `ovenbird init`, or join one with `ovenbird join "
                f"TOKEN`; you can also {login}, or start a lab with `ovenbird lab up`"
            )
        centrals = ", ".join(f"{host.name} ({host.address})" for host in read_cluster_config(layout).cluster.centrals)
    except UserError, OSError:
        return f"run this as root on a central host, or {login}"
    return f"run this as root on a central host: {centrals}; or {login}"
