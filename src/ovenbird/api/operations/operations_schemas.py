"""Multi-step operations."""

from __future__ import annotations

from typing import Annotated

from pydantic import Field

from ovenbird.api.http.replies import Body
from ovenbird.model.replies import OperationInfo, Reply

Wait = Annotated[bool, Field(description="If false, respond at once with the operation that was started or joined.")]


class Abort(Body):
    """How to abort an operation."""

    force: bool = False
    """End the record at once and undo nothing."""


class OneOperation(Reply):
    """One operation."""

    operation: OperationInfo


class OperationList(Reply):
    """The open and the most recent operations, newest first."""

    operations: list[OperationInfo]
