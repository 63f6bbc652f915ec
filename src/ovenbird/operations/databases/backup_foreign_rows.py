"""Restores a backup with its foreign NB rows. It runs in the command, on a central host, and never in the API.

Writing arbitrary NB rows takes the rights of root on a central host, and a large NB would stall the controller. The
order is SB, the declared objects, the foreign rows; each step leaves out what an interrupted attempt has done.
"""

import asyncio
import json
import math
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass
from enum import Enum
from itertools import chain
from typing import Any

from ovenbird.central.backups import transfer
from ovenbird.controller.ovn.backup_seed import KEYS_CONSEQUENCE, Seeder, WireRows
from ovenbird.model.cluster import Cluster, Database
from ovenbird.model.errors import Problem, Refused, Timeout, Unavailable
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import Client, OvsdbError, Replica
from ovenbird.ovsdb.transaction import read_answers
from ovenbird.plan.backups import nb_restore
from ovenbird.plan.backups.nb_restore import RestorePlan
from ovenbird.plan.election.leadership import CONTROL_TABLE, CONTROL_UUID, read_control
from ovenbird.plan.transfer.missing_hosts import missing_host_warnings
from ovenbird.plan.transfer.nb_import import Content
from ovenbird.process.progress import database_workers, idle_timeout
from ovenbird.process.system.keys import tls_of

CONTROLLER_S = WRITE_S = 120.0
ATTEMPTS = 5
RETRY_S = 1.0
_SKIP = "`--foreign-rows skip` restores only the declared objects"
_AGAIN = "check `ovenbird status`, then run the same command again"

RestoreObjects = Callable[[bool], dict[str, Any]]
"""Calls the API to restore the declared objects, or for a dry run, and returns the response."""


class Mode(Enum):
    """What a restore does with foreign rows."""

    SKIP = "skip"
    MISSING = "missing"
    OVERWRITE = "overwrite"


@dataclass(frozen=True, slots=True, kw_only=True)
class Restored:
    """What a restore did, or would do."""

    objects: dict[str, Any]
    mode: Mode
    plan: RestorePlan
    warnings: tuple[Problem, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class ForeignRestore:
    """The restore of one backup into this host's cluster."""

    cluster: Cluster
    layout: Layout
    northbound: Content
    southbound: WireRows
    restore_objects: RestoreObjects

    async def run(self, asked: Mode | None, *, dry_run: bool, is_others: bool) -> Restored:
        """Restore the objects and rows. Unless `asked` says otherwise, only a new NB gets the rows."""
        backup = self.northbound
        try:
            ours = await transfer.read_own(self.layout)
        except Unavailable as error:
            error.hint = f"{error.hint}; {_SKIP}"
            raise
        mode = asked or (Mode.MISSING if nb_restore.is_new_database(backup, ours) else Mode.SKIP)
        if mode is not Mode.SKIP and not is_others:
            _check_origin(backup, ours)
        plan = await self._plan(ours, mode, expects_declared=True)
        if dry_run or mode is Mode.SKIP:
            return self._result(await asyncio.to_thread(self.restore_objects, dry_run), mode, plan, [])
        await asyncio.to_thread(self.restore_objects, True)  # a refusal must come before the first write
        async with AsyncExitStack() as stack:
            seeder = None
            if plan.missing and not nb_restore.is_same_database(backup, ours):
                corrects_keys = nb_restore.is_new_database(backup, ours) and not is_others
                seeder = await stack.enter_async_context(
                    Seeder(self.cluster, self.southbound, corrects_keys=corrects_keys)
                )
            taken = await _retried(seeder.seed, "sb") if seeder is not None else 0
            objects = await asyncio.to_thread(self.restore_objects, False)
            await self._await_controller(objects["revision"])
            plans: list[RestorePlan] = []
            await _retried(lambda: self._write_rows(mode, seeder, plans), "nb")
            if seeder is not None:
                await _retried(seeder.hand_over, "sb")
        message = f"the tunnel keys of {taken} switches and routers were not restored: SB has assigned them otherwise"
        return self._result(objects, mode, plans[0], [Problem(message=message, hint=KEYS_CONSEQUENCE)] if taken else [])

    async def _write_rows(self, mode: Mode, seeder: Seeder | None, plans: list[RestorePlan]) -> None:
        """Plan what NB lacks now, append that to `plans`, and write it. Raises OvsdbError."""
        # Probing is off, because the server does not respond while it processes a large transaction.
        async with self._client(probe_interval_ms=0) as nb:
            await nb.wait_connected(timeout_s=WRITE_S)
            plans.append(await self._plan(await transfer.read_own(self.layout), mode, expects_declared=False))
            for changes in plans[-1].transactions:
                if seeder is not None:
                    await seeder.seed()
                operations = [*changes, {"op": "comment", "comment": "ovenbird restore"}]
                answers = await nb.call("transact", [Database.NB.value, *operations], timeout_s=WRITE_S)
                read_answers([json.dumps(one) for one in operations], answers)

    def _client(self, **options: Any) -> Client:
        return Client(Database.NB.value, self.cluster.remotes(Database.NB), tls=tls_of(self.cluster), **options)

    async def _plan(self, ours: Content, mode: Mode, *, expects_declared: bool) -> RestorePlan:
        options = {"overwrite": mode is Mode.OVERWRITE, "expects_declared": expects_declared}
        plan = await asyncio.to_thread(nb_restore.plan_restore, self.northbound, ours, **options)
        if plan.problems and mode is not Mode.SKIP:
            done = "nothing was changed" if expects_declared else "the declared objects were restored"
            message = f"the NB rows of other systems cannot be restored; {done}"
            raise Refused(message, code="cannot_restore", problems=plan.problems, hint=_SKIP)
        return plan

    def _result(self, objects: dict[str, Any], mode: Mode, plan: RestorePlan, warnings: list[Problem]) -> Restored:
        if mode is not Mode.SKIP:
            hosts = (Problem(message=text) for text in missing_host_warnings(chain(*plan.transactions), self.cluster))
            warnings = [*warnings, *plan.warnings, *hosts]
        return Restored(objects=objects, mode=mode, plan=plan, warnings=tuple(warnings))

    async def _await_controller(self, revision: int) -> None:
        """Wait until NB has the rows of the declared objects, to which foreign rows may belong or refer."""

        def is_written(replica: Replica) -> bool:
            row = replica.table(CONTROL_TABLE).get(CONTROL_UUID)
            return row is not None and read_control(row["external_ids"]).revision >= revision

        client, patience = self._client(), idle_timeout(CONTROLLER_S, database_workers(self.layout))
        where = {CONTROL_TABLE: (("_uuid", "==", CONTROL_UUID),)}
        try:
            async with client, Replica(client, {CONTROL_TABLE: ("external_ids",)}, where=where) as replica, patience:
                await replica.wait_until(is_written, timeout_s=math.inf)
        except (OvsdbError, TimeoutError) as error:
            raise Timeout(
                f"the declared objects are restored, but no controller wrote them to NB within {CONTROLLER_S:g} s, so "
                "the rows of other systems are not",
                subject="nb",
                evidence=str(error),
                hint=_AGAIN,
            ) from error


def _check_origin(backup: Content, ours: Content) -> None:
    if nb_restore.has_foreign_networks(ours) and not nb_restore.is_continued(backup, ours):
        raise Refused(
            "the backup is of another NB, and this one already has networks of other systems; nothing was changed",
            code="other_cluster",
            hint="to restore it anyway, add `--from-other-cluster`; preview that with `--dry-run`",
        )


async def _retried[T](step: Callable[[], Awaitable[T]], database: str) -> T:
    """Run a step again if a database changes its leader, which the load of a large restore can cause."""
    for _ in range(ATTEMPTS - 1):
        with suppress(OvsdbError):
            return await step()
        await asyncio.sleep(RETRY_S)
    try:
        return await step()
    except OvsdbError as error:
        message = "the restore is incomplete: the rows of other systems could not be written"
        raise Unavailable(message, subject=database, evidence=str(error), hint=_AGAIN) from error
