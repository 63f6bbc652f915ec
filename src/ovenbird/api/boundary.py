"""The HTTP boundary: sizes, deadlines, and every failure as JSON with the right status.

This is the one place of the API that may catch everything: whatever a handler raises becomes an answer, and what nobody
raised on purpose is logged with an id that the answer carries too.
"""

from __future__ import annotations

import asyncio
import json
import logging
import uuid
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response

from ovenbird.model.errors import Bug, OvenbirdError, Refused, Timeout, Unavailable, UserError

API_BUG = "api.bug"
MAX_BODY_BYTES = 32 * 1024 * 1024
"""Declarations of 100,000 ports take about 10 MB."""
LARGE_BODY_BYTES = 1024 * 1024
MAX_LARGE_REQUESTS = 4
"""Requests of more than `GREAT_BODY_BYTES` that are taken at once: reading one takes many times its size in memory."""
BODY_TIMEOUT_S = 30.0
METRICS_TYPE = "text/plain; version=0.0.4; charset=utf-8"
"""Prometheus' text format (its document "Exposition formats")."""
NOT_FOUND = "not_found"
"""Code of a UserError that means: there is no such thing."""
BAD_REQUEST = "bad_request"
"""Code of a request that no client of ours sends."""

REFUSED = "refused"
"""Key of a request's state: the `Refused` that it was answered with."""
DRY_RUN = "dry_run"
"""Key of a request's state: whether it only asks what would be done."""

_STATUS = {
    "not_known": 401,
    "access_unknown": 401,
    "access_ended": 401,
    "role": 403,
    "central_only": 403,
    "paused": 409,
    "too_many_requests": 429,
}
"""By code, of errors that HTTP has better words for."""

_LOG = logging.getLogger("ovenbird.api")
Handler = Callable[[Request], Awaitable[Any]]
Endpoint = Callable[[Request], Awaitable[Response]]


def http_status(error: OvenbirdError) -> int:
    """Return the HTTP status of an error."""
    if error.code in _STATUS:
        return _STATUS[error.code]
    match error:
        case UserError(code=code) if code == NOT_FOUND:
            return 404
        case UserError(code=code) if code == BAD_REQUEST:
            return 400
        case UserError():
            return 422
        case Refused():
            return 409
        case Bug():
            return 500
        case Timeout():
            return 504
    return 503


def json_response(data: Any, status: int = 200) -> Response:
    """Return data as JSON; half a character, which UTF-8 does not have, as JSON writes it."""
    text = json.dumps(data, ensure_ascii=False).encode("utf-8", "backslashreplace")
    return Response(text, status_code=status, media_type="application/json")


def health_response(is_so: bool, reason: str) -> Response:
    """Return the answer to a health check."""
    return json_response({"ok": is_so, "reason": reason}, 200 if is_so else 503)


def error_response(error: OvenbirdError) -> Response:
    """Return an error as the API tells it."""
    status = http_status(error)
    refused = json_response({"error": error.to_json()}, status)
    if status == 401:
        refused.headers["WWW-Authenticate"] = "Bearer"
    return refused


async def drain_body(request: Request) -> None:
    """Return when a request that is refused has come, or will not: a client that still sends hears no answer."""
    with suppress(ClientDisconnect, TimeoutError, RuntimeError):  # the last one: it was read already
        async with asyncio.timeout(BODY_TIMEOUT_S):
            async for _ in request.stream():
                pass


def endpoint(handler: Handler, *, timeout_s: float | None) -> Endpoint:
    """Return a handler of JSON, or of a whole answer, as an endpoint with a deadline (None: it keeps its own)."""

    async def guarded(request: Request) -> Response:
        try:
            async with asyncio.timeout(timeout_s):
                found = await handler(request)
                return found if isinstance(found, Response) else json_response(found)
        except OvenbirdError as error:
            if isinstance(error, Refused):
                setattr(request.state, REFUSED, error)
            return error_response(error)
        except TimeoutError:
            message = f"{request.method} {request.url.path} took longer than {timeout_s:g} s"
            return error_response(Timeout(message, hint="see `ovenbird status`: a database may be without quorum"))
        except ClientDisconnect:
            return Response(status_code=400)  # nobody hears it
        except asyncio.CancelledError:  # the agent ends, and waits for this answer alone
            return error_response(_shutdown_error(request))
        except Exception as error:  # the boundary: a client must get an answer, and we must get to know
            return error_response(_bug(request, error))
        finally:
            _large_requests.discard(id(request))

    return guarded


def _shutdown_error(request: Request) -> OvenbirdError:
    """Return what a client hears whose request was not done when the agent was told to end."""
    if request.method == "GET":
        return Unavailable("the agent of this host ends", hint="ask another central host")
    return Timeout(
        "the agent of this host ended before the change was confirmed: it may or may not have been made",
        code="outcome_unknown",
        hint="the same again does no harm: what was made already is left unchanged",
    )


_large_requests: set[int] = set()
"""Great requests that are being answered."""


def _acquire_large_slot(request: Request) -> None:
    """Let a request be a great one; raises Unavailable while there are enough of them."""
    if id(request) not in _large_requests and len(_large_requests) >= MAX_LARGE_REQUESTS:
        size = f"{LARGE_BODY_BYTES // 1024 // 1024} MiB"
        raise Unavailable(
            f"{MAX_LARGE_REQUESTS} requests of more than {size} are being answered, and no more are taken at once",
            code="too_many_great_requests",
            hint="try again once they are done: changes are made one after the other in any case",
        )
    _large_requests.add(id(request))


def _bug(request: Request, error: Exception) -> Bug:
    number = uuid.uuid4().hex[:12]
    _LOG.exception("%s id=%s %s %s", API_BUG, number, request.method, request.url.path, exc_info=error)
    return Bug(
        f"{request.method} {request.url.path} failed: {type(error).__name__}",
        evidence=f"id {number}",
        hint="this is a bug of Ovenbird; the agent's log on this host has the details under that id",
    )


async def on_http_exception(request: Request, error: Exception) -> Response:
    """Tell what the router refuses (unknown path or method) as JSON too."""
    status = error.status_code if isinstance(error, HTTPException) else 500
    code = NOT_FOUND if status == 404 else BAD_REQUEST
    told = UserError(f"{request.method} {request.url.path}: {error}", code=code)
    return json_response({"error": told.to_json()}, status)


async def json_body(request: Request, *, max_bytes: int = MAX_BODY_BYTES) -> dict[str, Any]:
    """Return the request's JSON object; raises UserError `bad_request` when it is too large, late or malformed."""
    body = bytearray()
    try:
        async with asyncio.timeout(BODY_TIMEOUT_S):
            async for chunk in request.stream():
                body += chunk
                if len(body) > max_bytes:
                    raise _too_large(max_bytes)
                if len(body) > LARGE_BODY_BYTES:
                    _acquire_large_slot(request)
    except TimeoutError:
        raise UserError(f"the request did not arrive within {BODY_TIMEOUT_S:g} s", code=BAD_REQUEST) from None
    try:
        data = await asyncio.to_thread(json.loads, body) if len(body) > LARGE_BODY_BYTES else json.loads(body)
    except ValueError as error:
        raise UserError(f"the request is not JSON: {error}", code=BAD_REQUEST) from None
    except RecursionError:
        raise UserError("the request has too many brackets within each other", code=BAD_REQUEST) from None
    if not isinstance(data, dict):
        raise UserError("the request is not a JSON object", code=BAD_REQUEST)
    setattr(request.state, DRY_RUN, data.get("dry_run") is True)
    return data


def _too_large(max_bytes: int) -> UserError:
    if max_bytes < 2**20:
        return UserError(f"the request is larger than {max_bytes // 2**10} KiB", code=BAD_REQUEST)
    return UserError(f"the request is larger than {max_bytes // 2**20} MiB", code=BAD_REQUEST, hint="apply it in parts")


def field(data: dict[str, Any], name: str, *types: type, default: Any = ...) -> Any:
    """Return a field of a request; raises UserError `bad_request` when it is missing or of another type."""
    value = data.get(name, default)
    if value is ...:
        raise UserError(f'the request lacks "{name}"', code=BAD_REQUEST)
    good = isinstance(value, types) and not (isinstance(value, bool) and bool not in types)
    if not good and value is not default:
        wanted = " or ".join(each.__name__ for each in types)
        raise UserError(f'"{name}" of the request must be {wanted}', code=BAD_REQUEST)
    return value
