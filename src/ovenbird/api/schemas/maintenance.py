"""Restart of database servers and transfer of leadership."""

from typing import Annotated, NotRequired

from pydantic import Field

from ovenbird.api.schemas.base import Body, DryRun, Reply, one_of
from ovenbird.api.schemas.operations import Wait
from ovenbird.model.cluster import Database


class Restart(Body):
    """The central host whose database servers and ovn-northd to restart."""

    host: str
    dry_run: DryRun = False
    wait: Wait = True


class MoveLeader(Body):
    """The host that gives up leadership of these databases; of all databases if the list is empty."""

    host: str
    databases: list[Annotated[str, one_of(each.short for each in Database)]] = Field(default_factory=list)
    dry_run: DryRun = False
    wait: Wait = True


class MaintenanceStep(Reply):
    """The work on one database."""

    database: str
    host: str
    arithmetic: str
    """The quorum check."""
    leader: NotRequired[str]
    took_ms: NotRequired[int]


class Maintained(Reply):
    """What was done, or would be done."""

    host: str
    restarts: bool
    dry_run: bool
    steps: list[MaintenanceStep]
