"""Supervises a controller task: a failure emits an event, and the task restarts.

This is the only place in the controller that catches every exception. It must never hide one, nor restart without a
delay.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from ovenbird.controller.events import TASK_FAILED, Events
from ovenbird.process.task_health import task_health

RESTART_S = 1.0
"""Delay before a failed task restarts."""


async def keep_running(name: str, run: Callable[[], Awaitable[None]], events: Events) -> None:
    """Run until cancelled. `run` must start from scratch each time."""
    with task_health.supervising(name) as task:
        while True:
            try:
                await task.attempt(run)
            except Exception as error:
                events.emit(TASK_FAILED, task=name, error=repr(error))
            await asyncio.sleep(RESTART_S)
