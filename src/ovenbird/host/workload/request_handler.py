"""Does what all hosts are told (`model.host_requests`) once, and keeps the answer for the host's facts.

Nothing of it is left when the order goes.
"""

from __future__ import annotations

import asyncio
import time
from abc import ABC, abstractmethod
from typing import Generic, Protocol, TypeVar

from ovenbird.model.host_requests import HostRequest, read_request


class Report(Protocol):
    """An answer."""

    @property
    def id(self) -> str:
        """Of the order."""


O = TypeVar("O", bound=HostRequest)  # noqa: E741 - an order
R = TypeVar("R", bound=Report)


class RequestHandler(ABC, Generic[O, R]):
    """One sort of orders."""

    def __init__(self, kind: type[O], news: asyncio.Event) -> None:
        """`news` is set when there is an answer."""
        self._kind = kind
        self._news = news
        self.report: R | None = None

    async def handle(self, text: str) -> None:
        """Do what an order says that was not done yet; without one, forget the last."""
        order = read_request(self._kind, text)
        if order is not None and order.until_s < time.time():
            order = None  # whoever gave it has gone
        if order is not None and self.report is not None and self.report.id == order.id:
            return
        before, self.report = self.report, await self._execute(order) if order else None
        if self.report != before:
            self._news.set()

    @abstractmethod
    async def _execute(self, order: O) -> R | None:
        """Do what an order says; None when it says nothing to this host."""
