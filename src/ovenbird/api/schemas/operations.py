"""Multi-step operations."""

from __future__ import annotations

from typing import Annotated, Any

from pydantic import Field

from ovenbird.api.schemas.base import Body, Error, Reply, one_of
from ovenbird.model.operation import Kind, State

Wait = Annotated[bool, Field(description="If false, respond at once with the operation that was started or joined.")]


class Abort(Body):
    """How to abort an operation."""

    force: bool = False
    """End the record at once and undo nothing."""


class OperationInfo(Reply):
    """One operation. Times are Unix seconds."""

    id: str
    kind: Annotated[str, one_of(each.value for each in Kind)]
    title: str
    host: str
    """The host that it concerns; empty for the whole cluster."""
    arguments: dict[str, Any]
    by: str
    executor: str
    """The central host whose agent runs it."""
    state: Annotated[str, one_of(each.value for each in State)]
    started_s: int
    progressed_s: int
    ended_s: int | None
    steps: list[str]
    waiting: str
    needs_operator: bool
    stuck: str
    """Why it needs attention; empty if it does not."""
    result: dict[str, Any]
    """What the request that started it returns if it waits."""
    error: Error | None


class OneOperation(Reply):
    """One operation."""

    operation: OperationInfo


class OperationList(Reply):
    """The open and the most recent operations, newest first."""

    operations: list[OperationInfo]
