"""Keeps our tables of the kernel's packet filter, which a reload of nftables takes away.

The kernel tells each change to whoever listens (netlink, group NFNLGRP_NFTABLES), so that a host on which nothing
changes starts no process to find that out.
"""

from __future__ import annotations

import socket
from types import TracebackType

from ovenbird.process.command import CommandFailed, run

_NETLINK_NETFILTER = 12
_NFNLGRP_NFTABLES = 7
_MAX_READ_BYTES = 1 << 16


class RulesetMonitor:
    """What the kernel told of its packet filter. Use as a context manager."""

    def __init__(self) -> None:
        self._socket = socket.socket(
            socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC, _NETLINK_NETFILTER
        )
        self._is_new = True

    def __enter__(self) -> RulesetMonitor:
        self._socket.bind((0, 1 << (_NFNLGRP_NFTABLES - 1)))
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._socket.close()

    def has_changed(self) -> bool:
        """Whether anything was changed since the last question; the first time it is not known, and so True."""
        found, self._is_new = self._is_new, False
        while True:
            try:
                self._socket.recv(_MAX_READ_BYTES)
            except BlockingIOError:
                return found
            except OSError:  # ENOBUFS: there was more than the socket could hold
                pass
            found = True


class ManagedTable:
    """One table that is ours as a whole."""

    def __init__(self, family: str, name: str) -> None:
        self._table = (family, name)
        self._wanted = self._listed = ""

    async def ensure(self, chains: str) -> bool:
        """Have exactly these chains, as nft(8) reads them; return whether anything was changed.

        They are replaced in one step: no packet finds the table half made. Raises `OvenbirdError`.
        """
        if chains == self._wanted and self._listed and await self._list() == self._listed:
            return False
        name = " ".join(self._table)
        text = f"add table {name}\ndelete table {name}\ntable {name} {{\n{chains}}}\n"
        await run("nft", "-f", "-", stdin=text)
        self._wanted, self._listed = chains, await self._list()
        return True

    async def drop(self) -> None:
        """Have none. Raises `OvenbirdError`."""
        name = " ".join(self._table)
        await run("nft", "-f", "-", stdin=f"add table {name}\ndelete table {name}\n")
        self._wanted = self._listed = ""

    async def _list(self) -> str:
        try:
            return await run("nft", "--stateless", "list", "table", *self._table)
        except CommandFailed:  # there is none
            return ""
