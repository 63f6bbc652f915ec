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

from ovenbird.api.access import check_schema_supported
from ovenbird.api.boundary import BAD_REQUEST, DRY_RUN, REFUSED, Endpoint
from ovenbird.api.calls import Call, Permission
from ovenbird.client.event_stream import MAX_DELAY_MS
from ovenbird.controller.declared import event_log
from ovenbird.controller.declared.records import EventRecord
from ovenbird.controller.declared.state import StateChange
from ovenbird.controller.declared.writer import Proposal
from ovenbird.controller.service import ControllerService
from ovenbird.model.errors import OvenbirdError, Refused, UserError
from ovenbird.ovsdb import Transaction

READ_S = 10.0
READY_S = 4.0
KEEPALIVE_S = 5.0
"""A stream says at least so often that it is still there."""
MAX_BACKLOG = 1000
"""A reader that is so many events behind is let go; it can go on where it was."""
REFUSAL_INTERVAL_MS = 600_000
"""The same refusal is noted once within this time: scripts try again and again."""
RECORD_TIMEOUT_S = 5.0


class EventCalls:
    """The handlers, over one service."""

    def __init__(self, service: ControllerService) -> None:
        self._service = service
        self._store = service.store
        self._known = dict.fromkeys(map(event_id, self._store.state.events))
        self._readers: set[asyncio.Queue[EventRecord]] = set()
        self._record_tasks: set[asyncio.Task[None]] = set()
        self._store.subscribe(self._on_change)

    def _on_change(self, change: StateChange) -> None:
        # A copy that is made anew brings all events again.
        new = {event_id(each): each for each in change.events}
        for each in (each for key, each in new.items() if key not in self._known):
            for reader in tuple(self._readers):
                if reader.full():
                    self._readers.discard(reader)
                else:
                    reader.put_nowait(each)
        self._known |= dict.fromkeys(new)
        most = 2 * (event_log.MAX_CHANGE_EVENTS + event_log.MAX_OTHER_EVENTS)
        if len(self._known) > most:
            self._known = dict.fromkeys(deque(self._known, maxlen=most // 2))

    async def list_events(self, request: Request) -> Any:
        """List what has happened, newest first; also while the database cannot be asked."""
        since_ms = _milliseconds(request.query_params.get("since_ms", "0"))
        await self._check_schema_supported()
        return {"events": [event_json(each) for each in reversed(self.since(since_ms))]}

    def since(self, at_ms: int) -> list[EventRecord]:
        """Return the events since then, oldest first."""
        return sorted((each for each in self._store.state.events if each.at_ms >= at_ms), key=lambda each: each.at_ms)

    async def stream(self, request: Request) -> Response:
        """Tell each event as it happens, as server-sent events; after `Last-Event-ID`, or since `since_ms`."""
        last = request.headers.get("Last-Event-ID") or request.query_params.get("after", "")
        since = request.query_params.get("since_ms", "")
        await self._store.ready(READY_S)  # a host that is cut off would be silent: let another one be asked
        await self._check_schema_supported()
        reader: asyncio.Queue[EventRecord] = asyncio.Queue(MAX_BACKLOG)
        self._readers.add(reader)  # one that is never read is let go when it is full
        missed: Iterable[EventRecord] = ()
        if last:
            missed = self.since(_milliseconds(last.partition("-")[0]) - MAX_DELAY_MS)
        elif since:
            missed = self.since(_milliseconds(since))
        missed = [each for each in missed if event_id(each) != last]
        return StreamingResponse(
            self._stream_chunks(reader, missed, self._access_check()),
            media_type="text/event-stream",
            headers={"Cache-Control": "no-store"},
        )

    async def _stream_chunks(
        self, reader: asyncio.Queue[EventRecord], missed: Iterable[EventRecord], still_counts: Callable[[], bool]
    ) -> AsyncIterator[str]:
        try:
            yield ": events\n\n"
            for each in missed:
                yield _sse_message(each)
            while still_counts() and reader in self._readers:
                try:
                    async with asyncio.timeout(KEEPALIVE_S):
                        event = await reader.get()
                except TimeoutError:
                    if not self._store.synced:
                        return
                    yield ": still here\n\n"
                else:
                    yield _sse_message(event) if still_counts() else ""
        finally:
            self._readers.discard(reader)

    def _access_check(self) -> Callable[[], bool]:
        """Return what tells whether the person who asks still has the access of now."""
        who, access = event_log.current_requester.get(), self._store.state.access
        if who is None or not who.address:
            return lambda: True
        person = access.get(who.name)
        return lambda: (
            person is not None and self._store.state.access.get(who.name) == person and person.expires_s > time.time()
        )

    async def _check_schema_supported(self) -> None:
        if self._store.state.cluster is None:
            await self._store.ready(READY_S)
        check_schema_supported(self._service)

    # What was refused.

    def recording_refusals(self, answering: Endpoint) -> Endpoint:
        """Return a call that changes something, with a note for everybody when a safety rule has refused it."""

        async def answered(request: Request) -> Response:
            answer = await answering(request)
            error, who = getattr(request.state, REFUSED, None), event_log.current_requester.get()
            if error is not None and who is not None and not getattr(request.state, DRY_RUN, False):
                self._record_refusal(error, who)
            return answer

        return answered

    def _record_refusal(self, error: Refused, who: event_log.Requester) -> None:
        text, since_ms = f"refused: {error.message}", int(1000 * time.time()) - REFUSAL_INTERVAL_MS
        if any((each.by, each.text) == (who.name, text) for each in self.since(since_ms)):
            return

        async def note() -> None:
            deed = event_log.ChangeSummary(text=text, subject=error.subject, kind=event_log.REFUSED)
            try:
                await self._store.write(
                    lambda: Proposal(None, Transaction("a refusal"), summary=deed), timeout_s=RECORD_TIMEOUT_S
                )
            except OvenbirdError:
                return  # who was refused has been told

        task = asyncio.create_task(note(), name="note a refusal")
        self._record_tasks.add(task)
        task.add_done_callback(self._record_tasks.discard)


def event_calls(events: EventCalls) -> list[Call]:
    """Return the calls about events."""
    return [
        Call("/v1/events", events.list_events, Permission.READ, timeout_s=READ_S, query=("since_ms",)),
        Call("/v1/events/stream", events.stream, Permission.READ, timeout_s=None, query=("since_ms", "after")),
    ]


def event_id(event: EventRecord) -> str:
    """Return the name of an event, which is the same at every host."""
    told = "\n".join(map(str, asdict(event).values()))
    return f"{event.at_ms}-{zlib.crc32(told.encode('utf-8', 'backslashreplace')):08x}"


def event_json(event: EventRecord) -> dict[str, Any]:
    """Return an event as the API tells it."""
    return {"id": event_id(event), **asdict(event)}


def _sse_message(event: EventRecord) -> str:
    return f"id: {event_id(event)}\ndata: {json.dumps(event_json(event))}\n\n"


def _milliseconds(text: str) -> int:
    if not text.isascii() or not text.isdecimal():
        raise UserError('"since_ms" must be milliseconds since 1970, and an id that of an event', code=BAD_REQUEST)
    return int(text)
