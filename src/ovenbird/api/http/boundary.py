"""The HTTP boundary: size limits, deadlines, and conversion of every failure to JSON with the right status.

This is the only place in the API that may catch all exceptions. An unexpected exception is logged with an id, and the
response contains the same id.
"""

import asyncio
import json
import logging
import uuid
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import fields
from enum import Enum
from typing import TYPE_CHECKING, Any, cast

from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response

from ovenbird.model.errors import Bug, OvenbirdError, Refused, Timeout, Unavailable, UserError, storage_error
from ovenbird.model.replies import Error, Failure, HealthCheck, Reply

if TYPE_CHECKING:
    from _typeshed import DataclassInstance

API_BUG = "api.bug"
LARGE_BODY_BYTES = 1024 * 1024
MAX_LARGE_REQUESTS = 4
"""Maximum number of concurrent requests above `LARGE_BODY_BYTES`: parsing one takes many times its size in memory."""
BODY_TIMEOUT_S = 30.0
METRICS_TYPE = "text/plain; version=0.0.4; charset=utf-8"
"""The Prometheus text format (see "Exposition formats" in its documentation)."""
NOT_FOUND = "not_found"
"""Code of a UserError for something that does not exist."""
BAD_REQUEST = "bad_request"
"""Code of a malformed request, which Ovenbird's own client never sends."""

REFUSED = "refused"
"""Key in the request state: the `Refused` error that the request ended with."""
DRY_RUN = "dry_run"
"""Key in the request state: whether the request is a dry run."""

_STATUS = {
    "not_known": 401,
    "access_unknown": 401,
    "access_ended": 401,
    "role": 403,
    "central_only": 403,
    "outside_sets": 403,
    "paused": 409,
    "too_many_requests": 429,
}
"""Error codes that have a more specific HTTP status than their class."""

_LOG = logging.getLogger("ovenbird.api")
type Result = "Reply | DataclassInstance | Response"
"""What a handler may return."""
Handler = Callable[[Request], Awaitable[Result]]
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


def json_text(data: Reply | DataclassInstance, *, ensure_ascii: bool = False) -> str:
    """Return a reply as JSON."""
    return json.dumps(data, ensure_ascii=ensure_ascii, default=_plain)


def _plain(value: Any) -> Any:
    """Convert an enum or a dataclass, which replies may contain."""
    return value.value if isinstance(value, Enum) else {each.name: getattr(value, each.name) for each in fields(value)}


class JsonResponse[R: "Reply | DataclassInstance"](Response):
    """A reply of type `R`, for a handler that sets the status or a header, or that encodes in a thread."""

    media_type = "application/json"

    def __init__(self, data: R, status: int = 200) -> None:
        # Lone surrogates, which UTF-8 cannot encode, are written as JSON escapes.
        super().__init__(json_text(data).encode("utf-8", "backslashreplace"), status_code=status)


def as_response(result: Result) -> Response:
    """Return what a handler has returned as a response."""
    return result if isinstance(result, Response) else JsonResponse(result)


def health_response(is_ok: bool, reason: str) -> JsonResponse[HealthCheck]:
    """Return the response to a health check."""
    return JsonResponse({"ok": is_ok, "reason": reason}, 200 if is_ok else 503)


def error_response(error: OvenbirdError) -> Response:
    """Return an error as a JSON response."""
    status = http_status(error)
    refused = _failure(error, status)
    if status == 401:
        refused.headers["WWW-Authenticate"] = "Bearer"
    return refused


def _failure(error: OvenbirdError, status: int) -> JsonResponse[Failure]:
    return JsonResponse({"error": cast("Error", error.to_json())}, status)


async def drain_body(request: Request) -> None:
    """Read and discard the body of a refused request: a client that is still sending does not see the response."""
    with suppress(ClientDisconnect, TimeoutError, RuntimeError):  # RuntimeError: the body was already read
        async with asyncio.timeout(BODY_TIMEOUT_S):
            async for _ in request.stream():
                pass


def endpoint(handler: Handler, *, timeout_s: float | None) -> Endpoint:
    """Wrap a handler in an endpoint with a deadline and error handling.

    The handler returns a reply or a complete response. With `timeout_s=None` it enforces its own deadline.
    """

    async def guarded(request: Request) -> Response:
        try:
            async with asyncio.timeout(timeout_s):
                return as_response(await handler(request))
        except OvenbirdError as error:
            if isinstance(error, Refused):
                setattr(request.state, REFUSED, error)
            return error_response(error)
        except TimeoutError:
            message = f"{request.method} {request.url.path} took longer than {timeout_s:g} s"
            return error_response(Timeout(message, hint="see `ovenbird status`: a database may have lost quorum"))
        except ClientDisconnect:
            return Response(status_code=400)  # the client is gone
        except asyncio.CancelledError:  # the agent is stopping and waits only for this response
            return error_response(_shutdown_error(request))
        except Exception as error:  # the client must get a response, and the bug must be logged
            return error_response(storage_error(error) or _bug(request, error))
        finally:
            _large_requests.discard(id(request))

    return guarded


def _shutdown_error(request: Request) -> OvenbirdError:
    """Return the error for a request that was still running when the agent began to shut down."""
    if request.method == "GET":
        return Unavailable("the agent on this host is shutting down", hint="try another central host")
    return Timeout(
        "the agent on this host stopped before the change was confirmed; it may or may not have been applied",
        code="outcome_unknown",
        hint="it is safe to retry: whatever was already applied is left unchanged",
    )


_large_requests: set[int] = set()
"""Ids of the large requests in progress."""


def _acquire_large_slot(request: Request) -> None:
    """Reserve a slot for a large request. Raises Unavailable if all slots are in use."""
    if id(request) not in _large_requests and len(_large_requests) >= MAX_LARGE_REQUESTS:
        size = f"{LARGE_BODY_BYTES // 1024 // 1024} MiB"
        raise Unavailable(
            f"the limit of {MAX_LARGE_REQUESTS} concurrent requests larger than {size} has been reached",
            code="too_many_great_requests",
            hint="try again when they have finished; changes are applied one at a time in any case",
        )
    _large_requests.add(id(request))


def _bug(request: Request, error: Exception) -> Bug:
    number = uuid.uuid4().hex[:12]
    _LOG.exception("%s id=%s %s %s", API_BUG, number, request.method, request.url.path, exc_info=error)
    return Bug(
        f"{request.method} {request.url.path} failed: {type(error).__name__}",
        evidence=f"id {number}",
        hint="this is a bug in Ovenbird; search the agent's log on this host for the id",
    )


async def on_http_exception(request: Request, error: Exception) -> Response:
    """Return routing errors (unknown path or method) as JSON too."""
    status = error.status_code if isinstance(error, HTTPException) else 500
    code = NOT_FOUND if status == 404 else BAD_REQUEST
    user_error = UserError(f"{request.method} {request.url.path}: {error}", code=code)
    return _failure(user_error, status)


async def read_body(request: Request, max_bytes: int) -> bytearray:
    """Return the body of a request. Raises UserError `bad_request` if it is too large or late."""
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
    return body


def parse_json(body: bytes | bytearray) -> dict[str, Any]:
    """Return the JSON object in a body. Raises UserError `bad_request` if it is malformed."""
    try:
        data = json.loads(body)
    except ValueError as error:
        raise UserError(f"the request is not JSON: {error}", code=BAD_REQUEST) from None
    except RecursionError:
        raise UserError("the request's JSON is nested too deeply", code=BAD_REQUEST) from None
    if not isinstance(data, dict):
        raise UserError("the request is not a JSON object", code=BAD_REQUEST)
    return data


def _too_large(max_bytes: int) -> UserError:
    if max_bytes < 2**20:
        return UserError(f"the request is larger than {max_bytes // 2**10} KiB", code=BAD_REQUEST)
    return UserError(
        f"the request is larger than {max_bytes // 2**20} MiB", code=BAD_REQUEST, hint="apply it in smaller parts"
    )
