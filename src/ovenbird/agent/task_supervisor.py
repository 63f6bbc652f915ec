"""Supervises the agent's tasks: one that fails is logged, reported and restarted; the others are not affected."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable

from ovenbird.model.errors import OvenbirdError, storage_error
from ovenbird.ovsdb import ConnectionLost, DeadlineExceeded, NotConnected, NotLeader, UnixctlError
from ovenbird.process.task_health import causes_of, describe, task_health

TASK_FAILED = "part.failed"
TASK_ENDED = "part.ended"
FIRST_DELAY_S = 0.2
MAX_DELAY_S = 10.0
STABLE_S = 30.0
_UNREACHABLE = (NotConnected, ConnectionLost, DeadlineExceeded, NotLeader, UnixctlError)
"""A daemon is down or busy. Restarting the task is how it waits for that daemon, so this is not a bug."""

_log = logging.getLogger(__name__)


async def supervise_task(name: str, run: Callable[[], Awaitable[None]]) -> None:
    """Run a task until it returns. After a failure, restart it with exponential backoff."""
    delay_s, logged = FIRST_DELAY_S, ""
    with task_health.supervising(name) as task:
        while True:
            began = time.monotonic()
            try:
                await task.attempt(run)
            except Exception as error:  # no failure of one task may affect the others
                # An error that an operator must fix is the same at every attempt: log it once.
                if describe(error) != logged:
                    logged = describe(error)
                    _log_failure(name, error)
            else:
                _log.info(TASK_ENDED, extra={"part": name})
                return
            if time.monotonic() - began > STABLE_S:
                delay_s, logged = FIRST_DELAY_S, ""
            await asyncio.sleep(delay_s)
            delay_s = min(MAX_DELAY_S, delay_s * 2)


def _log_failure(name: str, error: Exception) -> None:
    causes = [storage_error(cause) or cause for cause in causes_of(error)]
    expected = all(isinstance(cause, (OvenbirdError, *_UNREACHABLE)) for cause in causes)
    hints = [cause.hint for cause in causes if isinstance(cause, OvenbirdError) and cause.hint]
    fields = {"part": name, "error": describe(error), "hints": hints}
    _log.error(TASK_FAILED, extra=fields, exc_info=None if expected else error)
