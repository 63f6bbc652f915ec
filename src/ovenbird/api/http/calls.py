"""API endpoints: each has a path, a handler and the permission that remote clients need.

On a central host's Unix socket, anyone who can open the socket may call every endpoint (`ovenbird.api.server`).
"""

from __future__ import annotations

import inspect
from collections.abc import Awaitable, Callable
from dataclasses import is_dataclass
from enum import Enum
from types import UnionType
from typing import Annotated, Any, Union, get_args, get_origin, get_type_hints

from starlette.requests import Request
from starlette.routing import Route
from typing_extensions import is_typeddict

from ovenbird.api.http.boundary import DRY_RUN, Handler, JsonResponse, Result, endpoint
from ovenbird.api.http.replies import Body, Query
from ovenbird.api.http.validation import validated


class Permission(Enum):
    """The permission that a remote client needs for an endpoint. It is independent of the HTTP method."""

    NONE = "none"
    """No permission: the endpoint is public or authenticates the request itself, as the join endpoints do."""
    MONITOR = "monitor"
    """Cluster hosts, monitoring systems, and users with any role."""
    READ = "read"
    """Users with any role."""
    OPERATE = "operate"
    """Users with the role `operate`."""
    CENTRAL = "central"
    """Only local users of a central host: a user whose access can be revoked must not be able to grant access."""


class Call(Route):
    """One endpoint. Every endpoint must name its permission.

    The handler gets the request, and the validated `body` and `query` if it has parameters with these names. Their
    annotations are the models (`ovenbird.api.schemas`). Its return annotation is the response that OpenAPI publishes:
    a reply, a union of replies, `JsonResponse[REPLY]` or `Annotated[Response, MEDIA_TYPE]`. Its docstring is the
    endpoint's description in the manual. `around` wraps both validation and the handler.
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
    ) -> None:
        models = get_type_hints(handler)
        self.body: type[Body] | None = models.get("body")
        self.query: type[Query] | None = models.get("query")
        self.response = _response_of(handler)
        """The type of a JSON response, or the media type of any other."""

        async def handle(request: Request) -> Result:
            arguments = await validated(request, self.body, self.query)
            setattr(request.state, DRY_RUN, getattr(arguments.get("body"), "dry_run", False))
            return await handler(request, **arguments)

        self.respond = endpoint(around(handle), timeout_s=timeout_s)
        super().__init__(path, self.respond, methods=[method])
        self.right = right
        self.is_mutating = right in (Permission.OPERATE, Permission.CENTRAL)
        """Whether the endpoint changes state."""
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
