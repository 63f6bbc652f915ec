"""The API clients that commands use."""

import os
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from functools import cache
from typing import Any

from ovenbird.cli.shell.output import escape_response, say
from ovenbird.client.client import Client, Denied, NotListening, Server, Slow
from ovenbird.model.errors import Unavailable
from ovenbird.process.waiting import attempts
lazy from ovenbird.agent.identity import is_agent_running
lazy from ovenbird.model.cluster import Database
lazy from ovenbird.model.layout import Layout
lazy from ovenbird.process.procfs import is_agent_starting


class EscapingClient(Client):
    """A client whose responses are safe to print. With JSON or YAML output, they are left unchanged."""

    def request_one(self, server: Server, method: str, path: str, body: Any, *, timeout_s: float) -> dict[str, Any]:
        """Send a request to one server and escape the response."""
        answer: dict[str, Any] = escape_response(super().request_one(server, method, path, body, timeout_s=timeout_s))
        return answer


LAUNCH_TIMEOUT_S = 5.0
"""Time from `systemctl start` until the agent's process exists, on a busy host."""
SLOW_TIMEOUT_S = 45.0
"""Time limit for a server that is known to be there. It is longer than the server's own."""
RESTART_TIMEOUT_S = 5.0
"""How long an agent that restarts refuses connections, on a busy host."""
POLL_S = 0.1


def patiently[T](request: Callable[[float], T], timeout_s: float) -> T:
    """Make a request with a short time limit, so that it skips a hung server. If all are slow, give them more time."""
    try:
        return request(timeout_s)
    except Slow:
        say(f"no response within {timeout_s:g} s; trying again for {SLOW_TIMEOUT_S:g} s")
    return request(SLOW_TIMEOUT_S)


def is_central_host() -> bool:
    """Whether this is a central host, as far as the current user's permissions show."""
    return os.access(Layout().database_file(Database.OVENBIRD), os.W_OK)


@cache
def is_expected() -> bool:
    """Whether an agent that serves the API is running or starting on this host."""
    for _ in attempts(LAUNCH_TIMEOUT_S, POLL_S, strict=True):
        if not is_central_host():
            return False
        if is_agent_running(Layout().agent_pidfile) or is_agent_starting():
            return True
    return False


class _WaitingClient(Client, ABC):
    """A client that tries again while an agent starts."""

    def responses(self, method: str, path: str, body: Any, *, timeout_s: float) -> Iterator[dict[str, Any]]:
        """Yield the responses. A change that a server received is never resent; that raises `Timeout`."""
        began_s = time.monotonic()
        while True:
            try:
                yield from super().responses(method, path, body, timeout_s=timeout_s)
                return
            except Unavailable as error:
                if not self._keeps_waiting(error, began_s, timeout_s):
                    raise
            time.sleep(POLL_S)

    @abstractmethod
    def _keeps_waiting(self, error: Unavailable, began_s: float, timeout_s: float) -> bool:
        """Return whether to send the request again after this error."""


class LocalClient(_WaitingClient, EscapingClient):
    """A client for this host's API that waits while the agent starts. Raises `Slow` if that takes too long."""

    def _keeps_waiting(self, error: Unavailable, began_s: float, timeout_s: float) -> bool:
        if error.code != "no_server" or isinstance(error, Denied) or not is_expected():
            return False
        if time.monotonic() > began_s + min(timeout_s, SLOW_TIMEOUT_S):
            raise Slow(error.message, code=error.code, evidence=error.evidence, hint=error.hint) from None
        return True


class RemoteClient(_WaitingClient):
    """A client for other hosts that waits while their agents restart. All do when the cluster's settings change."""

    def _keeps_waiting(self, error: Unavailable, began_s: float, timeout_s: float) -> bool:
        return isinstance(error, NotListening) and time.monotonic() <= began_s + min(timeout_s, RESTART_TIMEOUT_S)
