"""A small HTTP client for the API, from the standard library alone: over unix sockets, or TLS from elsewhere.

Servers are tried in turn: the next one when nobody listens, when a server says that it cannot reach the databases, and
for reading also when it does not answer in time. A change that was sent and not answered is never sent again: whether
it happened is not known, and the caller is told so. This module must never print.
"""

from __future__ import annotations

import http.client
import json
import os
import socket
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode

from ovenbird.client.remote import RemoteServer
from ovenbird.model.errors import Bug, OvenbirdError, Timeout, Unavailable, UserError, from_json

CONNECT_TIMEOUT_S = 2.0
MAX_REQUEST_BYTES = 32 * 1024 * 1024
"""Of a request; servers refuse greater ones. Tests hold it equal to theirs."""
_REMOTE_UNREACHABLE_HINT = (
    "can this machine reach TCP port 6660 of the central hosts? If they have other addresses now, log in again with a "
    "new token: `ovenbird access add` on one of them"
)
SUN_PATH_MAX = 107
"""Longest path that fits into sockaddr_un (108 bytes with the final zero; unix(7))."""


def path_to(*parts: str) -> str:
    """Return the path of a call. Each part stays one part, whatever is in it: a name is never read as a query."""
    return "/".join(("/v1", *(quote(part, safe="") for part in parts)))


class _NotSentError(Exception):
    """Nobody took the request: another server may be asked."""


class _NoResponseError(Exception):
    """The request was taken, the answer never came."""


class _UnixConnection(http.client.HTTPConnection):
    """HTTP over a unix socket."""

    def __init__(self, path: Path, timeout_s: float) -> None:
        super().__init__("localhost", timeout=timeout_s)
        self.path = path
        self.response_timeout_s = timeout_s

    def connect(self) -> None:
        """Connect, by way of the directory's descriptor when the path is too long for the kernel."""
        self.sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self.sock.settimeout(min(CONNECT_TIMEOUT_S, self.response_timeout_s))
        if len(os.fsencode(self.path)) <= SUN_PATH_MAX:
            self.sock.connect(str(self.path))
        else:
            directory = os.open(self.path.parent, os.O_PATH | os.O_DIRECTORY)
            try:
                self.sock.connect(f"/proc/self/fd/{directory}/{self.path.name}")
            finally:
                os.close(directory)
        self.sock.settimeout(self.response_timeout_s)


Server = Path | RemoteServer
"""A socket of this machine, or a central host elsewhere."""


class Client:
    """Asks the first server that can answer."""

    def __init__(self, servers: Sequence[Server]) -> None:
        self.servers = tuple(servers)

    def get(self, path: str, *, query: Mapping[str, str] | None = None, timeout_s: float = 15.0) -> dict[str, Any]:
        """Read something; `query` values that are empty are left out."""
        wanted = urlencode({key: value for key, value in (query or {}).items() if value})
        return self.request("GET", f"{path}?{wanted}" if wanted else path, None, timeout_s=timeout_s)

    def post(self, path: str, body: Any, *, timeout_s: float = 60.0) -> dict[str, Any]:
        """Change something, or wait for something."""
        return self.request("POST", path, body, timeout_s=timeout_s)

    def delete(self, path: str, *, timeout_s: float = 60.0) -> dict[str, Any]:
        """Remove something."""
        return self.request("DELETE", path, None, timeout_s=timeout_s)

    def request(self, method: str, path: str, body: Any, *, timeout_s: float) -> dict[str, Any]:
        """Return the answer of the first server that gives one.

        Raises the server's own error (see `ovenbird.model.errors`); Unavailable when no server could be asked;
        Timeout when a change was sent and not answered within `timeout_s`.
        """
        return next(self.responses(method, path, body, timeout_s=timeout_s))

    def get_each(self, path: str, *, timeout_s: float) -> Iterator[dict[str, Any]]:
        """Read the same thing from one server after the other; raises Unavailable when none could be asked."""
        return self.responses("GET", path, None, timeout_s=timeout_s)

    def responses(self, method: str, path: str, body: Any, *, timeout_s: float) -> Iterator[dict[str, Any]]:
        """Yield the answers of the servers, each asked when its answer is wanted; errors as of `ask`."""
        failures: list[str] = []
        last: Unavailable | None = None
        for server in tuple(self.servers):
            try:
                answer = self.request_one(server, method, path, body, timeout_s=timeout_s)
            except _NotSentError as error:
                failures.append(f"{server}: {error}")
            except _NoResponseError as error:
                if method != "GET":
                    raise _unknown_outcome(server, error) from None
                failures.append(f"{server}: {error}")
            except Unavailable as error:
                failures.append(f"{server}: {error.message}")
                last = error
            else:
                # Who answered is asked first from now on: the others may be slow to say that they cannot.
                if server != self.servers[0]:
                    self.servers = (server, *(other for other in self.servers if other != server))
                    self.on_server_changed()
                yield answer
        if len(failures) == len(self.servers):
            raise _unavailable(failures, last, is_far=any(isinstance(each, RemoteServer) for each in self.servers))

    def on_response(
        self, server: Server, connection: http.client.HTTPConnection, answer: http.client.HTTPResponse
    ) -> None:
        """Take note of an answer while the connection is open."""

    def on_server_changed(self) -> None:
        """Take note that another server is asked first from now on."""

    def request_one(self, server: Server, method: str, path: str, body: Any, *, timeout_s: float) -> dict[str, Any]:
        """Ask one server. An answer that is no JSON but text comes as `{"text": ...}`."""
        text = None if body is None else json.dumps(body).encode()
        if text is not None and len(text) > MAX_REQUEST_BYTES:
            limit = f"{MAX_REQUEST_BYTES // 1024 // 1024} MiB"
            raise UserError(f"the request is larger than {limit}", hint="nothing was sent; apply it in parts")
        headers = {"Content-Type": "application/json"} if text is not None else {}
        connection, own = connection_to(server, timeout_s)
        headers |= own
        try:
            try:
                connection.connect()
            except OSError as error:
                raise _NotSentError(error.strerror or str(error)) from None
            try:
                connection.request(method, path, body=text, headers=headers)
                response = connection.getresponse()
                payload = response.read()
                self.on_response(server, connection, response)
            except TimeoutError:
                raise _NoResponseError(f"no answer within {timeout_s:g} s") from None
            except (OSError, http.client.HTTPException) as error:
                raise _NoResponseError(f"connection lost ({type(error).__name__}: {error})") from None
        finally:
            connection.close()
        if response.getheader("Content-Type", "").startswith("text/plain") and response.status < 400:
            return {"text": payload.decode()}
        return decode_response(server, response.status, payload)


def connection_to(server: Server, timeout_s: float) -> tuple[http.client.HTTPConnection, dict[str, str]]:
    """Return a connection that is not open yet, and what each request says over it."""
    if isinstance(server, RemoteServer):
        return server.connection(timeout_s), server.headers
    return _UnixConnection(server, timeout_s), {}


def _unknown_outcome(server: Server, error: Exception) -> Timeout:
    return Timeout(
        f"{server} took the request and did not answer: {error}",
        code="no_answer",
        hint="whether it was done is not known: look with `ovenbird plan`, then try again",
    )


def _unavailable(failures: Sequence[str], last: Unavailable | None, *, is_far: bool) -> Unavailable:
    if last and len(failures) == 1:
        return last
    return Unavailable(
        "no server could answer",
        code=last.code if last else "no_server",
        evidence="; ".join(failures),
        hint=last.hint if last else _REMOTE_UNREACHABLE_HINT if is_far else "is the agent of a central host running?",
    )


def decode_response(server: Server, status: int, payload: bytes) -> dict[str, Any]:
    """Return a JSON answer, or raise the error that it describes."""
    try:
        data = json.loads(payload)
    except ValueError:
        raise Bug(
            f"{server} answered HTTP {status} with something that is not JSON", evidence=repr(payload[:200])
        ) from None
    if isinstance(data, dict) and isinstance(data.get("error"), dict):
        raise from_json(data["error"])
    if status >= 400 or not isinstance(data, dict):
        raise OvenbirdError(f"{server} answered HTTP {status}", evidence=repr(payload[:200]))
    return data
