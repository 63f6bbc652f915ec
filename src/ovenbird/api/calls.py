"""API endpoints: each has a path, a handler and the permission that remote clients need.

On a central host's Unix socket, anyone who can open the socket may call every endpoint (`ovenbird.api.server`).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from enum import Enum
from typing import Any, get_type_hints

from starlette.requests import Request
from starlette.routing import Route

from ovenbird.api.boundary import DRY_RUN, Handler, endpoint
from ovenbird.api.schemas.base import Body, Query
from ovenbird.api.validation import validated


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
    annotations are the models (`ovenbird.api.schemas`). `response` is the `Reply` type of a JSON response, or the media
    type of any other. `around` wraps both validation and the handler.
    """

    def __init__(
        self,
        path: str,
        handler: Callable[..., Awaitable[Any]],
        right: Permission,
        *,
        timeout_s: float | None,
        method: str = "GET",
        response: Any = None,
        around: Callable[[Handler], Handler] = lambda handler: handler,
    ) -> None:
        models = get_type_hints(handler)
        self.body: type[Body] | None = models.get("body")
        self.query: type[Query] | None = models.get("query")
        self.response = response

        async def handle(request: Request) -> Any:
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
        self.summary = (handler.__doc__ or "").partition("\n")[0]
