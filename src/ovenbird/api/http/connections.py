"""API connections: who the local peer is, and limits on how many of the agent's file descriptors they use.

A client that connects while the API is full gets an error, and so tries another central host. This module takes 0.3 s
to import: load it in a thread.
"""

import asyncio
import pwd
import socket
import ssl
import struct
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from starlette.requests import Request
from starlette.types import Receive, Scope, Send
from uvicorn.protocols.http.h11_impl import H11Protocol

from ovenbird.api.http.boundary import drain_body, error_response
from ovenbird.client.event_stream import PATH as STREAM
from ovenbird.model.errors import Unavailable
from ovenbird.pki.ca import DATABASE_CLIENT_UNIT

_CREDENTIALS = struct.Struct("3i")
"""struct ucred: pid, uid and gid (see unix(7))."""
_UNSET_LOGINUID = 2**32 - 1
"""The value of /proc/PID/loginuid for a process that was not started from a login (see proc(5))."""


@dataclass(frozen=True, slots=True)
class User:
    """The peer of a Unix socket."""

    process: int
    number: int

    def name(self, proc: Path = Path("/proc")) -> str:
        """Return the user's name, with the login user if sudo(8) was used. NSS may block: call this in a thread."""
        own = _user_name(self.number)
        try:
            login = int((proc / str(self.process) / "loginuid").read_text("ascii"))
        except OSError, ValueError:  # the process has exited, or the kernel does not record logins
            login = _UNSET_LOGINUID
        return own if login in (_UNSET_LOGINUID, self.number) else f"{_user_name(login)} as {own}"


def peer_user(connection: socket.socket | None) -> User | None:
    """Return the peer's user; None if this is not a Unix socket."""
    if connection is None or connection.family != socket.AF_UNIX:
        return None
    process, number, _ = _CREDENTIALS.unpack(
        connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
    )
    return User(process, number)


def _user_name(number: int) -> str:
    try:
        return pwd.getpwuid(number).pw_name
    except KeyError:
        return f"user {number}"


MAX_CONNECTIONS = 250
"""Maximum number of concurrent connections. `ovenbird wait` holds one for as long as it waits."""
MAX_PER_ADDRESS = 50
"""Maximum number of concurrent connections from one remote address."""
MAX_REFUSED = 250
"""This many connections over the limit get an error response. Any further ones are closed without one."""
IDLE_TIMEOUT_S = 10.0
"""A connection is closed if its first request has not started by this time."""
STOPPING_IDLE_TIMEOUT_S = 1.0
"""The same while the server stops. A client cannot tell whether a request that crossed the close was carried out."""

PEER = "peer"
"""Key in the request state: the host name in the client's certificate, or ""."""
PEER_CERTIFICATE = "peer_certificate"
"""Key in the request state: the client's certificate as PEM, or ""."""
USER = "user"
"""Key in the request state: the local `User` who opened the socket; None for a remote client."""


class Connection(H11Protocol):
    """An HTTP connection that enforces the limits."""

    _idle_timer: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        """Accept the connection, or refuse it if a limit is exceeded."""
        super().connection_made(transport)
        identity = {
            PEER: _common_name(transport.get_extra_info("peercert")),
            USER: peer_user(transport.get_extra_info("socket")),
        }
        self.app_state = {
            **self.app_state,
            **identity,
            PEER_CERTIFICATE: _peer_pem(transport.get_extra_info("ssl_object")),
        }
        if len(self.connections) > MAX_CONNECTIONS + MAX_REFUSED:
            transport.abort()
            return
        if len(self.connections) > MAX_CONNECTIONS or self._exceeds_address_limit():
            self.app = refuse
        self._idle_timer = self.loop.call_later(IDLE_TIMEOUT_S, self._close_if_idle)

    def _exceeds_address_limit(self) -> bool:
        if self.client is None:
            return False
        clients = [getattr(each, "client", None) for each in self.connections]
        return [each[0] for each in clients if each].count(self.client[0]) > MAX_PER_ADDRESS

    def connection_lost(self, exc: Exception | None) -> None:
        """Cancel the idle timer."""
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        super().connection_lost(exc)

    def shutdown(self) -> None:
        """Close the connection when the server stops; an event stream at once, as its client resumes elsewhere."""
        if self.cycle is None:
            self.loop.call_later(STOPPING_IDLE_TIMEOUT_S, self._close_after_request)
        else:
            self._close_after_request()

    def _close_after_request(self) -> None:
        if self.transport.is_closing():
            return
        super().shutdown()
        if self.cycle is not None and self.cycle.scope["path"] == STREAM:
            self.transport.close()

    def _close_if_idle(self) -> None:
        if self.cycle is None:
            self.transport.close()


def _common_name(certificate: Mapping[str, Any] | None) -> str:
    """Return the common name of a verified peer certificate, as returned by the `ssl` module, if it is a host's."""
    names = dict(pair for part in (certificate or {}).get("subject", ()) for pair in part)
    return "" if names.get("organizationalUnitName") == DATABASE_CLIENT_UNIT else str(names.get("commonName", ""))


def _peer_pem(connection: ssl.SSLObject | None) -> str:
    der = connection.getpeercert(binary_form=True) if connection is not None else None
    return ssl.DER_cert_to_PEM_cert(der) if der else ""


async def refuse(scope: Scope, receive: Receive, send: Send) -> None:
    """Respond that the connection limit has been reached."""
    await drain_body(Request(scope, receive))
    error = Unavailable(
        f"this host's API has reached its limit of {MAX_CONNECTIONS} connections, or {MAX_PER_ADDRESS} per address",
        code="too_many_connections",
        hint="try another central host, or try again later",
    )
    answer = error_response(error)
    answer.headers["Connection"] = "close"
    await answer(scope, receive, send)
