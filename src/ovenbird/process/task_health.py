"""Restarts the tasks of the agent and the controller, and tracks those that keep failing or are stuck."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass

from ovenbird.model.reports.facts import TaskReport

STEP_S = 20.0
"""A step that takes longer is stuck. With the reporter's delay, the status shows it within 30 s."""
RECOVERED_S = (5.0, 60.0)
"""Minimum and maximum time that a restarted task must run before it counts as recovered."""
STABLE_S = 30.0
"""After a run of this length, the restart delay starts over."""
MAX_TEXT_LENGTH = 300


class TaskCancelled(RuntimeError):
    """A task was cancelled although its supervisor was not."""


@dataclass(eq=False, slots=True)
class _Step:
    what: str
    due_s: float


class SupervisedTask:
    """The record of one task that a supervisor restarts."""

    def __init__(self, name: str, clock: Callable[[], float]) -> None:
        self.name = name
        self.steps: list[_Step] = []
        self._clock = clock
        self._failures = 0
        """Failures since the task last worked."""
        self._error = ""
        self._started_s: float | None = None
        """None between two attempts."""
        self._proof_s = 0.0
        """How long the current attempt must run before the task counts as recovered."""

    async def attempt(self, run: Callable[[], Awaitable[None]]) -> None:
        """Run the task once. Its errors are recorded and raised."""
        self._started_s = began_s = self._clock()
        try:
            await _unless_cancelled(run())
        except Exception as error:  # recorded, then re-raised for the supervisor
            self._failures = 1 if self._has_recovered() else self._failures + 1
            self._error, self._started_s = describe(error), None
            # A task that fails by a timeout needs that long to fail again.
            self._proof_s = min(RECOVERED_S[1], RECOVERED_S[0] + 2 * (self._clock() - began_s))
            raise

    def _has_recovered(self) -> bool:
        return self._started_s is not None and self._clock() - self._started_s >= self._proof_s

    def report(self) -> TaskReport | None:
        """Return the task's problem, if any. A single failure that a restart fixes is only logged."""
        if self._failures > 1 and not self._has_recovered():
            return TaskReport(error=self._error[:MAX_TEXT_LENGTH])
        late = next((step for step in reversed(self.steps) if self._clock() > step.due_s), None)
        return None if late is None else TaskReport(waits_for=late.what)


class TaskHealth:
    """The records of all supervised tasks.

    There is one `task_health` per process. A task wraps the steps that must finish in `step`. A step that takes too
    long is only reported, not cancelled.
    """

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._tasks: list[SupervisedTask] = []
        self._current: ContextVar[SupervisedTask | None] = ContextVar("supervised task", default=None)

    @contextmanager
    def supervising(self, name: str) -> Iterator[SupervisedTask]:
        """Keep a record while a supervisor runs. The steps of the tasks that it starts are attributed to it."""
        task = SupervisedTask(name, self._clock)
        self._tasks.append(task)
        self._current.set(task)
        try:
            yield task
        finally:
            self._tasks.remove(task)

    @contextmanager
    def step(self, waits_for: str, within_s: float = STEP_S) -> Iterator[None]:
        """Report the calling task as stuck while this block takes longer than `within_s`."""
        task, step = self._current.get(), _Step(waits_for, self._clock() + within_s)
        steps = task.steps if task is not None else []
        steps.append(step)
        try:
            yield
        finally:
            steps.remove(step)

    def report(self) -> dict[str, TaskReport]:
        """Return the tasks that keep failing or are stuck, by name."""
        return {task.name: found for task in self._tasks if (found := task.report()) is not None}


async def _unless_cancelled(work: Awaitable[None]) -> None:
    """Await the work, and turn an internal cancellation into an error. It would stop the supervisor silently."""
    try:
        await asyncio.ensure_future(work)
    except asyncio.CancelledError:
        supervisor = asyncio.current_task()
        if supervisor is None or supervisor.cancelling():
            raise
        raise TaskCancelled("something that the task waited for was cancelled") from None


def causes_of(error: BaseException) -> list[BaseException]:
    """Return the failures inside nested exception groups."""
    if isinstance(error, BaseExceptionGroup):
        return [leaf for inner in error.exceptions for leaf in causes_of(inner)]
    return [error]


def describe(error: BaseException) -> str:
    """Return a failure in one line."""
    return "; ".join(f"{type(cause).__name__}: {cause}" for cause in causes_of(error))


task_health = TaskHealth()


async def supervise(
    name: str,
    run: Callable[[], Awaitable[None]],
    on_failure: Callable[[Exception, bool], None],
    *,
    delays_s: tuple[float, float],
    until_done: bool,
) -> None:
    """Run a task, and restart it after each failure. Unless `until_done`, also restart it when it returns.

    The delay doubles from the first of `delays_s` to the second, and starts over after a stable run. `on_failure` gets
    the error, and whether it repeats the previous one.
    """
    delay_s, previous = delays_s[0], ""
    with task_health.supervising(name) as task:
        while True:
            began_s = time.monotonic()
            try:
                await task.attempt(run)
            except Exception as error:  # no failure of one task may affect the others
                on_failure(error, describe(error) == previous)
                previous = describe(error)
            else:
                if until_done:
                    return
            if time.monotonic() - began_s > STABLE_S:
                delay_s, previous = delays_s[0], ""
            await asyncio.sleep(delay_s)
            delay_s = min(delays_s[1], delay_s * 2)
