"""The API clients that commands use."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from functools import cache
from typing import Any

from ovenbird.cli.shell.output import escape_response
from ovenbird.client.client import Client, Server
from ovenbird.model.errors import Unavailable
from ovenbird.process.waiting import attempts


class EscapingClient(Client):
    """A client whose responses are safe to print. With JSON or YAML output, they are left unchanged."""

    def request_one(self, server: Server, method: str, path: str, body: Any, *, timeout_s: float) -> dict[str, Any]:
        """Send a request to one server and escape the response."""
        answer: dict[str, Any] = escape_response(super().request_one(server, method, path, body, timeout_s=timeout_s))
        return answer


LOCK_TIMEOUT_S = 5.0
"""Time from `systemctl start` until the agent holds its lock, on a busy host."""
START_TIMEOUT_S = 15.0
"""Time until the agent serves the API."""
POLL_S = 0.1


def is_central_host() -> bool:
    """Whether this is a central host, as far as the current user's permissions show."""
    from ovenbird.model.cluster import Database
    from ovenbird.model.layout import Layout

    return os.access(Layout().database_file(Database.OVENBIRD), os.W_OK)


@cache
def is_expected() -> bool:
    """Whether an agent that serves the API is running or starting on this host."""
    from ovenbird.agent.identity import is_agent_running
    from ovenbird.model.layout import Layout

    for _ in attempts(LOCK_TIMEOUT_S, POLL_S, strict=True):
        if not is_central_host():
            return False
        if is_agent_running(Layout().agent_pidfile):
            return True
    return False


class LocalClient(EscapingClient):
    """A client for this host's API that waits while the agent starts."""

    def responses(self, method: str, path: str, body: Any, *, timeout_s: float) -> Iterator[dict[str, Any]]:
        """Yield the single response. A change that the server received is never resent; that raises `Timeout`."""
        deadline_s = time.monotonic() + min(timeout_s, START_TIMEOUT_S)
        while True:
            try:
                yield from super().responses(method, path, body, timeout_s=timeout_s)
                return
            except Unavailable as error:
                if error.code != "no_server" or time.monotonic() > deadline_s or not is_expected():
                    raise
            time.sleep(POLL_S)
