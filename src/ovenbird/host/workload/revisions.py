"""Notifies a task of changes of the desired state, but only while the task depends on it.

A permanent subscription would send every change in the cluster to every host.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from ovenbird.ovsdb import Client, Replica
from ovenbird.ovsdb.signal import Signal

TABLES = {"Cluster": ("revision",), "Batch": ("revision", "part")}
"""The desired state changes with the revision, or when the objects of a large change get their own rows."""


class RevisionWatch:
    """A subscription on demand. Its start counts as a change, because changes before it were missed."""

    def __init__(self, client: Client, on_change: Callable[[], None]) -> None:
        self._client = client
        self._on_change = on_change
        self._is_needed = False
        self._toggled = Signal()

    def set_needed(self, *, is_needed: bool) -> None:
        """Start or end the subscription."""
        if is_needed != self._is_needed:
            self._is_needed = is_needed
            self._toggled.fire()
            if is_needed:
                self._on_change()

    async def run(self) -> None:
        """Subscribe whenever it is needed, until cancelled."""
        async with asyncio.TaskGroup() as group:
            while True:
                while not self._is_needed:
                    await self._toggled.wait()
                following = group.create_task(self._follow())
                while self._is_needed:
                    await self._toggled.wait()
                following.cancel()

    async def _follow(self) -> None:
        async with Replica(self._client, TABLES) as replica:
            async for _ in replica.changes():
                self._on_change()
