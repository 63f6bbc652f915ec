"""Supervises a controller task: every failure emits an event, and the task restarts after a fixed delay."""

from collections.abc import Awaitable, Callable

from ovenbird.controller.events import TASK_FAILED, Events
from ovenbird.process.task_health import supervise

RESTART_S = 1.0
"""Delay before a failed task restarts."""


async def keep_running(name: str, run: Callable[[], Awaitable[None]], events: Events) -> None:
    """Run until cancelled. `run` must start from scratch each time."""

    def emit(error: Exception, _is_repeated: bool) -> None:
        events.emit(TASK_FAILED, task=name, error=repr(error))

    await supervise(name, run, emit, delays_s=(RESTART_S, RESTART_S), until_done=False)
