"""Conversion between Raft and active-backup."""

from __future__ import annotations

from typing import Literal

from ovenbird.api.schemas.base import Body, DryRun


class ConvertDatabases(Body):
    """The database model to convert to."""

    databases: Literal["raft", "active-backup"]
    address: str = ""
    """The virtual IP of active-backup databases."""
    accepted_risk: Literal["", "two-actives"] = ""
    """`two-actives` accepts the risk of split brain."""
    dry_run: DryRun = False
