"""Reads and changes the kernel's IPsec policies and SAs. Every function raises `OvenbirdError`."""

import asyncio
import socket
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress

from ovenbird.model.cluster import IpsecStage
from ovenbird.plan.ipsec.xfrm import KernelSa, policy_changes, read_policies, read_sas
from ovenbird.process.command import CommandFailed, run

_NETLINK_XFRM = 6
_EXPIRE_SA_AND_POLICY_GROUPS = 0b1110


async def ensure_policies(stage: IpsecStage) -> bool:
    """Leave exactly the policies of a stage, and return whether that changed anything."""
    if changes := policy_changes(stage, read_policies(await run("ip", "xfrm", "policy", "list"))):
        await run("ip", "-batch", "-", stdin=changes)
    return bool(changes)


async def list_sas() -> frozenset[KernelSa]:
    """Return Ovenbird's SAs."""
    return read_sas(await run("ip", "xfrm", "state", "list", "nokeys"))


async def delete_sas(sas: Collection[KernelSa]) -> None:
    """Delete SAs, unless charon has just done so."""
    try:
        if sas:
            await run("ip", "-force", "-batch", "-", stdin="".join(sa.deletion for sa in sas))
    except CommandFailed:
        if not (await list_sas()).isdisjoint(sas):
            raise


@contextmanager
def watching(on_change: Callable[[], None]) -> Iterator[None]:
    """Call a function whenever a policy or an SA changes. Raises OSError."""
    loop = asyncio.get_running_loop()
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, _NETLINK_XFRM) as notifications:

        def receive() -> None:
            with suppress(OSError):  # an overflow is a change too
                notifications.recv(1)
            on_change()

        notifications.bind((0, _EXPIRE_SA_AND_POLICY_GROUPS))
        loop.add_reader(notifications, receive)
        try:
            yield
        finally:
            loop.remove_reader(notifications)
