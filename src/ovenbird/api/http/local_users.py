"""Identifies the local user at the other end of a Unix socket from the kernel's peer credentials."""

from __future__ import annotations

import pwd
import socket
import struct
from dataclasses import dataclass
from pathlib import Path

_CREDENTIALS = struct.Struct("3i")
"""struct ucred: pid, uid and gid (see unix(7))."""
_UNSET_LOGINUID = 2**32 - 1
"""The value of /proc/PID/loginuid for a process that was not started from a login (see proc(5))."""


@dataclass(frozen=True, slots=True)
class User:
    """The peer of a Unix socket."""

    process: int
    number: int

    def name(self, proc: Path = Path("/proc")) -> str:
        """Return the user's name, with the login user if sudo(8) was used. NSS may block: call this in a thread."""
        own = _user_name(self.number)
        try:
            login = int((proc / str(self.process) / "loginuid").read_text("ascii"))
        except (OSError, ValueError):  # the process has exited, or the kernel does not record logins
            login = _UNSET_LOGINUID
        return own if login in (_UNSET_LOGINUID, self.number) else f"{_user_name(login)} as {own}"


def peer_user(connection: socket.socket | None) -> User | None:
    """Return the peer's user; None if this is not a Unix socket."""
    if connection is None or connection.family != socket.AF_UNIX:
        return None
    process, number, _ = _CREDENTIALS.unpack(
        connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
    )
    return User(process, number)


def _user_name(number: int) -> str:
    try:
        return pwd.getpwuid(number).pw_name
    except KeyError:
        return f"user {number}"
