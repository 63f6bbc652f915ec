"""Supervises the agent's tasks: one that fails is logged, reported and restarted; the others are not affected."""

import logging
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial

from ovenbird.model.errors import OvenbirdError, storage_error
from ovenbird.ovsdb import ConnectionLost, DeadlineExceeded, NotConnected, NotLeader, UnixctlError
from ovenbird.process.task_health import causes_of, describe, supervise
from ovenbird.process.tasks import run_together

TASK_FAILED = "part.failed"
TASK_ENDED = "part.ended"
FIRST_DELAY_S = 0.2
MAX_DELAY_S = 10.0
_UNREACHABLE = (NotConnected, ConnectionLost, DeadlineExceeded, NotLeader, UnixctlError)
"""A daemon is down or busy. Restarting the task is how it waits for that daemon, so this is not a bug."""

_log = logging.getLogger(__name__)


async def supervise_task(name: str, run: Callable[[], Awaitable[None]]) -> None:
    """Run a task until it returns. After a failure, restart it with exponential backoff."""
    await supervise(name, run, partial(_log_failure, name), delays_s=(FIRST_DELAY_S, MAX_DELAY_S), until_done=True)
    _log.info(TASK_ENDED, extra={"part": name})


async def run_apart(
    tasks: Mapping[str, Callable[[], Awaitable[None]]], *, until: tuple[type[Exception], ...] = ()
) -> None:
    """Supervise each task separately. An error in `until` ends them all, and is raised in an `ExceptionGroup`."""

    async def supervised(name: str) -> None:
        def on_failure(error: Exception, is_repeated: bool) -> None:
            if any(isinstance(cause, until) for cause in causes_of(error)):
                raise error
            _log_failure(name, error, is_repeated)

        await supervise(name, tasks[name], on_failure, delays_s=(FIRST_DELAY_S, MAX_DELAY_S), until_done=True)

    await run_together(*(partial(supervised, name) for name in tasks))


@contextmanager
def tolerating(name: str, *, but: tuple[type[Exception], ...] = ()) -> Iterator[None]:
    """Only log the failure of an auxiliary step, so that what follows it still happens."""
    try:
        yield
    except but:
        raise
    except Exception as error:
        _log_failure(name, error, is_repeated=False)


def _log_failure(name: str, error: Exception, is_repeated: bool) -> None:
    if is_repeated:  # an error that an operator must fix is the same at every attempt
        return
    causes = [storage_error(cause) or cause for cause in causes_of(error)]
    expected = all(isinstance(cause, (OvenbirdError, *_UNREACHABLE)) for cause in causes)
    hints = [cause.hint for cause in causes if isinstance(cause, OvenbirdError) and cause.hint]
    fields = {"part": name, "error": describe(error), "hints": hints}
    _log.error(TASK_FAILED, extra=fields, exc_info=None if expected else error)
