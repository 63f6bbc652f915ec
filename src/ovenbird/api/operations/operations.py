"""The endpoints behind `ovenbird operation`, and the response of every endpoint that starts an operation."""

from collections.abc import Callable
from typing import Annotated, cast

from pydantic import Field
from starlette.requests import Request

from ovenbird.api.http.calls import Call, Permission
from ovenbird.api.http.replies import Body
from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.event_log import current_requester
from ovenbird.model.errors import Refused
from ovenbird.model.layout import Layout
from ovenbird.model.records.operations import Kind, Operation
from ovenbird.model.replies import OperationInfo, Reply
from ovenbird.operations.procedures import runner_of
from ovenbird.operations.records import Records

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


READY_S = 4.0
READ_S = 10.0
WRITE_S = 30.0
_CENTRAL_ONLY = (Kind.ENCRYPT, Kind.CONVERT)
"""Kinds that a remote user cannot start, and therefore cannot abort."""


async def respond[R: Reply](
    service: ControllerService,
    started: Operation | R,
    *,
    wait: bool,
    until: Callable[[Operation], bool] = lambda _: False,
) -> R | OneOperation:
    """Return the operation at once, or its result when it has ended or `until` holds."""
    if isinstance(started, Operation) and not wait:
        return {"operation": Records(service).to_json(started)}
    return await result_of(service, started, until)


async def result_of[R: Reply](
    service: ControllerService, started: Operation | R, until: Callable[[Operation], bool]
) -> R:
    """Return an operation's result when it has ended or `until` holds.

    After a dry run, or if there was nothing to do, `started` is the response. A stored result has the same type.
    """
    if not isinstance(started, Operation):
        return started
    return cast("R", dict((await Records(service).wait(started.id, until)).result))


def open_operations(service: ControllerService) -> list[OperationInfo]:
    """Return the operations in progress, oldest first."""
    records = Records(service)
    return [records.to_json(each) for each in records.all() if each.is_open]


def operation_calls(service: ControllerService, layout: Layout) -> list[Call]:
    """Return the routes under /v1/operations."""
    records, runner = Records(service), runner_of(service, layout)

    async def listed(_: Request) -> OperationList:
        """List the open operations and the last ten that have ended, newest first."""
        await service.store.ready(READY_S)
        return {"operations": [records.to_json(each) for each in reversed(records.all())]}

    async def one(request: Request) -> OneOperation:
        """Return one operation with its progress."""
        return {"operation": records.to_json(await records.find(request.path_params["id"]))}

    async def abort(request: Request, body: Abort) -> OneOperation:
        """Ask for an operation to be aborted.

        It stays in the state `aborting` until its hosts are back in service. A conversion or a migration to TLS needs
        the permission `central`.
        """
        operation, by = await records.find(request.path_params["id"]), current_requester.get()
        if operation.kind in _CENTRAL_ONLY and by is not None and by.address:
            message = f"only a local user of a central host may abort the {operation.title}"
            raise Refused(message, code="central_only", subject=operation.id, hint="run the command on a central host")
        return {"operation": records.to_json(await runner.abort(operation.id, force=body.force))}

    path = "/v1/operations"
    return [
        Call(path, listed, Permission.READ, timeout_s=READ_S),
        Call(f"{path}/{{id}}", one, Permission.READ, timeout_s=READ_S),
        Call(f"{path}/{{id}}/abort", abort, Permission.OPERATE, timeout_s=WRITE_S, method="POST"),
    ]
