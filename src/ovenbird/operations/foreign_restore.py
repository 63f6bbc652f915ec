"""Restores a backup with its foreign NB rows. It runs in the command, on a central host, and never in the API.

Writing arbitrary NB rows takes the rights of root on a central host, and a large NB would stall the controller. The
order is SB, the declared objects, the foreign rows; each step leaves out what an interrupted attempt has done.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import AsyncExitStack
from dataclasses import dataclass
from enum import Enum
from typing import Any

from ovenbird.central import transfer
from ovenbird.controller.declared.sb_seed import KEYS_CONSEQUENCE, Seeder, WireRows
from ovenbird.model.cluster import Cluster, Database
from ovenbird.model.errors import Problem, Refused, Timeout, Unavailable
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import Client, OvsdbError, Replica
from ovenbird.plan.election.controller_election import CONTROL_TABLE, CONTROL_UUID, read_control
from ovenbird.plan.transfer import nb_restore
from ovenbird.plan.transfer.missing_hosts import missing_host_warnings
from ovenbird.plan.transfer.nb_import import Content
from ovenbird.plan.transfer.nb_restore import RestorePlan
from ovenbird.process.keys import tls_of

CONTROLLER_S = 120.0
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
            seeds = bool(plan.missing) and not nb_restore.is_same_database(backup, ours)
            seeder = await stack.enter_async_context(Seeder(self.cluster, self.southbound)) if seeds else None
            await _seed(seeder)
            objects = await asyncio.to_thread(self.restore_objects, False)
            await self._await_controller(objects["revision"])
            plan = await self._plan(await transfer.read_own(self.layout), mode, expects_declared=False)
            warnings = await _seed(seeder)  # again, if a change of SB's leader has let ovn-northd delete the rows
            if plan.operations:
                await transfer.commit(self.cluster, self.layout, plan.operations, "restore")
        return self._result(objects, mode, plan, warnings)

    async def _plan(self, ours: Content, mode: Mode, *, expects_declared: bool) -> RestorePlan:
        options = {"overwrite": mode is Mode.OVERWRITE, "expects_declared": expects_declared}
        plan = await asyncio.to_thread(nb_restore.plan_restore, self.northbound, ours, **options)
        if plan.problems and mode is not Mode.SKIP:
            done = "nothing was changed" if expects_declared else "only the declared objects were restored"
            message = f"the NB rows of other systems cannot be restored; {done}"
            raise Refused(message, code="cannot_restore", problems=plan.problems, hint=_SKIP)
        return plan

    def _result(self, objects: dict[str, Any], mode: Mode, plan: RestorePlan, warnings: list[Problem]) -> Restored:
        if mode is not Mode.SKIP:
            hosts = (Problem(message=text) for text in missing_host_warnings(plan.operations, self.cluster))
            warnings = [*warnings, *plan.warnings, *hosts]
        return Restored(objects=objects, mode=mode, plan=plan, warnings=tuple(warnings))

    async def _await_controller(self, revision: int) -> None:
        """Wait until NB has the rows of the declared objects, to which foreign rows may belong or refer."""

        def is_written(replica: Replica) -> bool:
            row = replica.table(CONTROL_TABLE).get(CONTROL_UUID)
            return row is not None and read_control(row["external_ids"]).revision >= revision

        client = Client(Database.NB.value, self.cluster.remotes(Database.NB), tls=tls_of(self.cluster))
        where = {CONTROL_TABLE: (("_uuid", "==", CONTROL_UUID),)}
        try:
            async with client, Replica(client, {CONTROL_TABLE: ("external_ids",)}, where=where) as replica:
                await replica.wait_until(is_written, timeout_s=CONTROLLER_S)
        except OvsdbError as error:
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


async def _seed(seeder: Seeder | None) -> list[Problem]:
    """Seed SB. A failure ends the restore, because the tunnel keys can be restored only before the rows."""
    try:
        taken = await seeder.seed() if seeder is not None else 0
    except OvsdbError as error:
        message = "cannot write the tunnel keys to SB, so the rows of other systems were not restored"
        raise Unavailable(message, subject="sb", evidence=str(error), hint=_AGAIN) from error
    message = f"the tunnel keys of {taken} switches and routers were not restored: SB has assigned them otherwise"
    return [Problem(message=message, hint=KEYS_CONSEQUENCE)] if taken else []
