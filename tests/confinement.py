"""Moves a test run into a network namespace that has only loopback, so that no bug can send a packet off the machine.

pytest loads this module as a plugin, before any conftest.py. Child processes inherit the namespace.
PYTEST_DONT_REWRITE, because it may have been imported before.
"""

import ctypes
import fcntl
import os
import socket
import struct
from pathlib import Path

VARIABLE = "TESTS_NETWORK_NAMESPACE"
"""The namespace that `confine` has created."""
_CLONE_NEWUSER, _CLONE_NEWNET = 0x10000000, 0x40000000
_SIOCSIFFLAGS, _IFF_UP = 0x8914, 1


def namespace() -> str:
    return str(Path("/proc/thread-self/ns/net").readlink())


def is_confined() -> bool:
    return os.environ.get(VARIABLE) == namespace()


def confine() -> None:
    """Enter a new namespace, unless this process is in one from an earlier call. Exit if that is impossible."""
    if is_confined():
        return
    user, group = os.geteuid(), os.getegid()
    if ctypes.CDLL(None, use_errno=True).unshare(_CLONE_NEWNET | (_CLONE_NEWUSER if user else 0)):
        raise SystemExit(
            f"cannot create the network namespace that confines the tests: {os.strerror(ctypes.get_errno())};"
            " run them as root, and in a container with CAP_SYS_ADMIN"
        )
    if user:
        for file, text in {"setgroups": "deny", "uid_map": f"{user} {user} 1", "gid_map": f"{group} {group} 1"}.items():
            Path("/proc/self", file).write_text(text)
    with socket.socket() as control:
        fcntl.ioctl(control, _SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", _IFF_UP))
    os.environ[VARIABLE] = namespace()


def pytest_addoption() -> None:
    """This is the first hook that pytest calls."""
    confine()
