"""Runs the computations of requests beside the event loop, so that no request delays the controller.

Threads share the interpreter's lock with the loop. Few of them may therefore run, and each must hand it over soon.
"""

import asyncio
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from functools import partial

SWITCH_INTERVAL_S = 0.0002
"""The loop waits this long for a busy thread after each of its system calls. Python's default is 5 ms."""


class Lane:
    """The threads for one kind of work, so that it does not wait for another kind."""

    def __init__(self, name: str, workers: int) -> None:
        self._workers = ThreadPoolExecutor(workers, name, partial(sys.setswitchinterval, SWITCH_INTERVAL_S))

    async def run[**P, R](self, compute: Callable[P, R], *args: P.args, **kwargs: P.kwargs) -> R:
        """Return the result of a function that reads nothing that the loop changes."""
        context, call = copy_context(), partial(compute, *args, **kwargs)
        return await asyncio.get_running_loop().run_in_executor(self._workers, context.run, call)


READING, PLANNING = Lane("reading", 1), Lane("planning", 2)
CHANGING = Lane("changing", 5)
"""The API admits four large requests at a time, which leaves a thread for the others."""


def lane_of_change(*, dry_run: bool) -> Lane:
    """Return the lane for the computations of a change, or of its dry run."""
    return PLANNING if dry_run else CHANGING
