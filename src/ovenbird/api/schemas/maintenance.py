"""Restart of database servers and transfer of leadership."""

from __future__ import annotations

from typing import Annotated

from pydantic import Field

from ovenbird.api.schemas.base import Body, DryRun, one_of
from ovenbird.model.cluster import Database


class Restart(Body):
    """The central host whose database servers and ovn-northd to restart."""

    host: str
    dry_run: DryRun = False


class MoveLeader(Body):
    """The host that gives up leadership of these databases; of all databases if the list is empty."""

    host: str
    databases: list[Annotated[str, one_of(each.short for each in Database)]] = Field(default_factory=list)
    dry_run: DryRun = False
