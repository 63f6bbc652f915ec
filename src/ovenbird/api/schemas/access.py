"""Users."""

from __future__ import annotations

from typing import Annotated

from ovenbird.api.schemas.base import Body, one_of
from ovenbird.model.access import Role


class Grant(Body):
    """The user to grant access to."""

    name: str
    role: Annotated[str, one_of(role.value for role in Role)]
    valid_s: int = 90 * 24 * 3600
