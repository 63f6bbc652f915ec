"""Asks all hosts at once: an order as a mark that they follow (`model.host_requests`), their answers in their facts."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from typing import Protocol, TypeVar
from uuid import uuid4

from ovenbird.controller.declared.event_log import current_requester
from ovenbird.controller.declared.maintenance_requests import drop_mark, put_mark
from ovenbird.controller.declared.store import Store
from ovenbird.controller.declared.writer import Proposal
from ovenbird.model.errors import Refused
from ovenbird.model.facts import HostFacts
from ovenbird.model.host_requests import HostRequest, read_request


class Report(Protocol):
    """What a host answers."""

    @property
    def id(self) -> str:
        """Of the order."""

    @property
    def trouble(self) -> str:
        """Why it could not do it."""


R = TypeVar("R", bound=Report)


@dataclass(frozen=True, slots=True, kw_only=True)
class RequestKind:
    """One sort of questions; hosts get one of a sort at a time."""

    mark: str
    started_text: str
    """What the hosts do then, in the past tense, for the events."""
    finished_text: str
    busy_message: str
    """What is said while somebody else asks."""


async def request_from_hosts(
    store: Store,
    asking: RequestKind,
    make: Callable[..., HostRequest],
    hosts: Collection[str],
    told: Callable[[HostFacts], R | None],
    *,
    timeout_s: float,
) -> Mapping[str, R | None]:
    """Return each host's answer, None of those that give none in time. Raises Refused while somebody else asks.

    `make` makes the order, and gets what every order has.
    """
    order = make(id=uuid4().hex[:12], until_s=int(time.time() + 2 * timeout_s))

    def reports() -> dict[str, R | None]:
        found = {host: told(store.state.nodes[host].facts) for host in hosts if host in store.state.nodes}
        mine = {host: each for host, each in found.items() if each is not None and each.id == order.id}
        return {host: mine.get(host) for host in hosts}

    await store.write(lambda: _propose_request(store, asking, order))
    current_requester.set(None)  # what follows is tidying up
    try:
        async with asyncio.timeout(timeout_s):
            await store.wait_for(lambda: None not in reports().values(), timeout_s=timeout_s)
    except TimeoutError:
        pass
    finally:
        found = reports()
        await asyncio.shield(store.write(lambda: drop_mark(store.state, asking.mark, asking.finished_text)))
    return found


def _propose_request(store: Store, asking: RequestKind, order: HostRequest) -> Proposal[None]:
    marks = store.state.cluster.marks if store.state.cluster is not None else None
    if marks is None:
        message = "this cluster's Ovenbird database is of an older version, and has no place for orders"
        raise Refused(message, code="older_database", hint="upgrade Ovenbird on all central hosts")
    there = read_request(HostRequest, marks.get(asking.mark, ""))
    if there is not None and there.id != order.id and there.until_s > time.time():
        raise Refused(asking.busy_message, code="busy", hint="try again in a moment")
    return put_mark(store.state, asking.mark, order.to_text(), asking.started_text)
