"""Runs the computations of requests beside the event loop, so that no request delays the controller.

Threads share the interpreter's lock with the loop. Few of them may therefore run, and each must hand it over soon.
"""

import asyncio
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from functools import partial

WORKERS = 2
"""One long request leaves a worker for the others."""
SWITCH_INTERVAL_S = 0.0002
"""The loop waits this long for a busy thread after each of its system calls. Python's default is 5 ms."""

_workers = ThreadPoolExecutor(WORKERS, "request", initializer=partial(sys.setswitchinterval, SWITCH_INTERVAL_S))


async def in_background[**P, R](compute: Callable[P, R], *args: P.args, **kwargs: P.kwargs) -> R:
    """Return the result of a function that reads nothing that the loop changes. It may have to wait for its turn."""
    context, call = copy_context(), partial(compute, *args, **kwargs)
    return await asyncio.get_running_loop().run_in_executor(_workers, context.run, call)
