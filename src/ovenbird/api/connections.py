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

from ovenbird.api.boundary import let_come, refusal
from ovenbird.api.users import user_of
from ovenbird.client.following import PATH as STREAM
from ovenbird.model.errors import Unavailable

MOST = 250
"""Connections that are served at once; `ovenbird wait` holds one for as long as it waits."""
MOST_OF_ONE = 50
"""Connections of one address elsewhere that are served at once."""
MOST_REFUSED = 250
"""Connections beyond these that are told why they are not served; more are closed without a word."""
SILENT_S = 10.0
"""A connection whose first request has not begun to come by then is closed."""

PEER = "peer"
"""Key of a request's state: the host of the cluster whose certificate the client has shown, or ""."""
PEER_CERTIFICATE = "peer_certificate"
"""Key of a request's state: that certificate as PEM, or ""."""
USER = "user"
"""Key of a request's state: the `User` of this host who has opened the socket; None from elsewhere."""


class Connection(H11Protocol):
    """One connection, within the limits."""

    _patience: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        """Serve it, or refuse to."""
        super().connection_made(transport)
        who = {PEER: _host_of(transport.get_extra_info("peercert")), USER: user_of(transport.get_extra_info("socket"))}
        self.app_state = {**self.app_state, **who, PEER_CERTIFICATE: _pem_of(transport.get_extra_info("ssl_object"))}
        if len(self.connections) > MOST + MOST_REFUSED:
            transport.abort()
            return
        if len(self.connections) > MOST or self._comes_too_often():
            self.app = refuse
        self._patience = self.loop.call_later(SILENT_S, self._end_if_silent)

    def _comes_too_often(self) -> bool:
        if self.client is None:
            return False
        there = [getattr(each, "client", None) for each in self.connections]
        return [each[0] for each in there if each].count(self.client[0]) > MOST_OF_ONE

    def connection_lost(self, exc: Exception | None) -> None:
        """Forget it."""
        if self._patience is not None:
            self._patience.cancel()
        super().connection_lost(exc)

    def shutdown(self) -> None:
        """End it when the server stops; a stream, which has no end, at once: who reads it goes on elsewhere."""
        super().shutdown()
        if self.cycle is not None and self.cycle.scope["path"] == STREAM:
            self.transport.close()

    def _end_if_silent(self) -> None:
        if self.cycle is None:
            self.transport.close()


def _host_of(certificate: Mapping[str, Any] | None) -> str:
    """Return whose certificate it is, as ssl(3) tells of one that the authority has signed."""
    names = dict(pair for part in (certificate or {}).get("subject", ()) for pair in part)
    return str(names.get("commonName", ""))


def _pem_of(connection: ssl.SSLObject | None) -> str:
    der = connection.getpeercert(binary_form=True) if connection is not None else None
    return ssl.DER_cert_to_PEM_cert(der) if der else ""


async def refuse(scope: Scope, receive: Receive, send: Send) -> None:
    """Answer that the API is full."""
    await let_come(Request(scope, receive))
    error = Unavailable(
        f"this host's API serves {MOST} connections at once, {MOST_OF_ONE} of one address, and all are taken",
        code="too_many_connections",
        hint="ask another central host, or again once others have their answers",
    )
    answer = refusal(error)
    answer.headers["Connection"] = "close"
    await answer(scope, receive, send)
