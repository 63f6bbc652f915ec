"""Lists the Raft members of each database, removes a host's members one at a time, and creates join tokens.

All quorum checks run first: if a removal is unsafe for one database, no database is changed. This module must never
remove a member whose host would rejoin automatically.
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

from ovenbird.api.boundary import NOT_FOUND
from ovenbird.api.calls import Call, Permission
from ovenbird.api.hosts.leaving import remove_host
from ovenbird.api.schemas.hosts import Invite, RemoveHost
from ovenbird.central.member_probes import local_raft_statuses, probe_member
from ovenbird.central.voters import Voters, check_membership_known, probe_voters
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
from ovenbird.operations.declared_hosts import declared_cluster, signing_ca
from ovenbird.operations.replicas import check_not_active, replica_status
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
MAX_TOKEN_LIFETIME_S = 30 * 24 * 3600
_HOST_NAME = re.compile(NAME_PATTERN)
_REMOTE = re.compile(r"\w+:(.+):\d+")
_log = logging.getLogger(__name__)


class Hosts:
    """Reads and changes database membership from one central host."""

    def __init__(self, service: ControllerService, layout: Layout) -> None:
        self._service = service
        self._layout = layout
        self._changing = asyncio.Lock()

    async def view(self) -> dict[str, Any]:
        """Return the members and the quorum of each database."""
        if self._service.cluster.is_active_backup:
            return await replica_status(self._service, self._layout)
        voters = await self._voters()
        return {
            "cluster": self._service.cluster.name,
            "observer": self._service.node,
            "databases": {database.short: _membership_json(each) for database, each in voters.items()},
        }

    async def remove(self, name: str, *, dry_run: bool, force: bool = False) -> dict[str, Any]:
        """Remove a declared host from the cluster, or remove the leftover members with that name from all databases.

        Raises `Refused` if a database would lose quorum or, without `force`, if a workload would be disconnected.
        """
        host = declared_cluster(self._service).host(name) if self._service.cluster.declared else None
        if host is not None and host.is_central and self._service.cluster.is_active_backup:
            await check_not_active(self._service, name)
            left = await remove_host(self._service, name, dry_run=dry_run, force=force)
            return {"removed": [], "left": left, "dry_run": dry_run}
        steps = await self._checked_steps(name, is_declared=host is not None) if host is None or host.is_central else {}
        if host is not None and not any(step.leaving.life is Liveness.GONE for step in steps.values()):
            if steps and name == self._service.node:
                hint = "run the same command on another central host"
                raise Refused(f"{name} cannot remove itself", code="own_host", subject=name, hint=hint)
            await self._check_can_transfer_leadership(host, steps)
            left = await remove_host(self._service, name, dry_run=dry_run, force=force)
            return {"removed": _removals_json(steps), "left": left, "dry_run": dry_run}
        if steps and not dry_run:
            await self._log_event(
                f"removed the database members of {name} from {', '.join(each.short for each in steps)}"
            )
        async with self._changing:
            for database, step in steps.items() if not dry_run else ():
                await self._remove_member(database, step)
        return {"removed": _removals_json(steps), "dry_run": dry_run}

    async def check_roles(self, documents: Sequence[Document]) -> tuple[Problem, ...]:
        """Check documents that take away the role central like removals, and return the quorum checks as warnings."""
        cluster = self._service.cluster
        losing = [
            (each, host)
            for each in documents
            if isinstance(each.spec, DeclaredHost) and Role.CENTRAL.value not in each.spec.roles
            if (host := cluster.host(each.name)) is not None and host.is_central
        ]
        if not losing or cluster.is_active_backup:
            return ()
        await self._service.store.apply(documents, dry_run=True)  # report errors in the manifests first
        voters = dict(await self._voters())
        check_membership_known(voters, self._service.node)
        warnings: list[Problem] = []
        for document, host in losing:
            steps = self._steps(voters, host.name, is_declared=True)
            for database, step in steps.items():
                _check_quorum(database, step)
                voters[database] = step.rest
                warnings.append(document.problem(f"leaves {database.short}: {step.quorum_check}", "roles"))
            await self._check_can_transfer_leadership(host, steps)
        return tuple(warnings)

    async def _check_can_transfer_leadership(self, host: Host, databases: Iterable[Database]) -> None:
        """Raise `Refused` if the host leads a database and its agent, which must transfer leadership, is down."""
        age_s = self._service.realisation.heartbeat_age_s(host.name)
        if age_s is not None and age_s <= FRESH_S:
            return
        for database in databases:
            if (await probe_member(self._service.cluster, database, host)).state is MemberState.LEADER:
                raise Refused(
                    f"{host.name} is the leader of {database.short} and cannot transfer leadership because its "
                    "agent is not reporting",
                    code="no_agent",
                    subject=host.name,
                    hint=f"run `systemctl start ovenbird` on {host.name} or power it off, then repeat the command",
                )

    async def _log_event(self, text: str) -> None:
        """Record the requester of a membership change in the event log. The change proceeds even if this fails."""
        with suppress(OvenbirdError):
            await self._service.store.write(lambda: Proposal(None, Transaction(text)), timeout_s=AUDIT_WRITE_S)

    async def _checked_steps(self, name: str, *, is_declared: bool) -> dict[Database, MemberRemoval]:
        """Return the steps that remove a host's members. Raises `Refused` if any step is unsafe."""
        voters = await self._voters()
        check_membership_known(voters, self._service.node)
        steps = self._steps(voters, name, is_declared=is_declared)
        for database, step in steps.items():
            _check_quorum(database, step)
        return steps

    async def _voters(self) -> Voters:
        return await probe_voters(self._service.cluster, self._layout)

    def _steps(
        self, voters: Mapping[Database, tuple[Voter, ...]], name: str, *, is_declared: bool
    ) -> dict[Database, MemberRemoval]:
        """Return the removal steps for the host's stale members if it has any, otherwise for its current members."""
        its = {
            database: [voter for voter in each if name in _accepted_names(voter)] for database, each in voters.items()
        }
        gone = {database: [voter for voter in each if voter.life is Liveness.GONE] for database, each in its.items()}
        chosen = gone if any(gone.values()) else its
        leaving = {database: each[0] for database, each in chosen.items() if each}
        if not leaving and not is_declared:
            hint = did_you_mean(name, {voter.name for each in voters.values() for voter in each})
            raise UserError(f"no database has a member on {name}", code=NOT_FOUND, subject=name, hint=hint)
        is_up = any(voter.host and voter.life is Liveness.UP for voter in leaving.values())
        if is_up and not is_declared:
            raise Refused(
                f"{name} is a central host of this cluster and its members are up, so it would rejoin",
                code="host_lives",
                subject=name,
                hint=f"first remove the role central from Host/{name} with `ovenbird apply`"
                if self._service.cluster.declared
                else (
                    f"first remove the role central from {name} in cluster.yaml on every host, and restart the agents"
                ),
            )
        return {database: MemberRemoval(voters[database], voter) for database, voter in leaving.items()}

    async def _remove_member(self, database: Database, step: MemberRemoval) -> None:
        """Repeat the quorum check, have the leader remove the member, and wait for the commit."""
        control = f"{self._layout.database_run(database)}.ctl"
        sid = step.leaving.sid
        voters = (await self._voters()).get(database, ())
        now = next((voter for voter in voters if voter.sid == sid), None)
        if now is None:
            return  # already removed
        _check_quorum(database, MemberRemoval(voters, now))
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
            f"{step.leaving.name} was not removed from {database.short} within {COMMIT_S:g} s",
            subject=step.leaving.name,
            hint="check `ovenbird db members`; it is safe to repeat the command",
        )


def host_routes(service: ControllerService, layout: Layout) -> list[Call]:
    """Return the routes under /v1/hosts."""
    hosts = Hosts(service, layout)

    async def listed(_: Request) -> Any:
        return await hosts.view()

    async def remove(request: Request, body: RemoveHost) -> Any:
        return await hosts.remove(body.host, dry_run=body.dry_run, force=body.force)

    async def invite(request: Request, body: Invite) -> Any:
        return await create_join_token(service, body.host, body.valid_s, _scope(body.witness, body.roles))

    return [
        Call("/v1/hosts/invite", invite, Permission.CENTRAL, timeout_s=READ_S, method="POST"),
        Call("/v1/hosts", listed, Permission.READ, timeout_s=READ_S),
        Call("/v1/hosts/remove", remove, Permission.OPERATE, timeout_s=REMOVE_S, method="POST"),
    ]


def _scope(is_witness: bool, roles: list[str]) -> Scope:
    known = [role.value for role in Role]
    if any(role not in known for role in roles):
        raise UserError(f"unknown role in {roles}", hint=f"valid roles: {', '.join(known)}")
    if is_witness and roles:
        raise UserError("a witness cannot have roles", hint="use either --witness or --roles")
    return Scope(Purpose.WITNESS if is_witness else Purpose.HOST, tuple(role for role in known if role in roles))


async def create_join_token(service: ControllerService, host: str, valid_s: int, scope: Scope) -> dict[str, Any]:
    """Create a join token for a host and return it with its expiry time. Raises Refused if hosts cannot join."""
    if not _HOST_NAME.fullmatch(host):
        raise UserError(f"{host!r} is not a valid host name", subject=host, hint=name_hint(host))
    if not 0 < valid_s <= MAX_TOKEN_LIFETIME_S:
        raise UserError(
            f"the lifetime of a join token must be between 1 and {MAX_TOKEN_LIFETIME_S} seconds", subject=host
        )
    authority, secret = signing_ca(service.cluster), scope.new_secret()
    await service.store.ready(READ_S)
    cluster = declared_cluster(service)
    expires_s = int(time.time()) + valid_s
    record = JoinTokenRecord(host=host, secret=hash_secret(secret), expires_s=expires_s)
    await service.store.write(lambda: store_token(service.store.state, record))
    token = Token(
        cluster=cluster.name,
        host=host,
        doors=tuple(each.address for each in cluster.centrals),
        authority=fingerprint(authority.certificate),
        secret=secret,
    )
    return {"host": host, "token": token.text(), "expires_s": expires_s}


def _accepted_names(voter: Voter) -> set[str]:
    """Return the names that select a member: host name, address, IP address and, if it is stale, its server ID."""
    inner = _REMOTE.fullmatch(voter.address)
    names = {voter.name, voter.address, inner[1].strip("[]") if inner else voter.address}
    return names | {voter.sid} if voter.life is Liveness.GONE else names


def _check_quorum(database: Database, step: MemberRemoval) -> None:
    missing = ", ".join(step.hosts_to_restore)
    if step.is_safe and missing and step.leaving.life is Liveness.UP:
        raise Refused(
            f"cannot remove the running member on {step.leaving.name} while other members are down: {missing}",
            code="member_missing",
            subject=step.leaving.name,
            evidence=step.quorum_check,
            hint=f"first bring back or remove: {missing}",
        )
    if step.is_safe:
        return
    now = has_quorum(step.voters)
    raise Refused(
        f"removing {step.leaving.name} would leave {database.short} without quorum"
        if now
        else f"{database.short} has no quorum, which every membership change requires",
        code="quorum",
        subject=step.leaving.name,
        evidence=step.quorum_check,
        hint=remedy(step.rest) or "first give the role central to another host",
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


def _membership_json(voters: tuple[Voter, ...]) -> dict[str, Any]:
    return {
        "counted": len(voters),
        "majority": majority(len(voters)),
        "living": count_up(voters),
        "may_fail": max(0, count_up(voters) - majority(len(voters))),
        "members": [
            {"host": voter.host, "address": voter.address, "sid": voter.sid, "life": voter.life.value, "why": voter.why}
            for voter in voters
        ],
    }
