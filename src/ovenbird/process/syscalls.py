"""System calls that Python lacks if it was built for an old C library, as the builds of conda-forge are."""

import ctypes
import os

# These numbers are the same on all architectures except Alpha and MIPS.
_PIDFD_SEND_SIGNAL, _PIDFD_OPEN, _PIDFD_GETFD = 424, 434, 438
_MFD_CLOEXEC = 1
_LIBC = ctypes.CDLL(None, use_errno=True)


def pidfd_open(pid: int) -> int:
    """Return a descriptor that refers to a process, and that is readable when the process has exited."""
    return _call(_PIDFD_OPEN, pid, 0)


def pidfd_send_signal(pidfd: int, number: int) -> None:
    """Send a signal to the process of a descriptor."""
    _call(_PIDFD_SEND_SIGNAL, pidfd, number, 0, 0)


def pidfd_getfd(pidfd: int, descriptor: int) -> int:
    """Return a duplicate of another process's descriptor."""
    return _call(_PIDFD_GETFD, pidfd, descriptor, 0)


def memfd_create(name: str) -> int:
    """Return the descriptor of a new file that exists only in memory."""
    return _checked(_LIBC.memfd_create(name.encode(), _MFD_CLOEXEC))


def _call(*arguments: int) -> int:
    return _checked(_LIBC.syscall(*map(ctypes.c_long, arguments)))


def _checked(result: int) -> int:
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return result
