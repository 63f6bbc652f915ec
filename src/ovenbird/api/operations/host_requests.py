"""Sends a request to several hosts at once and collects their responses.

Only the addressed hosts receive it (`controller.records.requests`).
Each agent responds in its host report.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Collection, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Protocol
from uuid import uuid4

from ovenbird.controller.records.requests import request_text, require_same_request, set_request
from ovenbird.controller.store.event_log import current_requester
from ovenbird.controller.store.store import Store
from ovenbird.controller.store.writer import Proposal
from ovenbird.model.clock import is_pending
from ovenbird.model.errors import Refused
from ovenbird.model.records.requests import HostRequest, read_request
from ovenbird.model.reports.facts import HostFacts
from ovenbird.ovsdb import Transaction


class Report(Protocol):
    """A host's response to a request."""

    @property
    def id(self) -> str:
        """The id of the request."""

    @property
    def trouble(self) -> str:
        """Why the host could not execute the request; "" on success."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RequestKind:
    """One kind of request. Only one request of each kind runs at a time."""

    mark: str
    started_text: str
    """Event text for the start of the request, in the past tense."""
    finished_text: str
    busy_message: str
    """Error message for when another request of this kind is running."""


async def request_from_hosts[R: Report](
    store: Store,
    kind: RequestKind,
    make: Callable[..., HostRequest],
    hosts: Collection[str],
    report_of: Callable[[HostFacts], R | None],
    *,
    timeout_s: float,
) -> Mapping[str, R | None]:
    """Return each host's response, or None for a host that does not respond in time.

    `make` builds the request from the fields that all requests share. Raises Refused while another request of this kind
    is running.
    """
    order = make(id=uuid4().hex[:12], until_s=int(time.time() + 2 * timeout_s))

    def reports() -> dict[str, R | None]:
        found = {host: report_of(store.state.nodes[host].facts) for host in hosts if host in store.state.nodes}
        mine = {host: each for host, each in found.items() if each is not None and each.id == order.id}
        return {host: mine.get(host) for host in hosts}

    async with requested(store, kind, order, hosts):
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await store.wait_for(lambda: None not in reports().values(), timeout_s=timeout_s)
        return reports()


@asynccontextmanager
async def requested(store: Store, kind: RequestKind, order: HostRequest, hosts: Collection[str]) -> AsyncIterator[None]:
    """Keep a request in the database meanwhile. Raises Refused while another request of this kind is running."""
    await store.write(lambda: _propose_request(store, kind, order, hosts))
    current_requester.set(None)  # the cleanup below is not the user's change
    try:
        yield
    finally:
        await asyncio.shield(store.write(lambda: _propose_withdrawal(store, kind, order)))


def running_request(store: Store, kind: RequestKind) -> HostRequest | None:
    """Return the request of this kind that some central host is waiting for."""
    found = read_request(HostRequest, request_text(store.state, kind.mark))
    return found if found is not None and is_pending(found.until_s, time.time()) else None


def _propose_request(store: Store, kind: RequestKind, order: HostRequest, hosts: Collection[str]) -> Proposal[None]:
    running = running_request(store, kind)
    if running is not None and running.id != order.id:
        raise Refused(kind.busy_message, code="busy", hint="try again in a moment")
    return _propose(store, kind.mark, order.to_text(), hosts, kind.started_text)


def _propose_withdrawal(store: Store, kind: RequestKind, order: HostRequest) -> Proposal[None]:
    """Propose to delete a request, unless it has expired and another has replaced it."""
    is_there = request_text(store.state, kind.mark) == order.to_text()
    return _propose(store, kind.mark, "", (), kind.finished_text) if is_there else Proposal(None, None)


def _propose(store: Store, key: str, text: str, hosts: Collection[str], comment: str) -> Proposal[None]:
    txn = Transaction(comment)
    require_same_request(txn, store.state, key)
    set_request(txn, key, text, hosts)
    return Proposal(None, txn, lambda: request_text(store.state, key) == text)
