"""The endpoints behind `ovenbird events`: the event log as a list and as a stream. Also records refused requests.

Events have ids, so a client can resume a stream on any central host. Events from the last `MAX_DELAY_MS` may then be
repeated, because clocks differ and some events are recorded late. Clients discard ids that they have already seen.
"""

import asyncio
import json
import time
import zlib
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterable
from dataclasses import asdict
from typing import Annotated

from pydantic import Field
from starlette.requests import Request
from starlette.responses import Response, StreamingResponse

from ovenbird.api.http.auth import access_check
from ovenbird.api.http.boundary import BAD_REQUEST, DRY_RUN, REFUSED, Endpoint
from ovenbird.api.http.calls import Call, Permission
from ovenbird.api.http.replies import Query
from ovenbird.client.event_stream import MAX_DELAY_MS
from ovenbird.controller.service import ControllerService
from ovenbird.controller.store import event_log
from ovenbird.controller.store.records import EventRecord
from ovenbird.controller.store.state import StateChange
from ovenbird.controller.store.writer import Proposal
from ovenbird.model.errors import OvenbirdError, Refused, UserError
from ovenbird.model.replies import Reply
from ovenbird.ovsdb import Transaction

UnixMs = Annotated[int, Field(ge=0, description="Unix time in milliseconds.")]


class EventFilter(Query):
    """The events to list."""

    since_ms: UnixMs = 0


class StreamStart(Query):
    """Where the stream starts; by default, with the next event."""

    since_ms: UnixMs | None = None
    after: str = ""
    """An event id. The header Last-Event-ID overrides it."""


class Event(Reply):
    """An entry of the event log."""

    id: str
    at_ms: int
    host: str
    kind: str
    subject: str
    text: str
    by: str
    """The user, or "" if it happened automatically."""
    address: str
    """The user's IP address, or "" for a local user of `host`."""
    revision: int
    """0 if the desired state did not change."""


class Events(Reply):
    """Events, newest first."""

    events: list[Event]


STREAM_TYPE = "text/event-stream"
READ_S = 10.0
READY_S = 4.0
KEEPALIVE_S = 5.0
"""A stream sends a keepalive at least this often."""
MAX_BACKLOG = 1000
"""A client that falls this many events behind is disconnected. It can resume where it stopped."""
REFUSAL_INTERVAL_MS = 600_000
"""Identical refusals are recorded only once in this interval, because scripts retry."""
RECORD_TIMEOUT_S = 5.0


class EventCalls:
    """Handlers of the event endpoints."""

    def __init__(self, service: ControllerService) -> None:
        self._service = service
        self._store = service.store
        self._known = dict.fromkeys(map(event_id, self._store.state.events))
        self._readers: set[asyncio.Queue[EventRecord]] = set()
        self._record_tasks: set[asyncio.Task[None]] = set()
        self._store.subscribe(self._on_change)

    def _on_change(self, change: StateChange) -> None:
        # After a resynchronization, the replica delivers all events again.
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

    async def list_events(self, request: Request, query: EventFilter) -> Events:
        """List events, newest first.

        It works from the local replica while the database is unreachable. See `ovenbird docs events`.
        """
        await self._await_state()
        return {"events": [event_json(each) for each in reversed(self.since(query.since_ms))]}

    async def new_events(self) -> AsyncIterator[EventRecord]:
        """Yield each event from now on. It ends if the caller falls `MAX_BACKLOG` events behind."""
        reader = asyncio.Queue[EventRecord](MAX_BACKLOG)
        self._readers.add(reader)
        try:
            while reader in self._readers:
                yield await reader.get()
        finally:
            self._readers.discard(reader)

    def since(self, at_ms: int) -> list[EventRecord]:
        """Return the events since `at_ms`, oldest first."""
        return sorted((each for each in self._store.state.events if each.at_ms >= at_ms), key=lambda each: each.at_ms)

    async def stream(self, request: Request, query: StreamStart) -> Annotated[Response, STREAM_TYPE]:
        """Stream events as server-sent events (`text/event-stream`).

        The stream starts after the id in the header `Last-Event-ID` or in `after`, at `since_ms`, or else with the next
        event. After a disconnection, you can resume on any central host. Events from the last 10 seconds may then be
        repeated with the same ids.
        """
        last = request.headers.get("Last-Event-ID") or query.after
        await self._store.ready(READY_S)  # a partitioned host would send nothing; let the client try another
        await self._await_state()
        reader: asyncio.Queue[EventRecord] = asyncio.Queue(MAX_BACKLOG)
        self._readers.add(reader)  # a queue that is never read is dropped when it fills up
        missed: Iterable[EventRecord] = ()
        if last:
            missed = self.since(_time_in_id(last) - MAX_DELAY_MS)
        elif query.since_ms is not None:
            missed = self.since(query.since_ms)
        missed = [each for each in missed if event_id(each) != last]
        return StreamingResponse(
            self._stream_chunks(reader, missed, access_check(self._store)),
            media_type=STREAM_TYPE,
            headers={"Cache-Control": "no-store"},
        )

    async def _stream_chunks(
        self, reader: asyncio.Queue[EventRecord], missed: Iterable[EventRecord], is_authorized: Callable[[], bool]
    ) -> AsyncIterator[str]:
        try:
            yield ": events\n\n"
            for each in missed:
                yield _sse_message(each)
            while is_authorized() and reader in self._readers:
                try:
                    async with asyncio.timeout(KEEPALIVE_S):
                        event = await reader.get()
                except TimeoutError:
                    if not self._store.synced:
                        return
                    yield ": keepalive\n\n"
                else:
                    yield _sse_message(event) if is_authorized() else ""
        finally:
            self._readers.discard(reader)

    async def _await_state(self) -> None:
        if self._store.state.cluster is None:
            await self._store.ready(READY_S)

    # Refused requests.

    def recording_refusals(self, answering: Endpoint) -> Endpoint:
        """Wrap a mutating endpoint so that an event is recorded when a safety check refuses the request."""

        async def answered(request: Request) -> Response:
            answer = await answering(request)
            error, caller = getattr(request.state, REFUSED, None), event_log.current_requester.get()
            if error is not None and caller is not None and not getattr(request.state, DRY_RUN, False):
                self._record_refusal(error, caller)
            return answer

        return answered

    def _record_refusal(self, error: Refused, caller: event_log.Requester) -> None:
        text, since_ms = f"refused: {error.message}", int(1000 * time.time()) - REFUSAL_INTERVAL_MS
        if any(
            (each.by, each.text) == (caller.name, text)
            for each in self.since(since_ms)
            if each.at_ms < since_ms + 2 * REFUSAL_INTERVAL_MS
        ):
            return

        async def note() -> None:
            change = event_log.ChangeSummary(text=text, subject=error.subject, kind=event_log.REFUSED)
            try:
                await self._store.write(
                    lambda: Proposal(None, Transaction("a refusal"), summary=change), timeout_s=RECORD_TIMEOUT_S
                )
            except OvenbirdError:
                return  # the client has received the refusal in any case

        task = asyncio.create_task(note(), name="record a refusal")
        self._record_tasks.add(task)
        task.add_done_callback(self._record_tasks.discard)


def event_calls(events: EventCalls) -> list[Call]:
    """Return the event endpoints."""
    return [
        Call("/v1/events", events.list_events, Permission.READ, timeout_s=READ_S),
        Call("/v1/events/stream", events.stream, Permission.READ, timeout_s=None),
    ]


def event_id(event: EventRecord) -> str:
    """Return the id of an event, which is the same on every host."""
    content = "\n".join(map(str, (value for name, value in asdict(event).items() if name != "number")))
    return f"{event.at_ms}-{zlib.crc32(content.encode('utf-8', 'backslashreplace')):08x}"


def event_json(event: EventRecord) -> Event:
    """Return an event as JSON."""
    return {
        "id": event_id(event),
        "at_ms": event.at_ms,
        "host": event.host,
        "kind": event.kind,
        "subject": event.subject,
        "text": event.text,
        "by": event.by,
        "address": event.address,
        "revision": event.revision,
    }


def _sse_message(event: EventRecord) -> str:
    return f"id: {event_id(event)}\ndata: {json.dumps(event_json(event))}\n\n"


def _time_in_id(text: str) -> int:
    """Return the Unix time in milliseconds with which an event id starts."""
    at_ms = text.partition("-")[0]
    if not (at_ms.isascii() and at_ms.isdecimal() and len(at_ms) < 20):
        raise UserError('"after" and Last-Event-ID must be an event id', code=BAD_REQUEST)
    return int(at_ms)
