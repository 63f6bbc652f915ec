"""Sends systemd watchdog keep-alives (sd_notify(3)), so that systemd restarts an agent whose event loop hangs.

The daemons keep running during such a restart. Without systemd, nothing is sent.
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
    """Run a coroutine and send watchdog keep-alives until it finishes."""
    keepalives = asyncio.create_task(_send_keepalives(environ), name="alive")
    try:
        return await work
    finally:
        keepalives.cancel()
        await asyncio.gather(keepalives, return_exceptions=True)


async def _send_keepalives(environ: Mapping[str, str]) -> None:
    address, limit_us = environ.get("NOTIFY_SOCKET", ""), int(environ.get("WATCHDOG_USEC") or 0)
    if not address or not limit_us or environ.get("WATCHDOG_PID", str(os.getpid())) != str(os.getpid()):
        return
    name = f"\0{address[1:]}" if address.startswith("@") else address  # abstract socket
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as systemd:
        systemd.setblocking(False)
        while True:
            with contextlib.suppress(OSError):  # the next keep-alive is sent well before the watchdog expires
                systemd.sendto(b"WATCHDOG=1", name)
            await asyncio.sleep(limit_us / 1e6 / 4)
