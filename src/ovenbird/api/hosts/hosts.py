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
from ovenbird.api.calls import Call, Right
from ovenbird.api.hosts.copies import check_may_go, copies_of
from ovenbird.api.hosts.door import described, signing
from ovenbird.api.hosts.leaving import leave
from ovenbird.api.hosts.members import ask_member, ask_own
from ovenbird.api.hosts.seats import Seats, ask_seats, check_known
from ovenbird.controller.declared.invitations import invite
from ovenbird.controller.declared.records import InvitationRecord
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
from ovenbird.pki.authority import fingerprint
from ovenbird.pki.token import Purpose, Scope, Token, hidden
from ovenbird.plan.health.observation import MemberState
from ovenbird.plan.raft.hearsay import FRESH_S
from ovenbird.plan.raft.quorum import Life, Seat, Step, has_quorum, living, majority, remedy

HOST_REMOVED = "host.removed"
READ_S = 10.0
REMOVE_S = 60.0
COMMIT_S = 10.0
NOTE_S = 3.0
POLL_S = 0.1
INVITED_S = 24 * 3600
LONGEST_INVITED_S = 30 * INVITED_S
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
        if self._service.cluster.has_backups:
            return await copies_of(self._service, self._layout)
        seats = await self._seats()
        return {
            "cluster": self._service.cluster.name,
            "observer": self._service.node,
            "databases": {database.short: _told(each) for database, each in seats.items()},
        }

    async def remove(self, name: str, *, dry_run: bool, force: bool = False) -> dict[str, Any]:
        """Take a declared host out of the cluster, or else members of that name off the lists of all databases.

        Raises `Refused` where that would cost a quorum or, unless forced, a workload.
        """
        host = described(self._service).host(name) if self._service.cluster.declared else None
        if host is not None and host.is_central and self._service.cluster.has_backups:
            await check_may_go(self._service, name)
            left = await leave(self._service, name, dry_run=dry_run, force=force)
            return {"removed": [], "left": left, "dry_run": dry_run}
        steps = await self._judged(name, is_declared=host is not None) if host is None or host.is_central else {}
        if host is not None and not any(step.leaving.life is Life.GONE for step in steps.values()):
            if steps and name == self._service.node:
                hint = "type the same command on another central host"
                raise Refused(f"{name} cannot remove itself", code="own_host", subject=name, hint=hint)
            await self._check_hands_on(host, steps)
            left = await leave(self._service, name, dry_run=dry_run, force=force)
            return {"removed": _removed(steps), "left": left, "dry_run": dry_run}
        if steps and not dry_run:
            await self._note(f"removed the members of {name} from {', '.join(each.short for each in steps)}")
        async with self._changing:
            for database, step in steps.items() if not dry_run else ():
                await self._take_off(database, step)
        return {"removed": _removed(steps), "dry_run": dry_run}

    async def check_roles(self, documents: Sequence[Document]) -> tuple[Problem, ...]:
        """Judge declarations that take the role central away as removals; return their arithmetic, as warnings."""
        cluster = self._service.cluster
        losing = [
            (each, host)
            for each in documents
            if isinstance(each.spec, DeclaredHost) and Role.CENTRAL.value not in each.spec.roles
            if (host := cluster.host(each.name)) is not None and host.is_central
        ]
        if not losing or cluster.has_backups:
            return ()
        await self._service.store.apply(documents, dry_run=True)  # what is wrong with the files comes first
        seats = dict(await self._seats())
        check_known(seats, self._service.node)
        told: list[Problem] = []
        for document, host in losing:
            steps = self._steps(seats, host.name, is_declared=True)
            for database, step in steps.items():
                _check(database, step)
                seats[database] = step.rest
                told.append(document.problem(f"leaves {database.short}: {step.arithmetic}", "roles"))
            await self._check_hands_on(host, steps)
        return tuple(told)

    async def _check_hands_on(self, host: Host, databases: Iterable[Database]) -> None:
        """Raise `Refused` if a host would go on leading: nobody asks it any more, and only its agent hands that on."""
        age_s = self._service.realisation.heartbeat_age_s(host.name)
        if age_s is not None and age_s <= FRESH_S:
            return
        for database in databases:
            if (await ask_member(self._service.cluster, database, host)).state is MemberState.LEADER:
                raise Refused(
                    f"{host.name} leads {database.short}, and its agent, which would hand that on, is silent",
                    code="no_agent",
                    subject=host.name,
                    hint=f"`systemctl start ovenbird` on {host.name}, or switch it off; then the same command",
                )

    async def _note(self, text: str) -> None:
        """Note who wants what database servers do themselves; where that cannot be written, it is done all the same."""
        with suppress(OvenbirdError):
            await self._service.store.write(lambda: Proposal(None, Transaction(text)), timeout_s=NOTE_S)

    async def _judged(self, name: str, *, is_declared: bool) -> dict[Database, Step]:
        """Return the removals that take a host's members away. Raises `Refused` if one of them must not be."""
        seats = await self._seats()
        check_known(seats, self._service.node)
        steps = self._steps(seats, name, is_declared=is_declared)
        for database, step in steps.items():
            _check(database, step)
        return steps

    async def _seats(self) -> Seats:
        return await ask_seats(self._service.cluster, self._layout)

    def _steps(
        self, seats: Mapping[Database, tuple[Seat, ...]], name: str, *, is_declared: bool
    ) -> dict[Database, Step]:
        """Return the removals: of the host's former members if there are any, else of those that it has."""
        its = {database: [seat for seat in each if name in _names(seat)] for database, each in seats.items()}
        gone = {database: [seat for seat in each if seat.life is Life.GONE] for database, each in its.items()}
        chosen = gone if any(gone.values()) else its
        leaving = {database: each[0] for database, each in chosen.items() if each}
        if not leaving and not is_declared:
            hint = did_you_mean(name, {seat.name for each in seats.values() for seat in each})
            raise UserError(f"no database has a member on {name}", code=NOT_FOUND, subject=name, hint=hint)
        lives = any(seat.host and seat.life is Life.LIVES for seat in leaving.values())
        if lives and not is_declared:
            raise Refused(
                f"{name} is a central host of this cluster, and its members live: it would join again",
                code="host_lives",
                subject=name,
                hint=f"first take the role central from {name}: `ovenbird apply` of Host/{name} without it"
                if self._service.cluster.declared
                else f"first take the role central from {name} in cluster.yaml, on every host, and restart the agents",
            )
        return {database: Step(seats[database], seat) for database, seat in leaving.items()}

    async def _take_off(self, database: Database, step: Step) -> None:
        """Have the leader remove a member, judged once more, and wait until that is committed."""
        control = f"{self._layout.database_run(database)}.ctl"
        sid = step.leaving.sid
        seats = (await self._seats()).get(database, ())
        now = next((seat for seat in seats if seat.sid == sid), None)
        if now is None:
            return  # somebody else has removed it meanwhile
        _check(database, Step(seats, now))
        try:
            await unixctl(control, "cluster/kick", database.value, sid, timeout_s=COMMIT_S)
        except OvsdbError as error:
            raise Unavailable(f"{database.short}: {error}", subject=step.leaving.name) from None
        deadline_s = time.monotonic() + COMMIT_S
        while time.monotonic() < deadline_s:
            status = (await ask_own(self._layout)).get(database)
            if status is not None and not status.is_changing and all(one.sid != sid for one in status.members):
                extra = {"database": database.value, "host": step.leaving.name, "sid": sid}
                _log.warning(HOST_REMOVED, extra=extra | {"arithmetic": step.arithmetic})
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
        valid_s = field(body, "valid_s", int, default=INVITED_S)
        scope = _scope(field(body, "witness", bool, default=False), field(body, "roles", list, default=[]))
        return await invited(service, field(body, "host", str), valid_s, scope)

    return [
        Call("/v1/hosts/invite", invite, Right.CENTRAL, timeout_s=READ_S, method="POST", takes=bodies.Invite),
        Call("/v1/hosts", listed, Right.READ, timeout_s=READ_S),
        Call("/v1/hosts/remove", remove, Right.OPERATE, timeout_s=REMOVE_S, method="POST", takes=bodies.RemoveHost),
    ]


def _scope(is_witness: bool, roles: list[Any]) -> Scope:
    known = [role.value for role in Role]
    if any(role not in known for role in roles):
        raise UserError(f"unknown role in {roles}", hint=f"roles are {', '.join(known)}")
    if is_witness and roles:
        raise UserError("a witness has no roles", hint="give either --witness or --roles")
    return Scope(Purpose.WITNESS if is_witness else Purpose.HOST, tuple(role for role in known if role in roles))


async def invited(service: ControllerService, host: str, valid_s: int, scope: Scope) -> dict[str, Any]:
    """Invite a host to join; return the token and until when it counts. Raises Refused where no host can join."""
    if not _HOST_NAME.fullmatch(host):
        raise UserError(f"{host!r} is not a valid host name", subject=host, hint=name_hint(host))
    if not 0 < valid_s <= LONGEST_INVITED_S:
        raise UserError(f"a token is valid for 1 to {LONGEST_INVITED_S} seconds", subject=host)
    authority, secret = signing(service.cluster), scope.new_secret()
    await service.store.ready(READ_S)
    cluster = described(service)
    expires_s = int(time.time()) + valid_s
    invitation = InvitationRecord(host=host, secret=hidden(secret), expires_s=expires_s)
    await service.store.write(lambda: invite(service.store.state, invitation))
    token = Token(
        cluster=cluster.name,
        host=host,
        doors=tuple(each.address for each in cluster.centrals),
        authority=fingerprint(authority.certificate),
        secret=secret,
    )
    return {"host": host, "token": token.text(), "expires_s": expires_s}


def _names(seat: Seat) -> set[str]:
    """Return what people may call it: the host's name, the address, its IP alone, or the id of one that is gone."""
    inner = _REMOTE.fullmatch(seat.address)
    names = {seat.name, seat.address, inner[1].strip("[]") if inner else seat.address}
    return names | {seat.sid} if seat.life is Life.GONE else names


def _check(database: Database, step: Step) -> None:
    bring = ", ".join(step.bring_back)
    if step.is_safe and bring and step.leaving.life is Life.LIVES:
        raise Refused(
            f"{step.leaving.name} lives and {bring} is missing: a living member may go only when all others are there",
            code="member_missing",
            subject=step.leaving.name,
            evidence=step.arithmetic,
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
        evidence=step.arithmetic,
        hint=remedy(step.rest) or "give the role central to another host first",
    )


def _removed(steps: Mapping[Database, Step]) -> list[dict[str, Any]]:
    return [
        {
            "database": database.short,
            "host": step.leaving.name,
            "address": step.leaving.address,
            "sid": step.leaving.sid,
            "life": step.leaving.life.value,
            "arithmetic": step.arithmetic,
        }
        for database, step in steps.items()
    ]


def _told(seats: tuple[Seat, ...]) -> dict[str, Any]:
    return {
        "counted": len(seats),
        "majority": majority(len(seats)),
        "living": living(seats),
        "may_fail": max(0, living(seats) - majority(len(seats))),
        "members": [
            {"host": seat.host, "address": seat.address, "sid": seat.sid, "life": seat.life.value, "why": seat.why}
            for seat in seats
        ],
    }
