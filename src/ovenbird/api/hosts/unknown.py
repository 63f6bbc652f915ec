"""The error for a host name that does not exist in the cluster."""

from __future__ import annotations

from collections.abc import Iterable

from ovenbird.api.boundary import NOT_FOUND
from ovenbird.model.errors import UserError
from ovenbird.model.explain import did_you_mean


def unknown_host(name: str, there: Iterable[str]) -> UserError:
    """Return the error. `there` holds the existing names, which are used for suggestions."""
    return UserError(f"the cluster has no host {name}", code=NOT_FOUND, subject=name, hint=did_you_mean(name, [*there]))
