"""Checks and removes the Raft members of a host.

Members that no Host object accounts for are removed at once and without a record: each step is one Raft change, and it
must be possible while the Ovenbird database cannot be written.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from uuid import uuid4

from ovenbird.central.databases.probes import (
    Voters,
    check_membership_known,
    local_raft_statuses,
    probe_member,
    probe_voters,
)
from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.writer import Proposal
from ovenbird.model.cluster import Database, Host, Role
from ovenbird.model.errors import OvenbirdError, Problem, Refused, Timeout, Unavailable, from_json
from ovenbird.model.layout import Layout
from ovenbird.model.manifests.documents import Document
from ovenbird.model.objects.kinds import Host as DeclaredHost
from ovenbird.model.records.operations import Activity
from ovenbird.operations.databases.maintenance import maintenance_step, withdraw_request
from ovenbird.operations.records import Records
from ovenbird.ovsdb import OvsdbError, Transaction, unixctl
from ovenbird.plan.operations.progress import Failed, Finished
from ovenbird.plan.raft.quorum import MemberRemoval
from ovenbird.plan.raft.removal import Removals, check_quorums, is_voting, leftover_removals, member_removals
from ovenbird.plan.status.observation import MemberState
from ovenbird.process.waiting import async_attempts

HOST_REMOVED = "host.removed"
COMMIT_S = 10.0
TRANSFER_S = 45.0
AUDIT_WRITE_S = 3.0
POLL_S = 0.1

_log = logging.getLogger(__name__)


class RaftMembers:
    """The members of the three databases, as one central host sees and changes them."""

    def __init__(self, service: ControllerService, layout: Layout) -> None:
        self._service = service
        self._layout = layout
        self._records = Records(service)
        self._changing = asyncio.Lock()

    async def voters(self) -> Voters:
        """Return the members of all databases. Raises Unavailable if a member list is unknown on this host."""
        voters = await probe_voters(self._service.cluster, self._layout)
        check_membership_known(voters, self._service.node)
        return voters

    async def remove_leftovers(self, name: str, *, dry_run: bool) -> Removals:
        """Remove the stale or undeclared members with this name, if that is safe for all databases."""
        removals = leftover_removals(await self.voters(), name, has_host_objects=self._service.cluster.declared)
        if is_voting(removals):
            self._records.check_conflicts(Activity.CHANGE_CENTRALS)
        check_quorums(removals)
        if not dry_run:
            txn = Transaction(f"removed the database members of {name} from {', '.join(db.short for db in removals)}")
            with suppress(OvenbirdError):  # only the entry in the event log is lost
                await self._service.store.write(lambda: Proposal(None, txn), timeout_s=AUDIT_WRITE_S)
            for database, step in removals.items():
                await self.remove(database, step.leaving.sid)
        return removals

    def losing_members(self, documents: Sequence[Document]) -> list[tuple[Document, Host]]:
        """Return the documents that take the role central from a host with Raft members, each with that host."""
        cluster = self._service.cluster
        return [
            (each, host)
            for each in documents
            if isinstance(each.spec, DeclaredHost) and Role.CENTRAL.value not in each.spec.roles
            if (host := cluster.host(each.name)) is not None and host.is_central and not cluster.is_active_backup
        ]

    async def check_roles(
        self, documents: Sequence[Document], admit: Callable[[], Awaitable[object]]
    ) -> tuple[Problem, ...]:
        """Check documents that take away the role central like removals, and return the quorum checks as warnings.

        `admit` raises the errors in the manifests, which come first.
        """
        if not (losing := self.losing_members(documents)):
            return ()
        await admit()
        self._records.check_conflicts(Activity.CHANGE_CENTRALS)
        voters = dict(await self.voters())
        warnings: list[Problem] = []
        for document, host in losing:
            removals = member_removals(voters, host.name)
            check_quorums(removals)
            for database, step in removals.items():
                voters[database] = step.rest
                warnings.append(document.problem(f"leaves {database.short}: {step.quorum_check}", "roles"))
            await self.check_can_transfer_leadership(host, removals)
        return tuple(warnings)

    async def check_can_transfer_leadership(self, host: Host, databases: Collection[Database]) -> None:
        """Raise Refused if the host leads a database and its agent, which must transfer leadership, is down."""
        led = await self._led_by(host, databases)
        if led and not await self._records.await_heartbeat(host.name):
            raise Refused(
                f"{host.name} is the leader of {', '.join(led)} and cannot transfer leadership because its agent is "
                "not reporting",
                code="no_agent",
                subject=host.name,
                hint=f"run `systemctl start ovenbird` on {host.name} or power it off, then repeat the command",
            )

    async def transfer_leadership(self, *hosts: Host) -> None:
        """Have hosts transfer their leadership while they are still central.

        Clients connect only to central hosts. If an agent stopped later, they would never find the leader. OVSDB
        chooses the successor, so one of several hosts may end up as the leader. Its agent then has to be running.
        """
        for host in hosts:
            await self._transfer_from(host)
        for host in hosts[:-1]:
            await self.check_can_transfer_leadership(host, tuple(Database))

    async def _transfer_from(self, host: Host) -> None:
        if not (led := await self._led_by(host, tuple(Database))):
            return
        key, waiting = uuid4().hex, ""
        async for _ in async_attempts(TRANSFER_S, POLL_S):
            step = await maintenance_step(self._service, self._layout, key, host.name, led, restarts=False)
            if isinstance(step, Failed):
                raise from_json(dict(step.error))
            if isinstance(step, Finished):
                return
            waiting = step.text
        with suppress(OvenbirdError):  # it then expires
            await withdraw_request(self._service, key)
        raise Timeout(
            f"{host.name} stays a central host, because it did not transfer the leadership of {', '.join(led)}",
            subject=host.name,
            evidence=f"after {TRANSFER_S:g} s: {waiting}",
            hint="check `ovenbird status`, then repeat the command",
        )

    async def _led_by(self, host: Host, databases: Collection[Database]) -> list[str]:
        members = await asyncio.gather(*(probe_member(self._service.cluster, each, host) for each in databases))
        return [each.short for each, one in zip(databases, members, strict=True) if one.state is MemberState.LEADER]

    async def remove(self, database: Database, sid: str) -> None:
        """Repeat the quorum check, have the leader remove a member, and wait for the commit."""
        async with self._changing:
            voters = (await self.voters())[database]
            if (leaving := next((voter for voter in voters if voter.sid == sid), None)) is not None:
                await self._kick(database, MemberRemoval(voters, leaving))

    async def _kick(self, database: Database, step: MemberRemoval) -> None:
        check_quorums({database: step})
        control, sid, name = f"{self._layout.database_run(database)}.ctl", step.leaving.sid, step.leaving.name
        try:
            await unixctl(control, "cluster/kick", database.value, sid, timeout_s=COMMIT_S)
        except OvsdbError as error:
            raise Unavailable(f"{database.short}: {error}", subject=name) from None
        async for _ in async_attempts(COMMIT_S, POLL_S, strict=True):
            status = (await local_raft_statuses(self._layout)).get(database)
            if status is not None and not status.is_changing and all(one.sid != sid for one in status.members):
                extra = {"database": database.value, "host": name, "sid": sid, "arithmetic": step.quorum_check}
                _log.warning(HOST_REMOVED, extra=extra)
                return
        raise Timeout(
            f"{name} was not removed from {database.short} within {COMMIT_S:g} s",
            subject=name,
            hint="check `ovenbird db members`; it is safe to repeat the command",
        )
