"""A small API client that uses only the standard library, over Unix sockets or TLS.

Servers are tried in order. The client moves on if the connection fails, if the server cannot reach the databases, or,
for reads, if the server does not respond in time. A change that was sent but got no response is never resent; the
caller gets an error saying that the outcome is unknown. This module must never print.
"""

import errno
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
from ovenbird.model.limits import MAX_REQUEST_BYTES, MAX_RESTORE_BYTES, MIB

CONNECT_TIMEOUT_S = 2.0
_REMOTE_UNREACHABLE_HINT = (
    "check that this machine can reach TCP port 6660 on the central hosts; if their addresses have changed, run "
    "`ovenbird access add` on one of them and log in with the new token"
)
_STARTING_CODES = frozenset({"unavailable", "store_unavailable"})
"""The errors of an agent that is starting or stopping."""
SUN_PATH_MAX = 107
"""Longest path that fits in sockaddr_un (108 bytes including the terminating zero; see unix(7))."""


def path_to(*parts: str) -> str:
    """Return the path of an endpoint. Each part is percent-encoded, so a name is never read as a query."""
    return "/".join(("/v1", *(quote(part, safe="") for part in parts)))


class _NotSentError(Exception):
    """The request was not sent, so it is safe to try another server."""


class _DeniedError(_NotSentError):
    """The user may not connect to a local socket."""


class _RefusedError(_NotSentError):
    """Nothing listens at the server's address."""


class _NoResponseError(Exception):
    """The request was sent, but no response arrived."""


class _LateError(_NoResponseError):
    """The server has not responded in time."""


class Denied(Unavailable):
    """The user may not use the API, so trying again is useless."""


class Slow(Unavailable):
    """A server is there, but needs more time."""


class NotListening(Unavailable):
    """A host is running, but its agent is not."""


class _UnixConnection(http.client.HTTPConnection):
    """HTTP over a Unix socket."""

    def __init__(self, path: Path, timeout_s: float) -> None:
        super().__init__("localhost", timeout=timeout_s)
        self.path = path
        self.response_timeout_s = timeout_s

    def connect(self) -> None:
        """Connect; through the directory's file descriptor if the path is too long for the kernel."""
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
"""A local Unix socket or a remote central host."""


class Client:
    """Sends each request to the first server that can serve it."""

    def __init__(self, servers: Sequence[Server]) -> None:
        self.servers = tuple(servers)

    def get(self, path: str, *, query: Mapping[str, str] | None = None, timeout_s: float = 15.0) -> dict[str, Any]:
        """Send a GET request. Empty `query` values are omitted."""
        wanted = urlencode({key: value for key, value in (query or {}).items() if value})
        return self.request("GET", f"{path}?{wanted}" if wanted else path, None, timeout_s=timeout_s)

    def post(self, path: str, body: Any, *, timeout_s: float = 60.0) -> dict[str, Any]:
        """Send a POST request."""
        return self.request("POST", path, body, timeout_s=timeout_s)

    def delete(self, path: str, *, timeout_s: float = 60.0) -> dict[str, Any]:
        """Send a DELETE request."""
        return self.request("DELETE", path, None, timeout_s=timeout_s)

    def request(self, method: str, path: str, body: Any, *, timeout_s: float) -> dict[str, Any]:
        """Return the response of the first server that gives one.

        Raises the server's own error (see `ovenbird.model.errors`), Unavailable if no server could be reached, or
        Timeout if a change was sent but got no response within `timeout_s`.
        """
        return next(self.responses(method, path, body, timeout_s=timeout_s))

    def get_each(self, path: str, *, timeout_s: float) -> Iterator[dict[str, Any]]:
        """Yield each server's response to the same GET request. Raises Unavailable if none could be reached."""
        return self.responses("GET", path, None, timeout_s=timeout_s)

    def responses(self, method: str, path: str, body: Any, *, timeout_s: float) -> Iterator[dict[str, Any]]:
        """Yield the servers' responses, contacting each server only when needed. Raises the errors of `request`."""
        failures: list[str] = []
        last: Unavailable | None = None
        is_denied = is_slow = is_refused = False
        for server in tuple(self.servers):
            try:
                answer = self.request_one(server, method, path, body, timeout_s=timeout_s)
            except _NotSentError as error:
                failures.append(f"{server}: {error}")
                is_denied |= isinstance(error, _DeniedError)
                is_refused |= isinstance(error, _RefusedError)
            except _NoResponseError as error:
                if method != "GET":
                    raise _unknown_outcome(server, error) from None
                failures.append(f"{server}: {error}")
                is_slow |= isinstance(error, _LateError)
            except Unavailable as error:
                failures.append(f"{server}: {error.message}")
                last = error
            else:
                # Try this server first from now on: the others may be slow to fail.
                if server != self.servers[0]:
                    self.servers = (server, *(other for other in self.servers if other != server))
                    self.on_server_changed()
                yield answer
        if len(failures) == len(self.servers):
            if is_denied and last is None:
                message, hint = "you do not have permission to use the API", "run the command with sudo"
                raise Denied(message, code="no_server", evidence="; ".join(failures), hint=hint)
            is_restarting = is_refused and (last is None or last.code in _STARTING_CODES)
            error_class = Slow if is_slow else NotListening if is_restarting else Unavailable
            raise _unavailable(error_class, failures, last, self.servers)

    def on_response(
        self, server: Server, connection: http.client.HTTPConnection, answer: http.client.HTTPResponse
    ) -> None:
        """Handle a response while its connection is still open. A hook for subclasses."""

    def on_server_changed(self) -> None:
        """Handle a change of the server that is tried first. A hook for subclasses."""

    def request_one(self, server: Server, method: str, path: str, body: Any, *, timeout_s: float) -> dict[str, Any]:
        """Send a request to one server. A plain-text response is returned as `{"text": ...}`."""
        text = None if body is None else json.dumps(body, ensure_ascii=False).encode(errors="backslashreplace")
        max_bytes = MAX_RESTORE_BYTES if path.startswith("/v1/restore") else MAX_REQUEST_BYTES
        if text is not None and len(text) > max_bytes:
            limit = f"{max_bytes // MIB} MiB"
            raise UserError(f"the request is larger than {limit}", hint="nothing was sent; apply it in smaller parts")
        headers = {"Content-Type": "application/json"} if text is not None else {}
        connection, own = connection_to(server, timeout_s)
        headers |= own
        try:
            try:
                connection.connect()
            except ConnectionRefusedError as error:
                raise _RefusedError(error.strerror) from None
            except OSError as error:
                is_denied = isinstance(error, PermissionError) and not isinstance(server, RemoteServer)
                raise (_DeniedError if is_denied else _NotSentError)(error.strerror or str(error)) from None
            try:
                connection.request(method, path, body=text, headers=headers)
                response = connection.getresponse()
                payload = response.read()
                self.on_response(server, connection, response)
            except TimeoutError:
                raise _LateError(f"no response within {timeout_s:g} s") from None
            except (OSError, http.client.HTTPException) as error:
                failure = _NotSentError if _was_not_read(server, error) else _NoResponseError
                raise failure(f"connection lost ({type(error).__name__}: {error})") from None
        finally:
            connection.close()
        if response.getheader("Content-Type", "").startswith("text/plain") and response.status < 400:
            return {"text": payload.decode(errors="replace")}
        return decode_response(server, response.status, payload)


def connection_to(server: Server, timeout_s: float) -> tuple[http.client.HTTPConnection, dict[str, str]]:
    """Return an unopened connection, and the headers to send with each request."""
    if isinstance(server, RemoteServer):
        return server.connection(timeout_s), server.headers
    return _UnixConnection(server, timeout_s), {}


def _was_not_read(server: Server, error: Exception) -> bool:
    """Whether the server has closed the connection before it read the whole request, so that it changed nothing.

    Linux resets a Unix socket only if data was left unread. Over TCP, a reset proves nothing.
    """
    return not isinstance(server, RemoteServer) and getattr(error, "errno", None) in (errno.ECONNRESET, errno.EPIPE)


def _unknown_outcome(server: Server, error: Exception) -> Timeout:
    return Timeout(
        f"{server} received the request but did not respond: {error}",
        code="no_answer",
        hint="the change may or may not have been applied; check with `ovenbird plan`, then try again",
    )


def _unavailable(
    error_class: type[Unavailable], failures: Sequence[str], last: Unavailable | None, servers: Sequence[Server]
) -> Unavailable:
    if last and len(failures) == 1:
        return last
    if last:
        hint = last.hint
    elif any(isinstance(server, RemoteServer) for server in servers):
        hint = _REMOTE_UNREACHABLE_HINT
    else:
        hint = "check that the agent is running on a central host"
    code = last.code if last else "no_server"
    return error_class("no API server is available", code=code, evidence="; ".join(failures), hint=hint)


def decode_response(server: Server, status: int, payload: bytes) -> dict[str, Any]:
    """Return a decoded JSON response, or raise the error that it contains."""
    try:
        data = json.loads(payload)
    except ValueError, RecursionError:
        raise Bug(
            f"{server} returned HTTP {status} with a body that is not JSON", evidence=repr(payload[:200])
        ) from None
    if isinstance(data, dict) and isinstance(data.get("error"), dict):
        raise from_json(data["error"])
    if status >= 400 or not isinstance(data, dict):
        raise OvenbirdError(f"{server} returned HTTP {status}", evidence=repr(payload[:200]))
    return data
