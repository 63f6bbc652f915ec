"""Maintains Ovenbird's nftables tables, which a reload of the nftables service deletes.

The kernel announces every change over netlink (group NFNLGRP_NFTABLES), so no process is started to poll the ruleset.
"""

import socket
from types import TracebackType

from ovenbird.process.command import CommandFailed, run

_NETLINK_NETFILTER = 12
_NFNLGRP_NFTABLES = 7
_MAX_READ_BYTES = 1 << 16


def netfilter_socket() -> socket.socket:
    """Open a non-blocking netlink socket to nftables and conntrack."""
    flags = socket.SOCK_RAW | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC
    return socket.socket(socket.AF_NETLINK, flags, _NETLINK_NETFILTER)


class RulesetMonitor:
    """Receives the kernel's nftables change notifications. Use as a context manager."""

    def __init__(self) -> None:
        self._socket = netfilter_socket()
        self._is_new = True

    def __enter__(self) -> RulesetMonitor:
        self._socket.bind((0, 1 << (_NFNLGRP_NFTABLES - 1)))
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._socket.close()

    def has_changed(self) -> bool:
        """Whether the ruleset has changed since the last call. The first call returns True."""
        found, self._is_new = self._is_new, False
        while True:
            try:
                self._socket.recv(_MAX_READ_BYTES)
            except BlockingIOError:
                return found
            except OSError:  # ENOBUFS: notifications overflowed the socket buffer
                pass
            found = True


class ManagedTable:
    """An nftables table that Ovenbird owns entirely."""

    def __init__(self, family: str, name: str) -> None:
        self._table = (family, name)
        self._wanted = self._listed = ""

    async def ensure(self, chains: str) -> bool:
        """Make the table contain exactly these chains, in nft(8) syntax. Return whether anything changed.

        The chains are replaced atomically, so no packet sees a partial table. Raises `OvenbirdError`.
        """
        if chains == self._wanted and self._listed and await self._list() == self._listed:
            return False
        name = " ".join(self._table)
        text = f"add table {name}\ndelete table {name}\ntable {name} {{\n{chains}}}\n"
        await run("nft", "-f", "-", stdin=text)
        self._wanted, self._listed = chains, await self._list()
        return True

    async def drop(self) -> None:
        """Delete the table. Raises `OvenbirdError`."""
        name = " ".join(self._table)
        await run("nft", "-f", "-", stdin=f"add table {name}\ndelete table {name}\n")
        self._wanted = self._listed = ""

    async def _list(self) -> str:
        try:
            return await run("nft", "--stateless", "list", "table", *self._table)
        except CommandFailed:  # the table does not exist
            return ""
