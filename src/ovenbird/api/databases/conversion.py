"""The endpoints behind `ovenbird cert encrypt` and `ovenbird db convert`.

Both operations restart the API, so no request can wait for their end. A client either follows the operation, or repeats
its request until the response says that it is over.
"""

import time
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Annotated, Literal

from pydantic import Field
from starlette.requests import Request

from ovenbird.api.http.calls import Call, Permission
from ovenbird.api.http.replies import Body, DryRun
from ovenbird.api.operations.operations import OneOperation, respond
from ovenbird.controller.service import ControllerService
from ovenbird.model.layout import Layout
from ovenbird.model.records.operations import Kind, Operation
from ovenbird.model.replies import Progress
from ovenbird.operations.access.encryption import EnableTls
from ovenbird.operations.databases.conversion import ConvertDatabases
from ovenbird.operations.records import READY_S, Records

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


JUST_ENDED_S = 5.0
"""A repeated request within this time gets the outcome. Otherwise it would start an aborted operation again."""


def conversion_routes(service: ControllerService, layout: Layout) -> list[Call]:
    """Return the routes that migrate a cluster to TLS and convert its databases."""
    records, tls, databases = Records(service), EnableTls(service, layout), ConvertDatabases(service, layout)

    async def run(
        kind: Kind,
        arguments: Mapping[str, str],
        body: Encrypt | Convert,
        request: Callable[[], Awaitable[Operation | Progress]],
    ) -> Progress | OneOperation:
        if body.dry_run or not body.wait:
            return await respond(service, await request(), wait=False)
        await service.store.ready(READY_S)
        latest = next((each for each in reversed(records.all()) if each.kind is kind), None)
        if latest is not None and latest.arguments == arguments and abs(time.time() - latest.ended_s) < JUST_ENDED_S:
            return _progress(await records.wait(latest.id))
        started = await request()
        return _progress(started) if isinstance(started, Operation) else started

    async def encrypt(_: Request, body: Encrypt) -> Progress | OneOperation:
        """Start or join the migration from plain TCP to TLS.

        The migration restarts the API, so the response is its latest step. See `ovenbird docs enable-tls`.
        """
        return await run(Kind.ENCRYPT, {}, body, partial(tls.request, dry_run=body.dry_run))

    async def convert(_: Request, body: Convert) -> Progress | OneOperation:
        """Start or join the conversion between Raft and active-backup, or reverse the one in progress.

        The conversion restarts the API, so the response is its latest step. See `ovenbird docs convert-databases`.
        """
        request = partial(databases.request, body.databases, body.address, body.accepted_risk, dry_run=body.dry_run)
        return await run(Kind.CONVERT, {"databases": body.databases, "address": body.address}, body, request)

    return [
        Call(path, handler, Permission.CENTRAL, timeout_s=None, method="POST")
        for path, handler in (("/v1/encryption", encrypt), ("/v1/databases", convert))
    ]


def _progress(operation: Operation) -> Progress:
    text = operation.steps[-1] if operation.steps else f"started the {operation.title} (operation {operation.id})"
    text += f"; {operation.waiting}" if operation.waiting else ""
    return {"text": text, "waits": operation.is_open, "is_over": not operation.is_open}
