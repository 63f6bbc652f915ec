"""Runs a large computation in a forked copy of this process.

A thread cannot do that without delaying the event loop: it keeps the interpreter's lock while a library parses a file,
while the garbage collector scans its objects, and while they are freed. The copy also sees a consistent state, runs at
a lower priority, and returns all its memory when it exits.
"""

import asyncio
import gc
import os
import pickle
import resource
import signal
import traceback
import warnings
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, NoReturn, cast

from ovenbird.model.errors import Unavailable
from ovenbird.process.tasks import in_detached_thread

MAX_MEMORY_MIB = 4096
"""What the child may allocate."""
MAX_TIME_S = 100
"""It also ends a child whose parent has died, or that waits for a lock of a thread that it lacks."""
NICENESS = 10


async def in_child[R](compute: Callable[[], R]) -> R:
    """Return the result of a function, or raise its exception. Whatever else it changes is lost.

    It can read all memory, but none of the open files and sockets. Raises Unavailable if it reaches a limit.
    """
    reading, writing = os.pipe()
    try:
        with warnings.catch_warnings(action="ignore", category=DeprecationWarning):  # see MAX_TIME_S
            pid = os.fork()
        if not pid:
            _run_child(compute, writing)
    except OSError as failure:
        os.close(reading)
        raise _too_large(f"no process could be started: {failure}") from None
    finally:
        os.close(writing)
    collecting = asyncio.create_task(in_detached_thread(_collect, pid, reading))
    try:
        result, error = await asyncio.shield(collecting)
    except asyncio.CancelledError:
        if not collecting.done():
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        raise
    if error is not None:
        raise error
    return cast("R", result)


def _collect(pid: int, reading: int) -> tuple[object, Exception | None]:
    with os.fdopen(reading, "rb") as pipe:
        written = pipe.read()
    if status := os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]):
        evidence = f"its process ended with the status {status}"
        has_hit_limit = -status in (signal.SIGALRM, signal.SIGKILL, signal.SIGABRT)  # Rust aborts without memory
        return None, _too_large(evidence) if has_hit_limit else RuntimeError(evidence)
    return cast("tuple[object, Exception | None]", pickle.loads(written))


def _too_large(evidence: str) -> Unavailable:
    return Unavailable(
        f"the request needs more than {MAX_TIME_S} s, {MAX_MEMORY_MIB} MiB, or the free memory of this host",
        code="too_large",
        evidence=evidence,
        hint="nothing was changed; apply it in smaller parts",
    )


def _run_child(compute: Callable[[], object], writing: int) -> NoReturn:
    try:
        _leave_parent(keep=writing)
        outcome = _outcome(compute)
        with os.fdopen(writing, "wb") as pipe:
            _Pickler(pipe).dump(outcome)
        os._exit(0)
    except Exception:
        os.write(2, traceback.format_exc().encode())
    finally:
        os._exit(1)  # it must never return to the parent's event loop


def _outcome(compute: Callable[[], object]) -> tuple[object, Exception | None]:
    try:
        return compute(), None
    except MemoryError:
        pass  # its traceback still holds the memory
    except Exception as error:
        error.add_note("".join(traceback.format_tb(error.__traceback__)))
        return None, error
    return None, _too_large("it ran out of memory")


def _leave_parent(*, keep: int) -> None:
    """Let go of the parent's connections, locks and signal handlers, and set the limits."""
    gc.disable()
    signal.set_wakeup_fd(-1)
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGALRM):
        signal.signal(number, signal.SIG_DFL)
    signal.alarm(MAX_TIME_S)
    for descriptor in {int(entry.name) for entry in Path("/proc/self/fd").iterdir()} - {0, 1, 2, keep}:
        with suppress(OSError):
            os.close(descriptor)
    os.setsid()  # the agent's session has a raised priority
    os.setpriority(os.PRIO_PROCESS, 0, max(NICENESS, os.getpriority(os.PRIO_PROCESS, 0)))
    with suppress(OSError):
        Path("/proc/self/oom_score_adj").write_text("1000", encoding="ascii")
    size_bytes = int(Path("/proc/self/statm").read_bytes().split()[0]) * resource.getpagesize()
    with suppress(ValueError):  # a lower limit is set already
        resource.setrlimit(resource.RLIMIT_AS, (size_bytes + MAX_MEMORY_MIB * 2**20,) * 2)


class _Pickler(pickle.Pickler):
    """Restores exceptions without calling their constructors, whose parameters need not be their `args`."""

    def reducer_override(self, obj: Any) -> Any:
        if isinstance(obj, Exception) and type(obj).__module__.startswith("ovenbird."):
            return _blank, (type(obj), obj.args), vars(obj)
        return NotImplemented


def _blank(kind: type[Exception], args: tuple[object, ...]) -> Exception:
    return kind.__new__(kind, *args)
