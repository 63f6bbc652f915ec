"""Cluster membership."""

from typing import Annotated

from pydantic import Field

from ovenbird.api.http.replies import Body, DryRun, Force
from ovenbird.api.operations.operations import Wait
from ovenbird.model.cluster import Role
from ovenbird.model.replies import one_of


class Invite(Body):
    """The host or witness to issue a join token for. Without roles, the host chooses them when it first joins."""

    host: str
    valid_s: int = 24 * 3600
    roles: list[Annotated[str, one_of(role.value for role in Role)]] = Field(default_factory=list)
    """If empty, the host chooses them when it first joins."""
    witness: bool = False


class RemoveHost(Body):
    """The host to remove from the cluster."""

    host: str
    """A name or an address."""
    dry_run: DryRun = False
    force: Force = False
    wait: Wait = True


class ReplaceHost(Body):
    """The central host to replace, and the name of its successor."""

    old: str
    new: str
    dry_run: DryRun = False
    force: Force = False
