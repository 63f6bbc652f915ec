"""Members of the databases by host: who counts for each majority, and the removal of a host's members, one at a time.

Everything is judged before anything is done: a removal that one of the databases cannot afford touches none of them.
This module must never remove a member whose host would join again by itself.
"""

from __future__ import annotations

import asyncio
import logging
import re
import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any

from starlette.requests import Request

from ovenbird.api import bodies
from ovenbird.api.boundary import NOT_FOUND, field, json_body
from ovenbird.api.calls import Call, Permission
from ovenbird.api.hosts.join_endpoint import declared_cluster, signing_ca
from ovenbird.api.hosts.leaving import remove_host
from ovenbird.api.hosts.members import local_raft_statuses, probe_member
from ovenbird.api.hosts.replicas import check_not_active, replica_status
from ovenbird.api.hosts.voters import Voters, check_membership_known, probe_voters
from ovenbird.controller.declared.join_tokens import store_token
from ovenbird.controller.declared.records import JoinTokenRecord
from ovenbird.controller.declared.writer import Proposal
from ovenbird.controller.service import ControllerService
from ovenbird.model.cluster import Database, Host, Role
from ovenbird.model.documents import Document
from ovenbird.model.errors import OvenbirdError, Problem, Refused, Timeout, Unavailable, UserError
from ovenbird.model.explain import did_you_mean, name_hint
from ovenbird.model.layout import Layout
from ovenbird.model.names import NAME_PATTERN
from ovenbird.model.objects import Host as DeclaredHost
from ovenbird.ovsdb import OvsdbError, Transaction, unixctl
from ovenbird.pki.ca import fingerprint
from ovenbird.pki.token import Purpose, Scope, Token, hash_secret
from ovenbird.plan.health.observation import MemberState
from ovenbird.plan.raft.peer_reports import FRESH_S
from ovenbird.plan.raft.quorum import Liveness, MemberRemoval, Voter, count_up, has_quorum, majority, remedy

HOST_REMOVED = "host.removed"
READ_S = 10.0
REMOVE_S = 60.0
COMMIT_S = 10.0
AUDIT_WRITE_S = 3.0
POLL_S = 0.1
TOKEN_LIFETIME_S = 24 * 3600
MAX_TOKEN_LIFETIME_S = 30 * TOKEN_LIFETIME_S
_HOST_NAME = re.compile(NAME_PATTERN)
_REMOTE = re.compile(r"\w+:(.+):\d+")
_log = logging.getLogger(__name__)


class Hosts:
    """The members of the databases as one central host sees them, and changes them."""

    def __init__(self, service: ControllerService, layout: Layout) -> None:
        self._service = service
        self._layout = layout
        self._changing = asyncio.Lock()

    async def view(self) -> dict[str, Any]:
        """Return who is on the list of each database, and what that means for its majority."""
        if self._service.cluster.is_active_backup:
            return await replica_status(self._service, self._layout)
        seats = await self._voters()
        return {
            "cluster": self._service.cluster.name,
            "observer": self._service.node,
            "databases": {database.short: _membership_json(each) for database, each in seats.items()},
        }

    async def remove(self, name: str, *, dry_run: bool, force: bool = False) -> dict[str, Any]:
        """Take a declared host out of the cluster, or else members of that name off the lists of all databases.

        Raises `Refused` where that would cost a quorum or, unless forced, a workload.
        """
        host = declared_cluster(self._service).host(name) if self._service.cluster.declared else None
        if host is not None and host.is_central and self._service.cluster.is_active_backup:
            await check_not_active(self._service, name)
            left = await remove_host(self._service, name, dry_run=dry_run, force=force)
            return {"removed": [], "left": left, "dry_run": dry_run}
        steps = await self._checked_steps(name, is_declared=host is not None) if host is None or host.is_central else {}
        if host is not None and not any(step.leaving.life is Liveness.GONE for step in steps.values()):
            if steps and name == self._service.node:
                hint = "type the same command on another central host"
                raise Refused(f"{name} cannot remove itself", code="own_host", subject=name, hint=hint)
            await self._check_can_transfer_leadership(host, steps)
            left = await remove_host(self._service, name, dry_run=dry_run, force=force)
            return {"removed": _removals_json(steps), "left": left, "dry_run": dry_run}
        if steps and not dry_run:
            await self._log_event(f"removed the members of {name} from {', '.join(each.short for each in steps)}")
        async with self._changing:
            for database, step in steps.items() if not dry_run else ():
                await self._remove_member(database, step)
        return {"removed": _removals_json(steps), "dry_run": dry_run}

    async def check_roles(self, documents: Sequence[Document]) -> tuple[Problem, ...]:
        """Judge declarations that take the role central away as removals; return their arithmetic, as warnings."""
        cluster = self._service.cluster
        losing = [
            (each, host)
            for each in documents
            if isinstance(each.spec, DeclaredHost) and Role.CENTRAL.value not in each.spec.roles
            if (host := cluster.host(each.name)) is not None and host.is_central
        ]
        if not losing or cluster.is_active_backup:
            return ()
        await self._service.store.apply(documents, dry_run=True)  # what is wrong with the files comes first
        seats = dict(await self._voters())
        check_membership_known(seats, self._service.node)
        told: list[Problem] = []
        for document, host in losing:
            steps = self._steps(seats, host.name, is_declared=True)
            for database, step in steps.items():
                _check_quorum(database, step)
                seats[database] = step.rest
                told.append(document.problem(f"leaves {database.short}: {step.quorum_check}", "roles"))
            await self._check_can_transfer_leadership(host, steps)
        return tuple(told)

    async def _check_can_transfer_leadership(self, host: Host, databases: Iterable[Database]) -> None:
        """Raise `Refused` if a host would go on leading: nobody asks it any more, and only its agent hands that on."""
        age_s = self._service.realisation.heartbeat_age_s(host.name)
        if age_s is not None and age_s <= FRESH_S:
            return
        for database in databases:
            if (await probe_member(self._service.cluster, database, host)).state is MemberState.LEADER:
                raise Refused(
                    f"{host.name} leads {database.short}, and its agent, which would hand that on, is silent",
                    code="no_agent",
                    subject=host.name,
                    hint=f"`systemctl start ovenbird` on {host.name}, or switch it off; then the same command",
                )

    async def _log_event(self, text: str) -> None:
        """Note who wants what database servers do themselves; where that cannot be written, it is done all the same."""
        with suppress(OvenbirdError):
            await self._service.store.write(lambda: Proposal(None, Transaction(text)), timeout_s=AUDIT_WRITE_S)

    async def _checked_steps(self, name: str, *, is_declared: bool) -> dict[Database, MemberRemoval]:
        """Return the removals that take a host's members away. Raises `Refused` if one of them must not be."""
        seats = await self._voters()
        check_membership_known(seats, self._service.node)
        steps = self._steps(seats, name, is_declared=is_declared)
        for database, step in steps.items():
            _check_quorum(database, step)
        return steps

    async def _voters(self) -> Voters:
        return await probe_voters(self._service.cluster, self._layout)

    def _steps(
        self, seats: Mapping[Database, tuple[Voter, ...]], name: str, *, is_declared: bool
    ) -> dict[Database, MemberRemoval]:
        """Return the removals: of the host's former members if there are any, else of those that it has."""
        its = {database: [seat for seat in each if name in _accepted_names(seat)] for database, each in seats.items()}
        gone = {database: [seat for seat in each if seat.life is Liveness.GONE] for database, each in its.items()}
        chosen = gone if any(gone.values()) else its
        leaving = {database: each[0] for database, each in chosen.items() if each}
        if not leaving and not is_declared:
            hint = did_you_mean(name, {seat.name for each in seats.values() for seat in each})
            raise UserError(f"no database has a member on {name}", code=NOT_FOUND, subject=name, hint=hint)
        lives = any(seat.host and seat.life is Liveness.UP for seat in leaving.values())
        if lives and not is_declared:
            raise Refused(
                f"{name} is a central host of this cluster, and its members live: it would join again",
                code="host_lives",
                subject=name,
                hint=f"first take the role central from {name}: `ovenbird apply` of Host/{name} without it"
                if self._service.cluster.declared
                else f"first take the role central from {name} in cluster.yaml, on every host, and restart the agents",
            )
        return {database: MemberRemoval(seats[database], seat) for database, seat in leaving.items()}

    async def _remove_member(self, database: Database, step: MemberRemoval) -> None:
        """Have the leader remove a member, judged once more, and wait until that is committed."""
        control = f"{self._layout.database_run(database)}.ctl"
        sid = step.leaving.sid
        seats = (await self._voters()).get(database, ())
        now = next((seat for seat in seats if seat.sid == sid), None)
        if now is None:
            return  # somebody else has removed it meanwhile
        _check_quorum(database, MemberRemoval(seats, now))
        try:
            await unixctl(control, "cluster/kick", database.value, sid, timeout_s=COMMIT_S)
        except OvsdbError as error:
            raise Unavailable(f"{database.short}: {error}", subject=step.leaving.name) from None
        deadline_s = time.monotonic() + COMMIT_S
        while time.monotonic() < deadline_s:
            status = (await local_raft_statuses(self._layout)).get(database)
            if status is not None and not status.is_changing and all(one.sid != sid for one in status.members):
                extra = {"database": database.value, "host": step.leaving.name, "sid": sid}
                _log.warning(HOST_REMOVED, extra=extra | {"arithmetic": step.quorum_check})
                return
            await asyncio.sleep(POLL_S)
        raise Timeout(
            f"{database.short} has not taken {step.leaving.name} off its list within {COMMIT_S:g} s",
            subject=step.leaving.name,
            hint="see `ovenbird host list`; asking again is harmless",
        )


def host_routes(service: ControllerService, layout: Layout) -> list[Call]:
    """Return the endpoints below /v1/hosts."""
    hosts = Hosts(service, layout)

    async def listed(_: Request) -> Any:
        return await hosts.view()

    async def remove(request: Request) -> Any:
        body = await json_body(request)
        dry_run, force = (field(body, name, bool, default=False) for name in ("dry_run", "force"))
        return await hosts.remove(field(body, "host", str), dry_run=dry_run, force=force)

    async def invite(request: Request) -> Any:
        body = await json_body(request)
        valid_s = field(body, "valid_s", int, default=TOKEN_LIFETIME_S)
        scope = _scope(field(body, "witness", bool, default=False), field(body, "roles", list, default=[]))
        return await create_join_token(service, field(body, "host", str), valid_s, scope)

    return [
        Call("/v1/hosts/invite", invite, Permission.CENTRAL, timeout_s=READ_S, method="POST", takes=bodies.Invite),
        Call("/v1/hosts", listed, Permission.READ, timeout_s=READ_S),
        Call(
            "/v1/hosts/remove", remove, Permission.OPERATE, timeout_s=REMOVE_S, method="POST", takes=bodies.RemoveHost
        ),
    ]


def _scope(is_witness: bool, roles: list[Any]) -> Scope:
    known = [role.value for role in Role]
    if any(role not in known for role in roles):
        raise UserError(f"unknown role in {roles}", hint=f"roles are {', '.join(known)}")
    if is_witness and roles:
        raise UserError("a witness has no roles", hint="give either --witness or --roles")
    return Scope(Purpose.WITNESS if is_witness else Purpose.HOST, tuple(role for role in known if role in roles))


async def create_join_token(service: ControllerService, host: str, valid_s: int, scope: Scope) -> dict[str, Any]:
    """Invite a host to join; return the token and until when it counts. Raises Refused where no host can join."""
    if not _HOST_NAME.fullmatch(host):
        raise UserError(f"{host!r} is not a valid host name", subject=host, hint=name_hint(host))
    if not 0 < valid_s <= MAX_TOKEN_LIFETIME_S:
        raise UserError(f"a token is valid for 1 to {MAX_TOKEN_LIFETIME_S} seconds", subject=host)
    authority, secret = signing_ca(service.cluster), scope.new_secret()
    await service.store.ready(READ_S)
    cluster = declared_cluster(service)
    expires_s = int(time.time()) + valid_s
    invitation = JoinTokenRecord(host=host, secret=hash_secret(secret), expires_s=expires_s)
    await service.store.write(lambda: store_token(service.store.state, invitation))
    token = Token(
        cluster=cluster.name,
        host=host,
        doors=tuple(each.address for each in cluster.centrals),
        authority=fingerprint(authority.certificate),
        secret=secret,
    )
    return {"host": host, "token": token.text(), "expires_s": expires_s}


def _accepted_names(seat: Voter) -> set[str]:
    """Return what people may call it: the host's name, the address, its IP alone, or the id of one that is gone."""
    inner = _REMOTE.fullmatch(seat.address)
    names = {seat.name, seat.address, inner[1].strip("[]") if inner else seat.address}
    return names | {seat.sid} if seat.life is Liveness.GONE else names


def _check_quorum(database: Database, step: MemberRemoval) -> None:
    bring = ", ".join(step.hosts_to_restore)
    if step.is_safe and bring and step.leaving.life is Liveness.UP:
        raise Refused(
            f"{step.leaving.name} lives and {bring} is missing: a living member may go only when all others are there",
            code="member_missing",
            subject=step.leaving.name,
            evidence=step.quorum_check,
            hint=f"bring back first, or remove: {bring}",
        )
    if step.is_safe:
        return
    now = has_quorum(step.seats)
    raise Refused(
        f"without {step.leaving.name}, {database.short} would have no quorum"
        if now
        else f"{database.short} has no quorum, which must agree to every change of its members",
        code="quorum",
        subject=step.leaving.name,
        evidence=step.quorum_check,
        hint=remedy(step.rest) or "give the role central to another host first",
    )


def _removals_json(steps: Mapping[Database, MemberRemoval]) -> list[dict[str, Any]]:
    return [
        {
            "database": database.short,
            "host": step.leaving.name,
            "address": step.leaving.address,
            "sid": step.leaving.sid,
            "life": step.leaving.life.value,
            "arithmetic": step.quorum_check,
        }
        for database, step in steps.items()
    ]


def _membership_json(seats: tuple[Voter, ...]) -> dict[str, Any]:
    return {
        "counted": len(seats),
        "majority": majority(len(seats)),
        "living": count_up(seats),
        "may_fail": max(0, count_up(seats) - majority(len(seats))),
        "members": [
            {"host": seat.host, "address": seat.address, "sid": seat.sid, "life": seat.life.value, "why": seat.why}
            for seat in seats
        ],
    }
