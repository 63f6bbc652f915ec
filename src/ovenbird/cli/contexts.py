"""Clusters that this user has logged in to: a file for each, which nobody else may read, and the chosen one's name.

A context follows its cluster: each answer says whether central hosts or the authority are others than before.
"""

from __future__ import annotations

import json
import os
import tempfile
import time
from contextlib import suppress
from dataclasses import asdict, dataclass, field, replace
from http.client import HTTPConnection, HTTPException, HTTPResponse
from pathlib import Path
from typing import Any

from ovenbird.cli.escaping_client import EscapingClient
from ovenbird.cli.output import say
from ovenbird.client.client import Server
from ovenbird.client.remote import CONTEXT_HEADER, RemoteServer
from ovenbird.model.errors import OvenbirdError, UserError

EXPIRY_WARNING_S = 7 * 24 * 3600


@dataclass(frozen=True, slots=True, kw_only=True)
class Context:
    """One person's access to one cluster."""

    cluster: str
    name: str
    """The person's."""
    role: str
    expires_s: int
    doors: tuple[str, ...]
    """Addresses of the central hosts, first the one that answered last time."""
    trusted: str = field(repr=False)
    secret: str = field(repr=False)
    mark: str = ""
    """Of this state of the cluster; see `client.remote.MARK`."""

    def servers(self) -> tuple[RemoteServer, ...]:
        """Return whom to ask."""
        again = (
            f"`ovenbird access add {self.name} --role {self.role}` on a central host prints a new token for "
            "`ovenbird login`"
        )
        token = f"{self.name}:{self.secret}"
        return tuple(RemoteServer(address, self.trusted, token, again) for address in self.doors)

    def updated(self, told: dict[str, Any], answered: str) -> Context:
        """Return the context as the cluster tells it now."""
        doors = tuple(sorted(map(str, told["doors"]), key=lambda address: address != answered))
        trusted, mark = str(told["trusted"]), str(told["mark"])
        role, expires_s = str(told["role"]), int(told["expires_s"])
        return replace(self, role=role, expires_s=expires_s, doors=doors, trusted=trusted, mark=mark)


def names() -> list[str]:
    """Return the names of all contexts."""
    return sorted(path.stem for path in _directory().glob("*.json"))


def read(name: str) -> Context:
    """Return a context. Raises UserError when there is none of that name."""
    try:
        found = json.loads(_file(name).read_text("utf-8"))
        return Context(**{**found, "doors": tuple(found["doors"])})
    except FileNotFoundError:
        there = ", ".join(names())
        hint = f"there are: {there}" if there else "`ovenbird login` makes one, with a token from a central host"
        raise UserError(f'there is no context "{name}"', code="not_found", subject=name, hint=hint) from None
    except (ValueError, KeyError, TypeError) as error:
        hint = f"`ovenbird context remove {name}`, then log in again"
        raise UserError(f"{_file(name)} cannot be read: {error}", subject=name, hint=hint) from None


def store(name: str, context: Context) -> None:
    """Keep a context under a name."""
    _write(_file(name), json.dumps(asdict(context), indent=2))


def remove(name: str) -> None:
    """Forget a context. Raises UserError when there is none of that name."""
    if name not in names():
        read(name)
    _file(name).unlink()
    if chosen() == name:
        _chosen_file().unlink()


def choose(name: str) -> None:
    """Have commands ask this cluster where nothing else is said."""
    read(name)
    _write(_chosen_file(), name)


def chosen() -> str:
    """Return the name of the context that was chosen, or ""."""
    with suppress(OSError):
        return _chosen_file().read_text("utf-8").strip()
    return ""


class ContextClient(EscapingClient):
    """A client of a context's cluster. It remembers who answered, so that a host that is off is waited for once."""

    def __init__(self, name: str) -> None:
        context = read(name)
        super().__init__(context.servers())
        self._name = name
        if 0 < context.expires_s - time.time() < EXPIRY_WARNING_S:
            when = time.strftime("%Y-%m-%d %H:%M", time.localtime(context.expires_s))
            say(f"your access to cluster {context.cluster} ends at {when}: ask for a new token")

    def on_response(self, server: Server, connection: HTTPConnection, answer: HTTPResponse) -> None:
        """Follow when central hosts or the authority change: a host that is believed already tells of them."""
        with suppress(OvenbirdError, OSError, HTTPException, ValueError, KeyError):  # there will be other answers
            context = read(self._name)
            if not isinstance(server, RemoteServer) or answer.getheader(CONTEXT_HEADER, context.mark) == context.mark:
                return
            connection.request("GET", "/v1/context", headers=server.headers)
            context = context.updated(json.loads(connection.getresponse().read()), str(server))
            store(self._name, context)
            self.servers = context.servers()

    def on_server_changed(self) -> None:
        """Keep the order."""
        store(self._name, replace(read(self._name), doors=tuple(map(str, self.servers))))


def _directory() -> Path:
    return Path(os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config") / "ovenbird/contexts"


def _file(name: str) -> Path:
    return _directory() / f"{name}.json"


def _chosen_file() -> Path:
    return _directory() / "chosen"


def _write(path: Path, text: str) -> None:
    """Store what only this user may read, whole or not at all."""
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    descriptor, half = tempfile.mkstemp(dir=path.parent)  # with mode 0600
    with os.fdopen(descriptor, "w", encoding="utf-8") as file:
        file.write(text)
    Path(half).replace(path)
