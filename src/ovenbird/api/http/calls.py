"""API endpoints: each has a path, a handler and the permission that remote clients need.

On a central host's Unix socket, anyone who can open the socket may call every endpoint (`ovenbird.api.server`).
"""

import inspect
import re
from collections import Counter
from collections.abc import Awaitable, Callable, Collection
from dataclasses import is_dataclass
from enum import Enum
from types import UnionType
from typing import Annotated, Any, Union, get_args, get_origin, get_type_hints, is_typeddict

from pydantic import BaseModel, ValidationError
from pydantic_core import ErrorDetails
from starlette.requests import Request
from starlette.routing import Route

from ovenbird.api.http.boundary import (
    BAD_REQUEST,
    DRY_RUN,
    LARGE_BODY_BYTES,
    Handler,
    JsonResponse,
    Result,
    endpoint,
    parse_json,
    read_body,
)
from ovenbird.api.http.replies import Body, Query
from ovenbird.api.http.shared_reads import shared
from ovenbird.controller.store.event_log import current_requester
from ovenbird.model.errors import Problem, Refused, UserError
from ovenbird.model.input.explain import did_you_mean, explain_one, field_text, fields_at
from ovenbird.process.background import CHANGING

MAX_PROBLEMS = 50
MAX_TEXT = 200
"""Limit for a key or message, which may quote the request."""
MAX_UNUSED_BODY_BYTES = 64 * 1024


async def validated(request: Request, body: type[Body] | None, query: type[Query] | None) -> dict[str, Any]:
    """Return a handler's arguments `body` and `query`, if it has them. Raises UserError `bad_request`."""
    raw: bytes | bytearray = b""
    if body is not None or request.method not in ("GET", "HEAD"):  # a DELETE must not ignore {"dry_run": true}
        raw = await read_body(request, body.max_bytes if body else MAX_UNUSED_BODY_BYTES)
    if len(raw) > LARGE_BODY_BYTES:
        return await CHANGING.run(_validate, request, raw, body, query)
    return _validate(request, raw, body, query)


def _validate(
    request: Request, raw: bytes | bytearray, body: type[Body] | None, query: type[Query] | None
) -> dict[str, Any]:
    parts: dict[str, tuple[type[BaseModel], dict[str, Any]]] = {}
    problems: list[Problem] = []
    if body is not None or raw:
        parts["body"] = body or Body, parse_json(raw)
    # Browsers, load balancers and monitoring systems add their own parameters to the paths outside /v1.
    if query is not None or (request.query_params and request.url.path.startswith("/v1/")):
        known, given = fields_at(query or Query, ()), request.query_params.multi_items()
        parts["query"] = query or Query, {key: value for key, value in given if value or key not in known}
        repeated = [key for key, count in Counter(key for key, _ in given).items() if count > 1 and key in known]
        problems += [Problem(message=f"query parameter {key!r} is given more than once") for key in repeated]
    arguments, count = {}, len(problems)
    for part, (model, data) in parts.items():
        try:
            arguments[part] = model.model_validate(data)
        except ValidationError as error:
            count += error.error_count()
            problems += [_problem(each, model, body) for each in error.errors(include_url=False)[:MAX_PROBLEMS]]
    if problems:
        raise UserError(
            f"the request to {request.method} {request.url.path} is not valid; nothing was changed",
            code=BAD_REQUEST,
            evidence=f"{count} problems, of which the first {MAX_PROBLEMS} are listed" if count > MAX_PROBLEMS else "",
            hint="see `ovenbird docs api`; if the client is newer than this host, upgrade the host first",
            problems=problems[:MAX_PROBLEMS],
        )
    return {part: arguments[part] for part, model in (("body", body), ("query", query)) if model is not None}


def _problem(error: ErrorDetails, model: type[BaseModel], body: type[Body] | None) -> Problem:
    path, is_query = error["loc"], issubclass(model, Query)
    if error["type"] != "extra_forbidden":
        _, message, _ = explain_one(error, model)  # its hints are about YAML
        return Problem(message=(f"query parameter {message}" if is_query and path else message)[:MAX_TEXT])
    in_body = fields_at(body, ()) if body is not None and (is_query or len(path) > 1) else ()
    return Problem(
        message=f"unknown {'query parameter' if is_query else 'key'} {field_text(path)}"[:MAX_TEXT],
        hint=_unknown_key_hint(str(path[-1])[:MAX_TEXT], fields_at(model, path[:-1]), in_body),
    )


def _unknown_key_hint(key: str, known: Collection[str], in_body: Collection[str]) -> str:
    """Return the hint for a key that is not in `known`. `in_body` are the top-level keys, if the key is elsewhere."""
    if same := next((each for each in known if _letters(each) == _letters(key)), ""):
        return f"did you mean {same!r}?"
    if same := next((each for each in in_body if _letters(each) == _letters(key)), ""):
        return f"{same!r} belongs at the top level of the JSON body"
    if _letters(key) == "dryrun":
        return "this endpoint has no dry run"
    return did_you_mean(key, known) or "this endpoint takes none"


def _letters(key: str) -> str:
    return re.sub(r"[-_ .]", "", key).lower()


class Permission(Enum):
    """The permission that a remote client needs for an endpoint. It is independent of the HTTP method."""

    NONE = "none"
    """No permission: the endpoint is public or authenticates the request itself, as the join endpoints do."""
    MONITOR = "monitor"
    """Cluster hosts, monitoring systems, and users with any role."""
    READ = "read"
    """Users with any role."""
    OBJECTS = "objects"
    """Users with the role `operate`, even if they are limited to sets. For a dry run, users with any role."""
    OPERATE = "operate"
    """Users with the role `operate` who are not limited to sets."""
    CENTRAL = "central"
    """Only local users of a central host: a user whose access can be revoked must not be able to grant access."""


def new_token_hint(name: str, role: str) -> str:
    """Return how a user gets a token with a role."""
    return f"run `ovenbird access add {name} --role {role}` on a central host to get a new token for `ovenbird login`"


def read_only(name: str) -> Refused:
    """Return the error for a change by a user with the role `read`."""
    message = f"{name} has read-only access; nothing was changed"
    return Refused(message, code="role", subject=name, hint=new_token_hint(name, "operate"))


class Call(Route):
    """One endpoint. Every endpoint must name its permission.

    The handler gets the request, and the validated `body` and `query` if it has parameters with these names. Their
    annotations are the models. Its return annotation is the response that OpenAPI publishes:
    a reply, a union of replies, `JsonResponse[REPLY]` or `Annotated[Response, MEDIA_TYPE]`. Its docstring is the
    endpoint's description in the manual. `around` wraps both validation and the handler.

    Concurrent readers share the response to a GET, unless it `is_personal`. The handler then sees no user's name.
    """

    def __init__(
        self,
        path: str,
        handler: Callable[..., Awaitable[Result]],
        right: Permission,
        *,
        timeout_s: float | None,
        method: str = "GET",
        around: Callable[[Handler], Handler] = lambda handler: handler,
        is_personal: bool = False,
    ) -> None:
        models = get_type_hints(handler)
        self.body: type[Body] | None = models.get("body")
        self.query: type[Query] | None = models.get("query")
        self.response = _response_of(handler)
        """The type of a JSON response, or the media type of any other."""

        async def handle(request: Request) -> Result:
            arguments = await validated(request, self.body, self.query)
            setattr(request.state, DRY_RUN, is_dry_run := getattr(arguments.get("body"), "dry_run", False))
            if self.is_mutating and not is_dry_run and (by := current_requester.get()) and not by.may_change:
                raise read_only(by.name)
            return await handler(request, **arguments)

        responding = around(handle)
        if method == "GET" and right in (Permission.READ, Permission.MONITOR) and timeout_s and not is_personal:
            responding = shared(responding, timeout_s=timeout_s)
        self.respond = endpoint(responding, timeout_s=timeout_s)
        super().__init__(path, self.respond, methods=[method])
        self.right = right
        self.is_mutating = right in (Permission.OBJECTS, Permission.OPERATE, Permission.CENTRAL)
        """Whether the endpoint changes state."""
        self.plans_for_readers = right is Permission.OBJECTS and "dry_run" in fields_at(self.body or Body, ())
        """Whether a user with the role `read` may call it for a dry run."""
        self.has_deadline = timeout_s is not None
        """Whether it responds as soon as it can, within a deadline. Other endpoints wait for a condition."""
        self.description = inspect.getdoc(handler) or ""


def _response_of(handler: Callable[..., Awaitable[Result]]) -> Any:
    """Return what a handler's return annotation declares. Raises TypeError if that says nothing about the response."""
    declared = get_type_hints(handler, include_extras=True).get("return")
    if get_origin(declared) is Annotated:
        return get_args(declared)[1]
    if get_origin(declared) is JsonResponse:
        declared = get_args(declared)[0]
    choices = get_args(declared) if get_origin(declared) in (Union, UnionType) else (declared,)
    if not all(is_typeddict(each) or is_dataclass(each) for each in choices):
        raise TypeError(f"{handler.__qualname__} must be annotated with its reply, not with {declared}")
    return declared
