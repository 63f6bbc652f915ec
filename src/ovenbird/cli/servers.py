"""Which API sockets a command asks, in which order. This module must never open a connection.

The order: `--server`, `--lab`, `--context`, this host's own API, the context that was chosen, the only lab that is up
(said on stderr, so that nobody changes a lab believing it to be something else).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

from ovenbird.cli.output import say
from ovenbird.model.errors import Unavailable, UserError

if TYPE_CHECKING:
    from ovenbird.client.client import Client, Server

LOCAL_SOCKET = Path("/run/ovenbird/api.sock")


@dataclass(frozen=True, slots=True)
class Servers:
    """What the global options said about whom to ask."""

    given: Sequence[str] = ()
    lab: str = ""
    context: str = ""
    bundle: Path | None = None
    """A file to ask instead."""

    def client(self) -> Client:
        """Return a client of the chosen servers; raises UserError or Unavailable when there are none."""
        if self.bundle is not None:
            from ovenbird.cli.bundle_reading import BundleClient

            return BundleClient(self.bundle)
        if context := self._context():
            from ovenbird.cli.contexts import ContextClient

            return ContextClient(context)
        from ovenbird.cli.escaping_client import EscapingClient
        from ovenbird.cli.local_api import LocalClient

        sockets = self.sockets()
        return LocalClient(sockets) if sockets == (LOCAL_SOCKET,) else EscapingClient(sockets)

    def targets(self) -> tuple[Server, ...]:
        """Return whom to ask, most wanted first: central hosts elsewhere, or sockets."""
        return self.client().servers

    def _context(self) -> str:
        """Return the name of the context that counts; "" where a socket does."""
        if self._parts() or self.lab or (not self.context and _has_local_api()):
            return ""
        from ovenbird.cli import contexts

        if self.context or not (chosen := contexts.chosen()):
            return self.context
        from ovenbird_lab.lab import labs_up

        if labs := labs_up():
            raise Unavailable(
                f'you have logged in to a cluster (context "{chosen}"), and a lab is up: which is meant?',
                code="which_cluster",
                evidence=f"labs: {', '.join(labs)}",
                hint=f"--context {chosen} or --lab {labs[0]}; or set OVENBIRD_CONTEXT or OVENBIRD_LAB",
            )
        return chosen

    def sockets(self) -> tuple[Path, ...]:
        """Return the sockets to try, most wanted first."""
        if given := self._parts():
            return tuple(socket_of(part) for part in given)
        if self.lab:
            return lab_sockets(self.lab)
        if _has_local_api():
            return (LOCAL_SOCKET,)
        return only_lab()

    def target_lab(self) -> str:
        """Return the name of the lab whose API is asked; "" when it is another one."""
        if self._parts() or self._context() or (not self.lab and _has_local_api()):
            return ""
        from ovenbird_lab.lab import labs_up

        return self.lab or next(iter(labs_up()), "")

    def _parts(self) -> list[str]:
        return [part for text in self.given for part in text.replace(",", " ").split()]


def _has_local_api() -> bool:
    """Whether this host is to be asked: also while its agent starts, or a command would go to another cluster."""
    from ovenbird.cli.local_api import is_expected

    return LOCAL_SOCKET.exists() or is_expected()


def socket_of(server: str) -> Path:
    """Return the path of `unix:/path` (or of a plain absolute path)."""
    path = server.removeprefix("unix:")
    if not path.startswith("/"):
        raise UserError(
            f'server "{server}" is not of the form unix:/path', hint="e.g. --server unix:/run/ovenbird/api.sock"
        )
    return Path(path)


def lab_sockets(name: str) -> tuple[Path, ...]:
    """Return the API sockets of a lab's central nodes."""
    from ovenbird_lab.lab import central_sockets

    sockets = tuple(central_sockets(name))
    if not sockets:
        raise Unavailable(
            f'no central node of lab "{name}" is on',
            code="no_server",
            hint=f"`ovenbird lab ps --name {name}` shows its nodes",
        )
    return sockets


@cache
def _say_once(text: str) -> None:
    """Say something to a person whose command may ask again and again."""
    say(text)


def only_lab() -> tuple[Path, ...]:
    """Return the sockets of the only lab that is up."""
    from ovenbird.cli.local_api import is_central_host
    from ovenbird_lab.lab import labs_up

    names = labs_up()
    if len(names) == 1:
        _say_once(f'asking lab "{names[0]}" (no API on this host)')
        return lab_sockets(names[0])
    if names:
        raise Unavailable(
            f"{len(names)} labs are up and none was chosen",
            code="which_lab",
            evidence=", ".join(names),
            hint="choose one with --lab NAME or OVENBIRD_LAB",
        )
    if is_central_host():
        raise Unavailable(
            "no server to ask: the agent of this central host does not run",
            code="no_server",
            evidence=f"{LOCAL_SOCKET} does not exist",
            hint="`systemctl status ovenbird` says why; any other central host answers meanwhile",
        )
    raise Unavailable(
        f"no server to ask: {LOCAL_SOCKET} does not exist and no lab is up",
        code="no_server",
        hint=no_server_hint(),
    )


def no_server_hint(root: Path = Path("/")) -> str:
    """Return what to do on a machine that has no API, by whether it is a host of a cluster."""
    from ovenbird.agent.cluster_config import read_cluster_config
    from ovenbird.model.layout import Layout

    layout, login = Layout(root), "log in to a cluster with `ovenbird login`"
    try:
        if not (layout.cluster_file.exists() or layout.cached_cluster_file.exists()):
            return (
                "this host is in no cluster: create one with `ovenbird init`, or join one with `ovenbird join TOKEN`; "
                f"you can also {login}, or start a lab with `ovenbird lab up`"
            )
        centrals = ", ".join(f"{host.name} ({host.address})" for host in read_cluster_config(layout).cluster.centrals)
    except (UserError, OSError):
        return f"run this as root on a central host, or {login}"
    return f"run this as root on a central host: {centrals}; or {login}"
