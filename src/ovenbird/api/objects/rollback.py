"""The endpoints that use the history: the changes of one revision, and the rollback to an earlier one."""

from contextlib import suppress
from dataclasses import replace

from starlette.requests import Request

from ovenbird.api.http.boundary import NOT_FOUND, JsonResponse
from ovenbird.api.http.calls import Call, Permission
from ovenbird.api.objects import schemas
from ovenbird.api.objects.objects import change_json, outcome_json
from ovenbird.api.objects.rollback_and_restore import revert
from ovenbird.api.objects.schemas import OneRevision, Outcome, RevisionChanges, Rollback, RolledBack
from ovenbird.controller.service import ControllerService
from ovenbird.controller.store import history
from ovenbird.controller.store.event_log import requester_sets
from ovenbird.controller.store.proposals import ApplyOutcome
from ovenbird.controller.store.rollback_and_restore import EarlierState, Overtaken, within_sets
from ovenbird.model.errors import Problem, Refused, Unavailable, UserError
from ovenbird.model.objects.kinds import KINDS
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.objects.change import Change
from ovenbird.process.background import READING, lane_of_change

READY_S = 4.0
READ_S = 20.0
CALL_S = 110.0
RETRIES = 10
"""How often a rollback starts again because another change was committed while it read the history."""


class History:
    """Handlers of the history endpoints."""

    def __init__(self, service: ControllerService) -> None:
        self._service = service
        self._store = service.store

    async def changes(self, request: Request, query: OneRevision) -> JsonResponse[RevisionChanges]:
        """Return the changes that a revision made, with old and new values.

        A deleted object has its last values as the old values. Passwords are hidden from all users. The errors are
        those of a rollback.
        """
        await self._catch_up(query.revision)
        if not query.revision:
            return JsonResponse({"revision": 0, "changes": []})
        revision = query.revision
        objects = {kind: dict(self._store.inventory.of_kind(kind)) for kind in KINDS}
        since = await self._read(revision - 1, f"cannot show the changes of revision {revision}")

        def render() -> JsonResponse[RevisionChanges]:
            changes = [_change_json(each) for each in since.first_changes(objects)]
            return JsonResponse({"revision": revision, "changes": changes})

        return await READING.run(render)

    async def rollback(self, request: Request, body: Rollback) -> RolledBack:
        """Return the network objects to their state at a revision, as one new revision.

        With a token that is limited to sets, only the objects of these sets return.

        The error code is `not_found` for a revision that does not exist yet, and `revision_too_old` or
        `revision_too_large` if the history does not reach back to it: see
        `ovenbird docs rollback#limits-of-the-history`.
        """
        for _ in range(RETRIES):
            with suppress(Overtaken):
                return await self._roll_back(body)
        return await self._roll_back(body)

    async def _roll_back(self, body: Rollback) -> RolledBack:
        lane = lane_of_change(dry_run=body.dry_run)
        await self._catch_up(body.revision)
        current, failure = self._store.revision, f"cannot roll back to revision {body.revision}"
        ports = frozenset(self._store.inventory.of_kind("Port"))
        since = await self._read(body.revision, failure)
        objects, attachments = await lane.run(since.earlier_state, ports)
        hosts = history.differing_hosts(objects, self._store.inventory)
        cause = f"rolled back to revision {body.revision}"
        earlier = EarlierState(objects=objects, attachments=attachments, cause=cause, based_on=current)
        if sets := requester_sets():
            earlier, hosts = within_sets(earlier, self._store.inventory, sets), []
        try:
            outcome = await revert(self._service, earlier, dry_run=body.dry_run, force=body.force)
        except UserError as error:
            hint = "nothing was changed; first apply the Host and Cluster settings that these objects need"
            message = f"{failure}: its objects are not valid for the present hosts"
            raise UserError(message, code=error.code, hint=hint, problems=error.problems) from error
        message = f"differs from revision {body.revision}, but a rollback does not change Host and Cluster objects"
        hint = "see `ovenbird docs rollback#hosts-and-cluster-settings`"
        warnings = [Problem(message=message, kind=key.kind, name=key.name, hint=hint) for key in hosts]
        found = await lane.run(_outcome_json, outcome, warnings)
        return {**found, "from_revision": current}

    async def _catch_up(self, revision: int) -> None:
        """Wait for the latest state. Raises an error if it has not reached the revision."""
        await self._store.ready(READY_S)
        try:
            await self._store.catch_up(timeout_s=READY_S)
        except OvsdbError as error:
            raise _unavailable(error) from error
        if revision > self._store.revision:
            message = f"revision {revision} does not exist; the current revision is {self._store.revision}"
            raise UserError(message, code=NOT_FOUND, hint="`ovenbird events` lists the revisions")

    async def _read(self, after: int, failure: str) -> history.Since:
        try:
            return await history.read_since(self._store.client, after, self._store.revision, timeout_s=READ_S)
        except OvsdbError as error:
            raise _unavailable(error) from error
        except Refused as error:
            raise Refused(f"{failure}: {error.message}", code=error.code, hint=error.hint) from error


def _unavailable(error: OvsdbError) -> Unavailable:
    hint = "nothing was changed; check `ovenbird status`, and try again"
    return Unavailable("the history cannot be read", code="store_unavailable", evidence=str(error), hint=hint)


def _outcome_json(outcome: ApplyOutcome, warnings: list[Problem]) -> Outcome:
    changes = tuple(each for each in outcome.changes if each.action != "unchanged")
    return outcome_json(replace(outcome, changes=changes, warnings=(*outcome.warnings, *warnings)))


def _change_json(change: Change) -> schemas.Change:
    """Return a change as `apply` does, but a deleted object with the fields that it had."""
    if change.action != "delete":
        return change_json(change)
    had = Change(action="create", key=change.key, new=change.old).fields
    return {**change_json(change), "fields": {name: (value, None) for name, (_, value) in had.items()}}


def history_calls(service: ControllerService) -> list[Call]:
    """Return the history endpoints."""
    api = History(service)
    return [
        Call("/v1/history", api.changes, Permission.READ, timeout_s=CALL_S),
        Call("/v1/rollback", api.rollback, Permission.OBJECTS, timeout_s=CALL_S, method="POST"),
    ]
