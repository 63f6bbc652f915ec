"""The migration to TLS, and the conversion between Raft and active-backup."""

from __future__ import annotations

from typing import Annotated, Literal

from pydantic import Field

from ovenbird.api.http.replies import Body, DryRun

Poll = Annotated[
    bool,
    Field(description="If true, respond with the progress so far. If false, respond with the operation."),
]


class Encrypt(Body):
    """How to migrate to TLS."""

    dry_run: DryRun = False
    wait: Poll = True


class Convert(Body):
    """The database model to convert to."""

    databases: Literal["raft", "active-backup"]
    address: str = ""
    """The virtual IP of active-backup databases."""
    accepted_risk: Literal["", "two-actives"] = ""
    """`two-actives` accepts the risk of split brain."""
    dry_run: DryRun = False
    wait: Poll = True
