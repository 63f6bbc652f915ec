"""The endpoints that apply and delete objects."""

import asyncio
import pickle
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import cast

from starlette.requests import Request

from ovenbird.api.hosts.endpoints import check_endpoints
from ovenbird.api.http.boundary import JsonResponse
from ovenbird.api.objects.address_conflicts import FreeAddresses
from ovenbird.api.objects.objects import outcome_response, without_host_passwords
from ovenbird.api.objects.schemas import Apply, Delete, File, Outcome
from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.event_log import current_requester, is_administrator, requester_sets
from ovenbird.controller.store.proposals import ApplyOutcome, Guard, Intent
from ovenbird.controller.store.state import DeclaredState
from ovenbird.controller.store.validation import Large
from ovenbird.model.errors import Problem, Refused
from ovenbird.model.layout import Layout
from ovenbird.model.manifests.documents import Document, parse_files, spec_to_json
from ovenbird.model.objects.kinds import Key
from ovenbird.model.redaction import secrets_in
from ovenbird.operations.databases.raft_members import RaftMembers
from ovenbird.operations.guards import without_conflicts
from ovenbird.operations.workload_guards import guarded, reported_interfaces, with_workload_warnings
from ovenbird.plan.admission.address_conflicts import ProbeRequired, ProbeResults
from ovenbird.plan.admission.hosts import check_remote
from ovenbird.plan.admission.ownership.sets import Claim
from ovenbird.plan.objects.change import Admission
from ovenbird.process.background import lane_of_change
from ovenbird.process.forked import in_child

LARGE_TEXT, LARGE_KEYS = 128 * 1024, 1000
"""A request with more characters of manifests, or more names, is validated in a child process."""
MAX_PARSING_CHILDREN = 2
MAX_MESSAGE = 150
"""Half of an event's text, which also names the changes."""


class Changes:
    """Handlers of the requests that change objects."""

    def __init__(self, service: ControllerService, layout: Layout) -> None:
        self._service = service
        self._addresses = FreeAddresses(service.store)
        self._members = RaftMembers(service, layout)
        self._parsing = asyncio.Semaphore(MAX_PARSING_CHILDREN)

    async def apply(self, request: Request, body: Apply) -> JsonResponse[Outcome]:
        """Create or update the objects in manifests, and prune their set, all in one transaction."""
        service, force, sees_passwords = self._service, body.force, is_administrator()
        quorum_warnings: tuple[Problem, ...] = ()

        def respond(outcome: ApplyOutcome) -> JsonResponse[Outcome]:
            outcome = outcome if sees_passwords else without_host_passwords(outcome)
            return outcome_response(replace(outcome, warnings=(*outcome.warnings, *quorum_warnings)))

        def checked(guard: Guard | None) -> Guard:
            return with_workload_warnings(service, without_conflicts(service, guard))

        known: Sequence[Document]
        documents: Sequence[Document] | Large[Document]
        if _is_large(body.documents):
            known, packed = await self._in_child(partial(_hosts_and_all, body.documents))
            documents = Large(partial(pickle.loads, packed), respond)
        else:
            known = documents = await lane_of_change(dry_run=body.dry_run).run(_parsed, body.documents)
        if not sees_passwords:
            _refuse_passwords(known)
        apply = partial(service.store.apply, documents, dry_run=body.dry_run, intent=_intent(body))
        quorum_warnings = await self._members.check_roles(known, partial(apply, dry_run=True))
        apply = partial(apply, interfaces=None if force else reported_interfaces(service))
        if not force and is_administrator():  # others must not make hosts send packets to addresses of their choice
            await check_endpoints(service, known, partial(apply, dry_run=True, guard=_authorized(None)))
        if not body.dry_run and (leaving := [host for _, host in self._members.losing_members(known)]):
            await apply(dry_run=True, guard=_authorized(None))
            await self._members.transfer_leadership(*leaving)

        async def attempt(probed: ProbeResults | None) -> ApplyOutcome:
            try:
                return await guarded(
                    service, lambda guard: apply(guard=_authorized(checked(guard)), probed=probed), force=force
                )
            except ProbeRequired:
                if requester_sets():
                    await apply(dry_run=True)  # no gateway sends probes for a change that the token may not make
                raise

        by = current_requester.get()
        outcome = await (self._addresses.probing(attempt) if by is None or by.may_change else attempt(None))
        return await _response(outcome, respond, dry_run=body.dry_run)

    async def delete(self, request: Request, body: Delete) -> JsonResponse[Outcome]:
        """Delete objects. The request has either `objects` or `documents`."""

        def read() -> list[Key]:
            return [
                *(Key(each.kind, each.name) for each in body.objects),
                *(each.key for each in _parsed(body.documents)),
            ]

        keys: Sequence[Key] | Large[Key]
        if _is_large(body.documents) or len(body.objects) > LARGE_KEYS:
            packed = await self._in_child(lambda: pickle.dumps(read()))
            keys = Large(partial(pickle.loads, packed), outcome_response)
        else:
            keys = await lane_of_change(dry_run=body.dry_run).run(read)
        claim = Claim(set=body.set or "", takes_over=body.take_over)
        delete = partial(self._service.store.delete, keys, dry_run=body.dry_run, detach=body.detach, claim=claim)
        outcome = await guarded(self._service, lambda guard: delete(guard=guard), force=body.force)
        return await _response(outcome, outcome_response, dry_run=body.dry_run)

    async def _in_child[R](self, parse: Callable[[], R]) -> R:
        async with self._parsing:
            return await in_child(parse)


def _refuse_passwords(documents: Sequence[Document]) -> None:
    """Raise Refused for a host with a password, because its plan would tell whether that is the stored one."""
    for each in documents:
        if each.kind == "Host" and any(secrets_in(spec_to_json(each.spec))):
            message = f"{each.key} has a password, so only an administrator may plan it"
            raise Refused(message, code="role", hint="move the password to a file: see `ovenbird docs bgp`")


def _intent(body: Apply) -> Intent:
    message = " ".join("".join(filter(str.isprintable, word)) for word in body.message.split())
    return Intent(
        claim=Claim(set=body.set or "", prunes=body.prune, takes_over=body.take_over),
        if_revision=body.if_revision,
        message=message if len(message) <= MAX_MESSAGE else f"{message[: MAX_MESSAGE - 3]}...",
        detach=body.detach,
    )


def _parsed(files: Sequence[File]) -> list[Document]:
    return parse_files([(each.file, each.text) for each in files])


def _is_large(files: Sequence[File]) -> bool:
    return sum(len(each.text) for each in files) > LARGE_TEXT


def _hosts_and_all(files: Sequence[File]) -> tuple[list[Document], bytes]:
    """Return the hosts, whose checks need the agent's connections, and all documents packed for another child."""
    documents = _parsed(files)
    return [each for each in documents if each.kind == "Host"], pickle.dumps(documents)


async def _response(
    outcome: ApplyOutcome, respond: Callable[[ApplyOutcome], JsonResponse[Outcome]], *, dry_run: bool
) -> JsonResponse[Outcome]:
    if outcome.rendered is not None:
        return cast("JsonResponse[Outcome]", outcome.rendered)
    return await lane_of_change(dry_run=dry_run).run(respond, outcome)


def _authorized(guard: Guard | None) -> Guard | None:
    """Return a guard that first checks the permissions of a remote user, which `force` does not override."""
    by = current_requester.get()
    if by is None or not by.address:
        return guard

    def check(admission: Admission, state: DeclaredState) -> Sequence[Problem] | None:
        check_remote(admission.changes)
        return guard(admission, state) if guard is not None else None

    return check
