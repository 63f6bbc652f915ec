"""Base class of the controller's watches: a live replica of some tables that notifies subscribers of each change.

Subscribers are called in the order of subscription, before the next change is processed. It must never write.
"""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import AsyncExitStack
from types import TracebackType
from typing import Self

from ovenbird.controller.events import Events
from ovenbird.controller.supervisor import keep_running
from ovenbird.ovsdb import Client, Replica


class Watch[**P](ABC):
    """An async context manager. The client in `owned` is opened and closed with the watch."""

    def __init__(self, name: str, replica: Replica, events: Events, *, owned: Client | None = None) -> None:
        self.replica = replica
        self._name = name
        self._events = events
        self._owned = owned
        self._subscribers: list[Callable[P, None]] = []
        self._life = AsyncExitStack()

    async def __aenter__(self) -> Self:
        if self._owned is not None:
            await self._life.enter_async_context(self._owned)
        await self._life.enter_async_context(self.replica)
        pump = asyncio.create_task(keep_running(self._name, self._pump, self._events))
        self._life.push_async_callback(_cancel, pump)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._life.__aexit__(kind, error, trace)

    def subscribe(self, subscriber: Callable[P, None]) -> None:
        """Register a function to call after each change. It must not block."""
        self._subscribers.append(subscriber)

    def _notify(self, *news: P.args, **more: P.kwargs) -> None:
        for subscriber in self._subscribers:
            subscriber(*news, **more)

    @abstractmethod
    async def _pump(self) -> None:
        """Process the replica's changes and notify the subscribers until cancelled."""


async def _cancel(task: asyncio.Task[None]) -> None:
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
