"""API endpoints: each has a path, a handler and the permission that remote clients need.

On a central host's Unix socket, anyone who can open the socket may call every endpoint (`ovenbird.api.server`).
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum

from starlette.routing import Route

from ovenbird.api.boundary import Handler, endpoint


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

    `takes` is the type of the request body (`ovenbird.api.bodies`), and `query` lists the query parameters.
    """

    def __init__(
        self,
        path: str,
        handler: Handler,
        right: Permission,
        *,
        timeout_s: float | None,
        method: str = "GET",
        takes: type | None = None,
        query: Sequence[str] = (),
    ) -> None:
        self.respond = endpoint(handler, timeout_s=timeout_s)
        super().__init__(path, self.respond, methods=[method])
        self.right = right
        self.is_mutating = right in (Permission.OPERATE, Permission.CENTRAL)
        """Whether the endpoint changes state."""
        self.has_deadline = timeout_s is not None
        """Whether it responds as soon as it can, within a deadline. Other endpoints wait for a condition."""
        self.takes = takes
        self.query = tuple(query)
        self.summary = (handler.__doc__ or "").partition("\n")[0]
