"""The API of this host, which is away for a moment whenever its agent starts anew: after each change of hosts."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from functools import cache
from typing import Any

from ovenbird.cli.escaping_client import EscapingClient
from ovenbird.model.errors import Unavailable

LOCK_TIMEOUT_S = 2.0
"""From `systemctl start` until an agent holds its lock."""
START_TIMEOUT_S = 15.0
"""And until it serves."""
POLL_S = 0.1


def is_central_host() -> bool:
    """Whether this is a central host, as far as whoever asks may see that."""
    from ovenbird.model.cluster import Database
    from ovenbird.model.layout import Layout

    return os.access(Layout().database_file(Database.OVENBIRD), os.W_OK)


@cache
def is_expected() -> bool:
    """Whether an agent runs here that serves the API, or is about to."""
    from ovenbird.agent.lock import is_agent_running
    from ovenbird.model.layout import Layout

    deadline_s = time.monotonic() + LOCK_TIMEOUT_S
    while is_central_host() and time.monotonic() < deadline_s:
        if is_agent_running(Layout().agent_pidfile):
            return True
        time.sleep(POLL_S)
    return False


class LocalClient(EscapingClient):
    """Asks this host's API, and waits for it while the agent starts."""

    def responses(self, method: str, path: str, body: Any, *, timeout_s: float) -> Iterator[dict[str, Any]]:
        """Yield the only answer. A change that was taken is never sent again: that is a `Timeout`."""
        deadline_s = time.monotonic() + min(timeout_s, START_TIMEOUT_S)
        while True:
            try:
                yield from super().responses(method, path, body, timeout_s=timeout_s)
                return
            except Unavailable as error:
                if error.code != "no_server" or time.monotonic() > deadline_s or not is_expected():
                    raise
            time.sleep(POLL_S)
