"""Tells systemd that the agent's event loop runs (sd_notify(3)): one that stands still is ended and started again.

The daemons go on meanwhile. Elsewhere than under systemd there is nobody to tell.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
from collections.abc import Coroutine, Mapping
from typing import Any, TypeVar

T = TypeVar("T")


async def run_with_watchdog(work: Coroutine[Any, Any, T], environ: Mapping[str, str] = os.environ) -> T:
    """Do some work, and have systemd know meanwhile that the event loop runs."""
    telling = asyncio.create_task(_send_keepalives(environ), name="alive")
    try:
        return await work
    finally:
        telling.cancel()
        await asyncio.gather(telling, return_exceptions=True)


async def _send_keepalives(environ: Mapping[str, str]) -> None:
    address, limit_us = environ.get("NOTIFY_SOCKET", ""), int(environ.get("WATCHDOG_USEC") or 0)
    if not address or not limit_us or environ.get("WATCHDOG_PID", str(os.getpid())) != str(os.getpid()):
        return
    name = f"\0{address[1:]}" if address.startswith("@") else address  # an abstract one
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as systemd:
        systemd.setblocking(False)
        while True:
            with contextlib.suppress(OSError):  # one that could not be told is told again in time
                systemd.sendto(b"WATCHDOG=1", name)
            await asyncio.sleep(limit_us / 1e6 / 4)
