"""Identifying the caller on a Unix socket: the user and, with sudo, the login user."""

import os
import pwd
import socket
from pathlib import Path

from ovenbird.api.http.connections import User, peer_user


def test_peer_user_and_login_user_are_identified(tmp_path: Path) -> None:
    here, there = socket.socketpair()
    with here, there:
        assert peer_user(there) == User(os.getpid(), os.getuid())
    with socket.socket() as elsewhere:
        assert peer_user(elsewhere) is None
    root, other = User(7, 0), next(each for each in pwd.getpwall() if each.pw_uid)
    assert root.name(tmp_path) == "root", "the kernel does not record login UIDs"
    for login, expected in ((2**32 - 1, "root"), (0, "root"), (other.pw_uid, f"{other.pw_name} as root")):
        (tmp_path / "7").mkdir(exist_ok=True)
        (tmp_path / "7/loginuid").write_text(str(login))
        assert root.name(tmp_path) == expected
    assert User(8, 4_000_001).name(tmp_path) == "user 4000001"
