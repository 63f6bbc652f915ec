"""Keeps a member from voting and serving if it has forgotten entries, or has entries that its cluster lacks.

The host follows its member's file, and records and reports the lineage (`plan.databases.lineage`). A member is
*outdated* if its file ends before that record, or before a report that another host has kept. It has *diverged* if its
lineage contradicts the leader's. The host then rejoins as a new member, unless its log can be rewound (ADR 0040).
"""

import asyncio
import json
import logging
import math
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from ovenbird.central.databases.archives import Position, archive_name, read_position, request_examination
from ovenbird.central.databases.consistency import is_inconsistent
from ovenbird.central.databases.probes import probe_member
from ovenbird.central.raft.bootstrap import other_leader
from ovenbird.central.raft.log import RaftLog, read_log
from ovenbird.central.raft.peer_reports import remembered_reports
from ovenbird.model.cluster import Cluster, Database, Host
from ovenbird.model.errors import Unavailable
from ovenbird.model.layout import Layout
from ovenbird.model.lenient_json import to_json
from ovenbird.model.reports.facts import DIVERGED, OUTDATED, MemberReport
from ovenbird.model.reports.raft_status import RaftStatus
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.databases.lineage import (
    MIN_VOTERS,
    Lineage,
    before,
    first_difference,
    is_comparable,
    last_index,
    leaderships,
    lineage_text,
    merged,
    read_lineage,
)
from ovenbird.plan.raft.peer_reports import Reports
from ovenbird.plan.raft.quorum import majority
from ovenbird.plan.raft.running import History
from ovenbird.plan.repairs import policy
from ovenbird.plan.status.observation import MemberState
from ovenbird.process.agent_state import repair_pause
from ovenbird.process.atomic_file import move_into_place, write_atomically
from ovenbird.process.daemons.daemon import DaemonSpec
from ovenbird.process.daemons.repairs import repairs
from ovenbird.process.task_supervisor import tolerating

_log = logging.getLogger(__name__)

DATABASE_DIVERGED = "database.diverged"
DATABASE_OUTDATED = "database.outdated"
DATABASE_REWOUND = "database.rewound"
CHECK_INTERVAL_S = 1.0
EAGER_S = 10.0
"""If the leader's host has not reported a lineage within this time, it is asked only this often."""
RECORD_INTERVAL_S = 5.0
"""Each record costs three disk flushes."""
REPORT_INTERVAL_S = 30.0
"""Each report is a write to the Ovenbird database, and thus itself advances a lineage."""


class LineageWatch:
    """Watches the lineage of one host's member of one database."""

    def __init__(
        self,
        cluster: Cluster,
        host: Host,
        database: Database,
        layout: Layout,
        *,
        server: DaemonSpec,
        status: Callable[[], Awaitable[RaftStatus]],
        peer_reports: Callable[[], Awaitable[Reports]],
    ) -> None:
        self.cluster = cluster
        self._host = host
        self._database = database
        self._layout = layout
        self._server = server
        self._status = status
        self._peer_reports = peer_reports
        self._file = layout.database_file(database)
        self._lock = asyncio.Lock()
        self._log: RaftLog | None = None
        self._superseded: RaftLog | None = None
        """The file that a snapshot from the leader has replaced, until it is known to hold nothing else."""
        self._has_bad_snapshot = False
        """Whether the member was inconsistent when its file was first read, so that a compaction may have hidden it."""
        self._position = self._recorded = self._reported = Position()
        self._recorded_s = self._reported_s = -math.inf
        self._compared: object = None
        """The leader and the lineage that were last found to agree."""
        self._awaited: tuple[object, float] = (None, 0.0)
        """Those that are to be compared, and since when."""
        self._asked_s = -math.inf

    @property
    def withheld_status(self) -> RaftStatus | None:
        """The status of a member that must not run; None for any other."""
        if not self._position.fault or self._log is None:
            return None
        return RaftStatus(status=self._position.fault, cid=self._log.cid, sid=self._log.sid)

    def reported(self, sid: str) -> str | None:
        """Return the lineage for the host report. The member's file has all of it, even after a power cut."""
        return (self._reported.lineage or None) if self._reported.sid == sid else None

    async def is_half_joined(self) -> bool:
        """Whether the file that `check_before_start` has read is that of an interrupted join."""
        return self._log is not None and await asyncio.to_thread(self._log.is_half_joined)

    async def check_before_start(self) -> None:
        """Raise `Unavailable` if the member must not start. Hosts that do not answer at once are not considered."""
        async with self._lock:
            if self._recorded.fault and not self._layout.member_position(self._database).exists():
                self.forget()  # an operator has moved the record away
            self._compared = None
            with tolerating(f"{self._database.short}-lineage"):  # stock OVN starts without this check
                log = await self._follow_file(from_start=True)
                if log.snapshot is not None and not self._position.fault:
                    await asyncio.gather(self._check_remembered(log), self._check_before_rejoining(log))
                with suppress(OSError):
                    await self._record(log)
        if self._position.fault:
            how = "has diverged from its cluster" if self._position.fault == DIVERGED else "is older than its last run"
            raise Unavailable(
                f"the {self._database.short} member on {self._host.name} {how}, and must not vote",
                code=f"member_{self._position.fault}",
                subject=self._database.value,
                hint="it rejoins once the other members have quorum; see `ovenbird docs revert-host`",
            )

    async def run(self, report: Callable[[History], Awaitable[None]]) -> None:
        """Observe periodically until cancelled."""
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            with suppress(OSError):
                async with self._lock:
                    await self._record(await self._follow_file())
            with suppress(OvsdbError, OSError):
                await self._check_while_serving()
            await report(seen := await self._observe())
            if seen.must_not_vote and not seen.is_stopped:  # it may have been stopped just now
                await report(await self._observe())

    async def _observe(self) -> History:
        if (log := self._log) is None or not self._position.fault:
            return History(must_not_vote=False)
        if self._server.pids() or repair_pause.is_active:
            return History(must_not_vote=True, is_stopped=not self._server.pids(), is_paused=repair_pause.is_active)
        async with self._lock:
            if self._position.fault == DIVERGED and self._file.exists() and log.is_current():
                await asyncio.to_thread(log.advance)
                if log.replaced_at == self._position.diverged_at:
                    return History(must_not_vote=True, is_stopped=True, can_rewind=True)
        centrals = self.cluster.centrals
        others = (probe_member(self.cluster, self._database, one) for one in centrals if one.name != self._host.name)
        states = [one.state for one in await asyncio.gather(*others) if one.cid == log.cid]
        has_quorum = MemberState.LEADER in states and 1 + states.count(MemberState.FOLLOWER) >= majority(len(centrals))
        return History(must_not_vote=True, is_stopped=True, others_have_quorum=has_quorum)

    async def rewind(self) -> None:
        """Have a member whose committed entries were replaced start again as if they had never been committed.

        Its log already is the leader's, and it forgets no vote.
        """
        async with self._lock:
            if self._log is not None:
                await self._rewind(self._log)

    async def _rewind(self, log: RaftLog) -> None:
        archive, position = archive_name(self._file, "rewound"), self._position
        copy = self._file.with_suffix(".copy")
        await asyncio.to_thread(log.copy_to, copy, uncommit_from=log.replaced_at)
        request_examination(self._layout, self._database, archive, position)
        archive.hardlink_to(self._file)
        move_into_place(copy, self._file)
        await repairs.make(policy.REWOUND, self._server)  # its monitor may have restarted it with the old file
        if not self._has_bad_snapshot:  # the server reads the log again, and reports a change that still does not apply
            self._layout.inconsistent_member(self._database).unlink(missing_ok=True)
        lineage = lineage_text(before(self._lineage, log.replaced_at))
        self._log = self._superseded = self._compared = None
        self._position = Position(sid=position.sid, lineage=lineage, abandoned_to=last_index(self._lineage))
        await self._record(await self._follow_file())
        _log.warning(DATABASE_REWOUND, extra={"database": self._database.value, "to": str(archive)})

    async def hand_over(self, archive: Path) -> None:
        """Have the stopped member's file examined under its next name."""
        log = await self._follow_file()
        evidence = self._superseded or log
        if self._position.fault == DIVERGED and not evidence.is_current():
            archive = archive.with_name(f"{archive.name}.before-snapshot")
            await asyncio.to_thread(evidence.copy_to, archive)
        request_examination(self._layout, self._database, archive, self._position)

    def forget(self) -> None:
        """Forget a member whose file is gone."""
        self._log = self._superseded = self._compared = None
        self._position = self._recorded = Position()

    async def _follow_file(self, *, from_start: bool = False) -> RaftLog:
        """Read what is new in the file, or all of it, and compare it with what the host remembers."""
        if self._log is not None:
            await asyncio.to_thread(self._log.advance)
            self._take(self._log)
            if self._position.fault or (self._log.is_current() and not from_start):
                return self._log
        former, log = self._log, await read_log(self._file)
        if log.sid != self._position.sid:
            self._recorded, former, self._superseded = read_position(self._layout, self._database), None, None
            self._position = self._recorded if self._recorded.sid == log.sid else Position(sid=log.sid)
        if former is not None and log.snapshot is not None and 0 < former.end < log.snapshot.number:
            self._superseded, self._compared = self._superseded or former, None
        if former is None or not former.is_current():
            self._has_bad_snapshot = is_inconsistent(self._layout, self._database, log.sid)
        self._log = log
        self._take(log)
        return log

    def _take(self, log: RaftLog) -> None:
        known = self._lineage
        if self._position.fault or not log.sid:
            return
        if log.end < last_index(known):
            if self._is_outdated(log, last_index(known), "this host"):
                return
            known = ()
        if index := first_difference(known, log.lineage):  # it was compacted since
            self._diverged(index, was_read=True)
            return
        self._position = replace(self._position, lineage=lineage_text(merged(known, log.lineage)))
        if log.replaced_at:
            self._diverged(log.replaced_at, was_read=True)

    @property
    def _lineage(self) -> Lineage:
        return read_lineage(self._position.lineage)

    async def _check_remembered(self, log: RaftLog) -> None:
        """Compare the file with this host's own reports in the other hosts' copies of the Ovenbird database."""
        for host, report in (await remembered_reports(self.cluster, self._host, self._database)).items():
            reached = last_index(read_lineage(report.lineage))
            is_ahead = report.sid == log.sid and reached > max(log.end, self._position.abandoned_to)
            if is_ahead and self._is_outdated(log, reached, host):
                return

    async def _check_before_rejoining(self, log: RaftLog) -> None:
        if sid := await other_leader(self.cluster, self._host, self._database, log.cid):
            self._compare(await self._leader_report(sid), was_read=False)

    async def _check_while_serving(self) -> None:
        """Compare the lineage with the leader's, once per election."""
        status = await self._status()
        now = status.term, status.leader, leaderships(self._lineage)
        if not status.is_serving or status.is_leader or now == self._compared:
            return
        if now != self._awaited[0]:
            self._awaited = now, time.monotonic()
        if time.monotonic() - self._awaited[1] > EAGER_S and time.monotonic() - self._asked_s < EAGER_S:
            return
        self._asked_s = time.monotonic()
        leader = await self._leader_report(status.leader)
        if leader is None or leader.term != status.term:
            return
        self._compare(leader, was_read=True)
        if not self._position.fault and is_comparable(self._lineage, read_lineage(leader.lineage), status.term):
            self._compared, self._superseded = now, None

    async def _leader_report(self, sid: str) -> MemberReport | None:
        """Return the report of a member that is known to be the leader. A former leader may be the one that differs."""
        reports = await self._peer_reports()
        return next((one for one in reports.values() if one.is_leader and one.sid.startswith(sid)), None)

    def _compare(self, leader: MemberReport | None, *, was_read: bool) -> None:
        index = first_difference(self._lineage, read_lineage(leader.lineage)) if leader is not None else 0
        if index and not self._position.fault:
            self._diverged(index, was_read=was_read)

    def _diverged(self, index: int, *, was_read: bool) -> None:
        self._position = replace(self._position, fault=DIVERGED, diverged_at=index, was_read=was_read)
        _log.error(DATABASE_DIVERGED, extra={"database": self._database.value, "index": index})

    def _is_outdated(self, log: RaftLog, reached: int, witness: str) -> bool:
        """Note that the member has forgotten entries. Return False if it may vote nevertheless."""
        if len(self.cluster.centrals) < MIN_VOTERS:
            return False
        self._position = replace(self._position, fault=self._position.fault or OUTDATED)
        extra = {"database": self._database.value, "index": log.end, "reached": reached, "witness": witness}
        _log.error(DATABASE_OUTDATED, extra=extra)
        return True

    async def _record(self, log: RaftLog) -> None:
        """Write the position, and then report it. Only an election or a fault is urgent."""
        position, now_s = self._position, time.monotonic()
        if position.sid and _is_due(position, self._recorded, now_s - self._recorded_s >= RECORD_INTERVAL_S):
            # The file comes first. Otherwise, a power cut would make every member look outdated.
            await asyncio.to_thread(log.sync)
            file = self._layout.member_position(self._database)
            await asyncio.to_thread(write_atomically, file, json.dumps(to_json(position)))
            self._recorded, self._recorded_s = position, now_s
        if _is_due(self._recorded, self._reported, now_s - self._reported_s >= REPORT_INTERVAL_S):
            self._reported, self._reported_s = self._recorded, now_s


def _is_due(new: Position, old: Position, is_time: bool) -> bool:
    def outline(position: Position) -> object:
        return position.sid, position.fault, leaderships(read_lineage(position.lineage))

    return new != old and (is_time or outline(new) != outline(old))
