"""Restart of database servers and transfer of leadership."""

from typing import Annotated

from pydantic import Field

from ovenbird.api.http.replies import Body, DryRun
from ovenbird.api.operations.operations_schemas import Wait
from ovenbird.model.cluster import Database
from ovenbird.model.replies import one_of


class Restart(Body):
    """The central host whose database servers and ovn-northd to restart."""

    host: str
    dry_run: DryRun = False
    wait: Wait = True


class MoveLeader(Body):
    """The host that gives up leadership of these databases; of all databases if the list is empty."""

    host: str
    databases: list[Annotated[str, one_of(each.short for each in Database)]] = Field(default_factory=list)
    """If empty, all databases."""
    dry_run: DryRun = False
    wait: Wait = True
