"""Lets concurrent readers of a resource share one response, so that their number costs the controller little."""

import asyncio
from collections.abc import Hashable
from functools import partial
from weakref import WeakValueDictionary

from starlette.requests import Request
from starlette.responses import Response

from ovenbird.api.http.boundary import Handler, as_response
from ovenbird.controller.store.event_log import Requester, current_requester, is_administrator
from ovenbird.process.shared_runs import SharedRuns

MAX_DELAY_S = 0.5
"""How long a reader may wait for the run of earlier readers to end, before its own begins."""


def shared(handler: Handler, *, timeout_s: float) -> Handler:
    """Wrap a handler whose response depends only on the URL, and on whether the user is an administrator.

    A reader still sees everything that has happened before its request.
    """
    runs = WeakValueDictionary[Hashable, SharedRuns[Response]]()

    async def run(request: Request, *, sees_all: bool) -> Response:
        current_requester.set(None if sees_all else Requester(name="", may_change=False))
        async with asyncio.timeout(timeout_s):  # it outlives the readers that give up
            return as_response(await handler(request))

    async def read(request: Request) -> Response:
        sees_all = is_administrator()
        own = SharedRuns(partial(run, request, sees_all=sees_all), max_delay_s=MAX_DELAY_S)
        key = request.scope["path"], request.scope["query_string"], sees_all
        found = await runs.setdefault(key, own).result()
        return Response(found.body, found.status_code, found.headers, found.media_type)  # callers add headers

    return read
