"""Examines this host's archived database files, resynchronizes the clients, and reports the changes that were lost.

Each step can be repeated, and the archive's record (`central.databases.archives`) says which are left. The connections
are new ones, because this host's other clients may have seen the lost entries, and then reject the cluster as stale.
"""

import asyncio
import json
import logging
import os
import sys
import time
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from dataclasses import replace
from itertools import islice
from pathlib import Path

from ovenbird.central.databases.archives import ArchiveRecord, read_archive_record
from ovenbird.central.databases.frames import is_clustered
from ovenbird.central.raft.log import RaftLog, read_log
from ovenbird.central.raft.peer_reports import CONNECT_TIMEOUT_S, read_peer_reports
from ovenbird.central.raft.resync import advance_past, reload_clients
from ovenbird.controller.store import event_log, history
from ovenbird.controller.store.marks import overwrite_marks
from ovenbird.model.cluster import Cluster, Database, Host
from ovenbird.model.layout import Layout
from ovenbird.model.lenient_json import from_json, to_json
from ovenbird.model.records.losses import CHANGES_LOST, Loss, LostChanges
from ovenbird.operations.databases.losses_search import Question
from ovenbird.ovsdb import Client, OvsdbError, PermissionDenied, Transaction, WaitFailed
from ovenbird.plan.databases.lineage import first_difference, merged, read_lineage
from ovenbird.plan.databases.terms import TERMS, StoredTerm, fork, has_only_unconfirmed, is_forgotten, read_copy
from ovenbird.plan.raft.peer_reports import Reports, recovered_at
from ovenbird.process.command import CommandFailed, run
from ovenbird.process.system.keys import tls_of, tls_options

EXAMINATION_DELAYED = "database.examination_delayed"
CHECK_INTERVAL_S = 2.0
EXAMINE_S = 600.0
MAX_LOGGED = 1000
"""Names in the log. `ovenbird db lost` has all."""

_log = logging.getLogger(__name__)


class Losses:
    """The examination of one host's archives."""

    def __init__(self, cluster: Callable[[], Cluster], host: Host, layout: Layout) -> None:
        self._cluster = cluster
        self._host = host
        self._layout = layout
        self._done: set[Path] = set()
        self._logged: set[tuple[str, type]] = set()

    async def run(self) -> None:
        """Examine each new archive, until cancelled."""
        while True:
            files = set(self._layout.archive_records.glob("*.json")) - self._done
            for error in await asyncio.gather(*map(self._continue, files), return_exceptions=True):
                if error is not None:
                    raise error
            await asyncio.sleep(CHECK_INTERVAL_S)

    async def _continue(self, file: Path) -> None:
        record = read_archive_record(file)
        if record is None or (record.is_reported and record.is_resynchronized):
            self._done.add(file)
        elif not Path(record.archive).exists() and record.lost is None:
            file.unlink()  # a crash came first, and the file is archived under another name
        else:
            with self._retried(record):
                await self._take_steps(record)

    @contextmanager
    def _retried(self, record: ArchiveRecord) -> Iterator[None]:
        """Leave a step that fails to the next check, and log each kind of failure once."""
        try:
            yield
        except (OvsdbError, CommandFailed) as error:
            if (failure := (record.id, type(error))) not in self._logged:
                self._logged.add(failure)
                _log.warning(EXAMINATION_DELAYED, extra={"archive": record.archive, "error": str(error)})

    async def _take_steps(self, record: ArchiveRecord) -> None:
        """Take the remaining steps. The report comes first, so that no other failure can hide a loss."""
        if record.lost is None:
            if (examined := await self._examine(record)) is None:
                return
            record = examined
            record.write(self._layout)
        is_loss = record.lost is not None and bool(record.lost.count or record.lost.is_partial)
        if record.lost is not None and is_loss and not record.is_reported:
            await self._report(record, record.lost)
            record = replace(record, is_reported=True)
            record.write(self._layout)
        if record.position.diverged_at and Path(record.archive).exists():
            await self._resynchronize(record, was_read=record.position.was_read)
        if is_loss:
            replace(record, is_resynchronized=True).write(self._layout)
        else:
            if record.is_disposable:
                Path(record.archive).unlink(missing_ok=True)
            record.file(self._layout).unlink()

    async def _examine(self, record: ArchiveRecord) -> ArchiveRecord | None:
        """Return the record with what was lost, or None while the cluster's leader has not reported."""
        if not is_clustered(Path(record.archive)):
            terms = await self._terms()
            is_disposable = record.is_disposable and not is_forgotten(record.terms, terms)
            lost = await self._unreplicated_changes(record, terms)
            if record.database is Database.OVENBIRD and has_only_unconfirmed(record.terms, terms):
                lost = replace(lost, is_unacknowledged=True)
            return replace(record, lost=lost, is_disposable=is_disposable)
        if record.position.diverged_at:  # first, because the hosts' reports may depend on it
            with self._retried(record):
                await self._resynchronize(record, was_read=False)
        reports = await read_peer_reports(self._cluster(), record.database)
        if not any(one.is_leader for one in reports.values()):
            return None
        diverged_at, is_related = _divergence(record, await read_log(Path(record.archive)), reports)
        lost = await self._lost_changes(record, diverged_at) if is_related else LostChanges()
        return replace(record, lost=lost, position=replace(record.position, diverged_at=diverged_at))

    async def _resynchronize(self, record: ArchiveRecord, *, was_read: bool) -> None:
        if not self._host.is_central:  # it may not write
            return
        async with self._connected(record.database) as client:
            log = await read_log(Path(record.archive))
            if client.server is not None and client.server.cid == log.cid:
                await advance_past(client, record.database, log.end)
                if was_read:
                    await reload_clients(client, record.database)

    async def _lost_changes(self, record: ArchiveRecord, diverged_at: int) -> LostChanges:
        question = Question(database=record.database, archive=record.archive, diverged_at=diverged_at)
        if record.database is Database.OVENBIRD:
            question = await self._with_history(question)
        elif record.database is Database.SB or not diverged_at:  # ovn-northd and the chassis write SB again
            return LostChanges()
        return await self._search(question)

    async def _unreplicated_changes(self, record: ArchiveRecord, terms: Sequence[StoredTerm]) -> LostChanges:
        """Return what a copy of an active-backup database has and the active one lacks."""
        question = Question(database=record.database, archive=record.archive)
        parted = fork(record.terms, terms)
        if record.database is Database.OVENBIRD:
            question = replace(question, shared_revision=parted.revision if parted and record.terms else None)
            return await self._search(await self._with_history(question))
        if record.database is Database.SB or parted is None:
            return LostChanges()
        async with self._connected(Database.NB) as client:
            query = ("ovsdb-client", *tls_options(self._cluster()), "query", client.remote or "")
        return await self._search(replace(question, shared_nb=parted.nb, query=query))

    async def _terms(self) -> tuple[StoredTerm, ...]:
        async with self._connected(Database.OVENBIRD) as client:
            if TERMS not in client.schema.tables:
                return ()
            txn = Transaction()
            txn.select(TERMS)
            return read_copy(0, {row.uuid: row for row in (await client.transact(txn)).rows(0)}, ()).terms

    async def _search(self, question: Question) -> LostChanges:
        argv, env = (sys.executable, "-P", "-m", Question.__module__), {"PYTHONPATH": os.pathsep.join(sys.path)}
        answer = await run(*argv, stdin=json.dumps(to_json(question)), env=env, timeout_s=EXAMINE_S)
        return from_json(LostChanges, json.loads(answer)) or LostChanges(is_partial=True)

    async def _with_history(self, question: Question) -> Question:
        async with self._connected(Database.OVENBIRD) as client:
            if client.schema.tables.get(history.TABLE) is None:
                return question
            txn = Transaction()
            txn.select(history.TABLE, columns=["revision"])
            txn.select(event_log.TABLE, where=[("kind", "==", event_log.CHANGE)], columns=["at_ms"])
            found = await client.transact(txn)
        revisions, requests = found.rows(0), found.rows(1)
        has_expired = len(requests) > event_log.MAX_CHANGE_EVENTS // 2
        return replace(
            question,
            kept=tuple(row.uuid for row in (*revisions, *requests)),
            oldest_revision=min((row["revision"] for row in revisions), default=0),
            oldest_request_ms=min(row["at_ms"] for row in requests) if has_expired else 0,
        )

    async def _report(self, record: ArchiveRecord, lost: LostChanges) -> None:
        name, database = self._host.name, record.database.short
        summary, now_s = lost.summary(database), time.time()
        loss = Loss(
            id=record.id, host=name, database=database, archive=record.archive, at_s=int(now_s), summary=summary
        )
        txn = Transaction("report lost changes")
        txn.wait(event_log.TABLE, where=[("text", "==", loss.text)], columns=["kind"], rows=[])
        overwrite_marks(txn, {loss.mark: loss.to_text()})
        event_log.append(txn, [event_log.system_event(CHANGES_LOST, name, loss.text, name, int(1000 * now_s))], ())
        txn.commit_durably()
        is_recorded = True
        async with self._connected(Database.OVENBIRD) as client:
            try:
                await client.transact(txn)
            except WaitFailed:
                pass  # an earlier attempt has succeeded
            except PermissionDenied:  # this host is no longer central, so its host report carries the event
                is_recorded = False
        revisions = {key: names[:MAX_LOGGED] for key, names in islice(lost.revisions.items(), MAX_LOGGED)}
        names = {"revisions": revisions, "requests": lost.requests[:MAX_LOGGED], "rows": lost.rows[:MAX_LOGGED]}
        about = {"database": database, "archive": record.archive, "id": loss.id, "text": loss.text}
        level = logging.WARNING if lost.is_unacknowledged else logging.ERROR
        _log.log(level, CHANGES_LOST, extra={**about, **names, "is_recorded": is_recorded})

    @asynccontextmanager
    async def _connected(self, database: Database) -> AsyncIterator[Client]:
        cluster = self._cluster()
        remotes = cluster.central_remotes if self._host.is_central else cluster.remotes
        async with Client(database.value, remotes(database), tls=tls_of(cluster)) as client:
            await client.wait_connected(timeout_s=CONNECT_TIMEOUT_S)
            yield client


def _divergence(record: ArchiveRecord, log: RaftLog, reports: Reports) -> tuple[int, bool]:
    """Return the first index at which an archive differs from the cluster, or 0, and whether they can be compared."""
    leader = max((one for one in reports.values() if one.is_leader), key=lambda one: one.term or 0)
    found = [record.position.diverged_at, log.replaced_at]
    if leader.cid == log.cid:
        own = merged(read_lineage(record.position.lineage if record.position.sid == log.sid else ""), log.lineage)
        found.append(first_difference(own, read_lineage(leader.lineage)))
    elif 0 < (index := recovered_at(reports, log.cid)) < log.committed:
        found.append(index + 1)
    diverged_at = min(filter(None, found), default=0)
    is_related = any(log.cid == one.cid or log.cid in (one.replaced or ()) for one in reports.values())
    return diverged_at, is_related or bool(diverged_at)
