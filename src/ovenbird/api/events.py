"""What has happened, as a list and as a stream, and the notes of what was refused: the calls behind `ovenbird events`.

A stream can be taken up again, at any central host: events have ids. What came within the last `LATE_MS` may come
twice then, because hosts' clocks differ and some events are told a little later; who reads drops ids that it knows.
"""

from __future__ import annotations

import asyncio
import json
import time
import zlib
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterable
from dataclasses import asdict
from typing import Any

from starlette.requests import Request
from starlette.responses import Response, StreamingResponse

from ovenbird.api.access import check_able
from ovenbird.api.boundary import BAD_REQUEST, DRY_RUN, REFUSED, Endpoint
from ovenbird.api.calls import Call, Right
from ovenbird.client.following import LATE_MS
from ovenbird.controller.declared import journal
from ovenbird.controller.declared.records import EventRecord
from ovenbird.controller.declared.state import StateChange
from ovenbird.controller.declared.writer import Proposal
from ovenbird.controller.service import ControllerService
from ovenbird.model.errors import OvenbirdError, Refused, UserError
from ovenbird.ovsdb import Transaction

READ_S = 10.0
READY_S = 4.0
QUIET_S = 5.0
"""A stream says at least so often that it is still there."""
BEHIND = 1000
"""A reader that is so many events behind is let go; it can go on where it was."""
ONCE_IN_MS = 600_000
"""The same refusal is noted once within this time: scripts try again and again."""
NOTE_S = 5.0


class EventCalls:
    """The handlers, over one service."""

    def __init__(self, service: ControllerService) -> None:
        self._service = service
        self._store = service.store
        self._known = dict.fromkeys(map(id_of, self._store.state.events))
        self._readers: set[asyncio.Queue[EventRecord]] = set()
        self._notes: set[asyncio.Task[None]] = set()
        self._store.subscribe(self._note)

    def _note(self, change: StateChange) -> None:
        # A copy that is made anew brings all events again.
        new = {id_of(each): each for each in change.events}
        for each in (each for key, each in new.items() if key not in self._known):
            for reader in tuple(self._readers):
                if reader.full():
                    self._readers.discard(reader)
                else:
                    reader.put_nowait(each)
        self._known |= dict.fromkeys(new)
        most = 2 * (journal.KEPT + journal.KEPT_OTHERS)
        if len(self._known) > most:
            self._known = dict.fromkeys(deque(self._known, maxlen=most // 2))

    async def listed(self, request: Request) -> Any:
        """List what has happened, newest first; also while the database cannot be asked."""
        since_ms = _milliseconds(request.query_params.get("since_ms", "0"))
        await self._check_able()
        return {"events": [event_json(each) for each in reversed(self.since(since_ms))]}

    def since(self, at_ms: int) -> list[EventRecord]:
        """Return the events since then, oldest first."""
        return sorted((each for each in self._store.state.events if each.at_ms >= at_ms), key=lambda each: each.at_ms)

    async def stream(self, request: Request) -> Response:
        """Tell each event as it happens, as server-sent events; after `Last-Event-ID`, or since `since_ms`."""
        last = request.headers.get("Last-Event-ID") or request.query_params.get("after", "")
        since = request.query_params.get("since_ms", "")
        await self._store.ready(READY_S)  # a host that is cut off would be silent: let another one be asked
        await self._check_able()
        reader: asyncio.Queue[EventRecord] = asyncio.Queue(BEHIND)
        self._readers.add(reader)  # one that is never read is let go when it is full
        missed: Iterable[EventRecord] = ()
        if last:
            missed = self.since(_milliseconds(last.partition("-")[0]) - LATE_MS)
        elif since:
            missed = self.since(_milliseconds(since))
        missed = [each for each in missed if id_of(each) != last]
        return StreamingResponse(
            self._told(reader, missed, self._standing()),
            media_type="text/event-stream",
            headers={"Cache-Control": "no-store"},
        )

    async def _told(
        self, reader: asyncio.Queue[EventRecord], missed: Iterable[EventRecord], still_counts: Callable[[], bool]
    ) -> AsyncIterator[str]:
        try:
            yield ": events\n\n"
            for each in missed:
                yield _sent(each)
            while still_counts() and reader in self._readers:
                try:
                    async with asyncio.timeout(QUIET_S):
                        event = await reader.get()
                except TimeoutError:
                    if not self._store.synced:
                        return
                    yield ": still here\n\n"
                else:
                    yield _sent(event) if still_counts() else ""
        finally:
            self._readers.discard(reader)

    def _standing(self) -> Callable[[], bool]:
        """Return what tells whether the person who asks still has the access of now."""
        who, access = journal.asker.get(), self._store.state.access
        if who is None or not who.address:
            return lambda: True
        person = access.get(who.name)
        return lambda: (
            person is not None and self._store.state.access.get(who.name) == person and person.expires_s > time.time()
        )

    async def _check_able(self) -> None:
        if self._store.state.cluster is None:
            await self._store.ready(READY_S)
        check_able(self._service)

    # What was refused.

    def noting(self, answering: Endpoint) -> Endpoint:
        """Return a call that changes something, with a note for everybody when a safety rule has refused it."""

        async def answered(request: Request) -> Response:
            answer = await answering(request)
            error, who = getattr(request.state, REFUSED, None), journal.asker.get()
            if error is not None and who is not None and not getattr(request.state, DRY_RUN, False):
                self._refused(error, who)
            return answer

        return answered

    def _refused(self, error: Refused, who: journal.Asker) -> None:
        text, since_ms = f"refused: {error.message}", int(1000 * time.time()) - ONCE_IN_MS
        if any((each.by, each.text) == (who.name, text) for each in self.since(since_ms)):
            return

        async def note() -> None:
            deed = journal.Deed(text=text, subject=error.subject, kind=journal.REFUSED)
            try:
                await self._store.write(lambda: Proposal(None, Transaction("a refusal"), deed=deed), timeout_s=NOTE_S)
            except OvenbirdError:
                return  # who was refused has been told

        task = asyncio.create_task(note(), name="note a refusal")
        self._notes.add(task)
        task.add_done_callback(self._notes.discard)


def event_calls(events: EventCalls) -> list[Call]:
    """Return the calls about events."""
    return [
        Call("/v1/events", events.listed, Right.READ, timeout_s=READ_S, query=("since_ms",)),
        Call("/v1/events/stream", events.stream, Right.READ, timeout_s=None, query=("since_ms", "after")),
    ]


def id_of(event: EventRecord) -> str:
    """Return the name of an event, which is the same at every host."""
    told = "\n".join(map(str, asdict(event).values()))
    return f"{event.at_ms}-{zlib.crc32(told.encode('utf-8', 'backslashreplace')):08x}"


def event_json(event: EventRecord) -> dict[str, Any]:
    """Return an event as the API tells it."""
    return {"id": id_of(event), **asdict(event)}


def _sent(event: EventRecord) -> str:
    return f"id: {id_of(event)}\ndata: {json.dumps(event_json(event))}\n\n"


def _milliseconds(text: str) -> int:
    if not text.isascii() or not text.isdecimal():
        raise UserError('"since_ms" must be milliseconds since 1970, and an id that of an event', code=BAD_REQUEST)
    return int(text)
