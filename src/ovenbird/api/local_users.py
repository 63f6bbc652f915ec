"""Which user of this host asks, by what the kernel says of the socket's other end."""

from __future__ import annotations

import pwd
import socket
import struct
from dataclasses import dataclass
from pathlib import Path

_CREDENTIALS = struct.Struct("3i")
"""Process, user and group (unix(7))."""
_UNSET_LOGINUID = 2**32 - 1
"""In /proc/PID/loginuid: nobody has logged in to start it (proc(5))."""


@dataclass(frozen=True, slots=True)
class User:
    """The other end of a unix socket."""

    process: int
    number: int

    def name(self, proc: Path = Path("/proc")) -> str:
        """Return who it is; with sudo(8), who has logged in before. It may ask the network: call it in a thread."""
        own = _user_name(self.number)
        try:
            login = int((proc / str(self.process) / "loginuid").read_text("ascii"))
        except (OSError, ValueError):  # it has ended, or this kernel notes no logins
            login = _UNSET_LOGINUID
        return own if login in (_UNSET_LOGINUID, self.number) else f"{_user_name(login)} as {own}"


def peer_user(there: socket.socket | None) -> User | None:
    """Return the user at the other end; None where that is no unix socket."""
    if there is None or there.family != socket.AF_UNIX:
        return None
    process, number, _ = _CREDENTIALS.unpack(there.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size))
    return User(process, number)


def _user_name(number: int) -> str:
    try:
        return pwd.getpwuid(number).pw_name
    except KeyError:
        return f"user {number}"
