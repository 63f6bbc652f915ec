"""What the API can be asked: each call with its path, who may make it from elsewhere, and what answers it.

On a central host's own socket everybody may make every call who can open it (`ovenbird.api.server`).
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum

from starlette.routing import Route

from ovenbird.api.boundary import Handler, endpoint


class Permission(Enum):
    """What somebody elsewhere needs to make a call. It has nothing to do with the HTTP method."""

    NONE = "none"
    """Nothing: the call itself asks for a proof, as those do by which hosts join."""
    MONITOR = "monitor"
    """To be a host of the cluster, a monitor, or a person with any role."""
    READ = "read"
    """To be a person with any role."""
    OPERATE = "operate"
    """To be a person who may change things."""
    CENTRAL = "central"
    """To be on a central host: what gives access to others is not for those whose own can be taken back."""


class Call(Route):
    """One call. None can be made without a right that is named.

    `takes` is what a request carries (`ovenbird.api.bodies`), `query` what may stand behind the path.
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
        """Whether it changes something."""
        self.has_deadline = timeout_s is not None
        """Whether it is answered as soon as that can be; others wait for something."""
        self.takes = takes
        self.query = tuple(query)
        self.summary = (handler.__doc__ or "").partition("\n")[0]
