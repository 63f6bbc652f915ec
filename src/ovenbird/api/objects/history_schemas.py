"""The history of the desired state."""

from __future__ import annotations

from typing import Annotated

from pydantic import Field

from ovenbird.api.http.replies import Body, DryRun, Force, Query
from ovenbird.api.objects.schemas import Change, Outcome
from ovenbird.model.replies import Reply

Revision = Annotated[int, Field(ge=0, lt=2**63)]


class Rollback(Body):
    """The revision to return to."""

    revision: Revision
    """The state at this revision is restored; all later revisions are undone."""
    dry_run: DryRun = False
    force: Force = False


class RolledBack(Outcome):
    """The changes that a rollback made, or that its dry run would make."""

    from_revision: int
    """The latest revision that is undone."""


class RevisionChanges(Reply):
    """The changes that a revision made. The fields of a deleted object have their last values."""

    revision: int
    changes: list[Change]


class OneRevision(Query):
    """The revision to show."""

    revision: Revision
