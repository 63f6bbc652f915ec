"""How many may ask the API at once, and for how long one may say nothing: each connection is a file of the agent's.

Whoever comes when the API is full is told so by an error, and so asks another central host. This module takes 0.3 s to
import: load it in a thread.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Mapping
from typing import Any

from starlette.requests import Request
from starlette.types import Receive, Scope, Send
from uvicorn.protocols.http.h11_impl import H11Protocol

from ovenbird.api.boundary import drain_body, error_response
from ovenbird.api.local_users import peer_user
from ovenbird.client.event_stream import PATH as STREAM
from ovenbird.model.errors import Unavailable

MAX_CONNECTIONS = 250
"""Connections that are served at once; `ovenbird wait` holds one for as long as it waits."""
MAX_PER_ADDRESS = 50
"""Connections of one address elsewhere that are served at once."""
MAX_REFUSED = 250
"""Connections beyond these that are told why they are not served; more are closed without a word."""
IDLE_TIMEOUT_S = 10.0
"""A connection whose first request has not begun to come by then is closed."""

PEER = "peer"
"""Key of a request's state: the host of the cluster whose certificate the client has shown, or ""."""
PEER_CERTIFICATE = "peer_certificate"
"""Key of a request's state: that certificate as PEM, or ""."""
USER = "user"
"""Key of a request's state: the `User` of this host who has opened the socket; None from elsewhere."""


class Connection(H11Protocol):
    """One connection, within the limits."""

    _idle_timer: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        """Serve it, or refuse to."""
        super().connection_made(transport)
        who = {
            PEER: _common_name(transport.get_extra_info("peercert")),
            USER: peer_user(transport.get_extra_info("socket")),
        }
        self.app_state = {**self.app_state, **who, PEER_CERTIFICATE: _peer_pem(transport.get_extra_info("ssl_object"))}
        if len(self.connections) > MAX_CONNECTIONS + MAX_REFUSED:
            transport.abort()
            return
        if len(self.connections) > MAX_CONNECTIONS or self._exceeds_address_limit():
            self.app = refuse
        self._idle_timer = self.loop.call_later(IDLE_TIMEOUT_S, self._close_if_idle)

    def _exceeds_address_limit(self) -> bool:
        if self.client is None:
            return False
        there = [getattr(each, "client", None) for each in self.connections]
        return [each[0] for each in there if each].count(self.client[0]) > MAX_PER_ADDRESS

    def connection_lost(self, exc: Exception | None) -> None:
        """Forget it."""
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        super().connection_lost(exc)

    def shutdown(self) -> None:
        """End it when the server stops; a stream, which has no end, at once: who reads it goes on elsewhere."""
        super().shutdown()
        if self.cycle is not None and self.cycle.scope["path"] == STREAM:
            self.transport.close()

    def _close_if_idle(self) -> None:
        if self.cycle is None:
            self.transport.close()


def _common_name(certificate: Mapping[str, Any] | None) -> str:
    """Return whose certificate it is, as ssl(3) tells of one that the authority has signed."""
    names = dict(pair for part in (certificate or {}).get("subject", ()) for pair in part)
    return str(names.get("commonName", ""))


def _peer_pem(connection: ssl.SSLObject | None) -> str:
    der = connection.getpeercert(binary_form=True) if connection is not None else None
    return ssl.DER_cert_to_PEM_cert(der) if der else ""


async def refuse(scope: Scope, receive: Receive, send: Send) -> None:
    """Answer that the API is full."""
    await drain_body(Request(scope, receive))
    error = Unavailable(
        f"this host's API serves {MAX_CONNECTIONS} connections at once, {MAX_PER_ADDRESS} of one address, and all are taken",
        code="too_many_connections",
        hint="ask another central host, or again once others have their answers",
    )
    answer = error_response(error)
    answer.headers["Connection"] = "close"
    await answer(scope, receive, send)
