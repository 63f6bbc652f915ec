"""Stores the clusters that this user has logged in to: one private file per context, and the current context's name.

A context updates itself: every response shows whether the central hosts or the CA have changed.
"""

import json
import os
import time
from contextlib import suppress
from dataclasses import asdict, dataclass, field, replace
from http.client import HTTPConnection, HTTPException, HTTPResponse
from pathlib import Path
from typing import Any

from ovenbird.cli.shell.api_client import EscapingClient, RemoteClient
from ovenbird.cli.shell.output import say
from ovenbird.client.client import Server
from ovenbird.client.remote import CONTEXT_HEADER, RemoteServer
from ovenbird.model.errors import OvenbirdError, UserError
from ovenbird.process.atomic_file import PRIVATE, write_atomically
lazy from ovenbird.pki.tokens import LoginToken, pinned_certificates, read_login

REQUEST_TIMEOUT_S = 10.0
EXPIRY_WARNING_S = 7 * 24 * 3600


@dataclass(frozen=True, slots=True, kw_only=True)
class Context:
    """One user's access to one cluster."""

    cluster: str
    name: str
    """The user's name."""
    role: str
    expires_s: int
    doors: tuple[str, ...]
    """Addresses of the central hosts, starting with the one that responded last."""
    trusted: str = field(repr=False)
    secret: str = field(repr=False)
    mark: str = ""
    """Digest of the central hosts and the CA; see `remote.CONTEXT_HEADER`."""

    def servers(self) -> tuple[RemoteServer, ...]:
        """Return the servers to try, in order."""
        hint = (
            f"run `ovenbird access add {self.name} --role {self.role}` on a central host to get a new token for "
            "`ovenbird login`"
        )
        token = f"{self.name}:{self.secret}"
        return tuple(RemoteServer(address, self.trusted, token, hint) for address in self.doors)

    def updated(self, response: dict[str, Any], answered: str) -> Context:
        """Return the context updated from a `GET /v1/context` response."""
        doors = tuple(sorted(map(str, response["doors"]), key=lambda address: address != answered))
        trusted, mark = str(response["trusted"]), str(response["mark"])
        role, expires_s = str(response["role"]), int(response["expires_s"])
        return replace(self, role=role, expires_s=expires_s, doors=doors, trusted=trusted, mark=mark)


def names() -> list[str]:
    """Return the names of all contexts."""
    return sorted(path.stem for path in _directory().glob("*.json"))


def read(name: str) -> Context:
    """Return a context. Raises UserError if it does not exist."""
    try:
        found = json.loads(_file(name).read_text())
        return Context(**{**found, "doors": tuple(found["doors"])})
    except FileNotFoundError:
        available = ", ".join(names())
        hint = (
            f"available contexts: {available}"
            if available
            else "create one with `ovenbird login` and a token from a central host"
        )
        raise UserError(f'context "{name}" does not exist', code="not_found", subject=name, hint=hint) from None
    except (ValueError, KeyError, TypeError) as error:
        hint = f"run `ovenbird context remove {name}`, then log in again"
        raise UserError(f"{_file(name)} cannot be read: {error}", subject=name, hint=hint) from None


def store(name: str, context: Context) -> None:
    """Save a context under a name."""
    _write(_file(name), json.dumps(asdict(context), indent=2))


def remove(name: str) -> None:
    """Delete a context. Raises UserError if it does not exist."""
    if name not in names():
        read(name)
    _file(name).unlink()
    if chosen() == name:
        _chosen_file().unlink()


def choose(name: str) -> None:
    """Make this the current context, which commands use by default."""
    read(name)
    _write(_chosen_file(), name)


def chosen() -> str:
    """Return the name of the current context, or ""."""
    with suppress(OSError):
        return _chosen_file().read_text().strip()
    return ""


def fetch(login_token: LoginToken) -> Context:
    """Verify the cluster's CA against the token, then fetch the context from the cluster."""
    unverified = RemoteClient([RemoteServer(address) for address in login_token.doors])
    answers = (str(one.get("trusted", "")) for one in unverified.get_each("/v1/trusted", timeout_s=REQUEST_TIMEOUT_S))
    trusted = next(filter(None, (pinned_certificates(each, login_token.authorities) for each in answers)), "")
    if not trusted:
        raise UserError(
            f"the hosts at {', '.join(login_token.doors)} belong to another cluster, or their CA has changed "
            "since this token was issued",
            code="another_cluster",
            subject=login_token.cluster,
            hint=f"run `ovenbird access add {login_token.name}` on a central host to get a new token",
        )
    first = Context(
        cluster=login_token.cluster,
        name=login_token.name,
        role="",
        expires_s=0,
        doors=login_token.doors,
        trusted=trusted,
        secret=login_token.secret,
    )
    client = RemoteClient(first.servers())
    answer = client.get("/v1/context", timeout_s=REQUEST_TIMEOUT_S)
    return first.updated(answer, str(client.servers[0]))


class TokenClient(RemoteClient, EscapingClient):
    """A client for a login token. It stores nothing."""

    def __init__(self, token: str) -> None:
        super().__init__(fetch(read_login(token)).servers())


class ContextClient(RemoteClient, EscapingClient):
    """A client for a context. It saves which host responded, so an offline host delays only one command."""

    def __init__(self, name: str) -> None:
        context = read(name)
        super().__init__(context.servers())
        self._name = name
        if 0 < context.expires_s - time.time() < EXPIRY_WARNING_S:
            when = time.strftime("%Y-%m-%d %H:%M", time.localtime(context.expires_s))
            say(f"your access to cluster {context.cluster} expires at {when}; ask for a new login token")

    def on_response(self, server: Server, connection: HTTPConnection, answer: HTTPResponse) -> None:
        """Update the context from this already verified host if the central hosts or the CA have changed."""
        with suppress(
            OvenbirdError, OSError, HTTPException, ValueError, KeyError
        ):  # a later response will trigger another attempt
            context = read(self._name)
            if not isinstance(server, RemoteServer) or answer.getheader(CONTEXT_HEADER, context.mark) == context.mark:
                return
            connection.request("GET", "/v1/context", headers=server.headers)
            context = context.updated(json.loads(connection.getresponse().read()), str(server))
            store(self._name, context)
            self.servers = context.servers()

    def on_server_changed(self) -> None:
        """Save the new order of the servers."""
        store(self._name, replace(read(self._name), doors=tuple(map(str, self.servers))))


def _directory() -> Path:
    return Path(os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config") / "ovenbird/contexts"


def _file(name: str) -> Path:
    return _directory() / f"{name}.json"


def _chosen_file() -> Path:
    return _directory() / "chosen"


def _write(path: Path, text: str) -> None:
    """Write a file atomically, readable only by this user."""
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    write_atomically(path, text, mode=PRIVATE)
