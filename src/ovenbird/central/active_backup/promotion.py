"""Keeps this host's active-backup replicas in sync, and sets its promotion score in Pacemaker.

Hosts exchange their state through Pacemaker node attributes, which disappear when a host leaves.
`plan.pacemaker.promotion` makes the decisions. This module must never promote a host: the OCF agent does that when
Pacemaker requests it.
"""

from __future__ import annotations

import asyncio
import fcntl
import json
import logging
import re
import shutil
import time
from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Protocol

from ovenbird.central.active_backup.replica_file import query_file
from ovenbird.model.cluster import Database
from ovenbird.model.errors import OvenbirdError, Refused
from ovenbird.model.layout import Layout
from ovenbird.model.lenient_json import to_json
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.pacemaker.promotion import (
    PromotionDecision,
    PromotionState,
    ReplicaStatus,
    Term,
    decide_promotion,
    first_missing_revision,
    force_promotion,
    read_replica_status,
    read_term,
)
from ovenbird.process.atomic_file import move_into_place, read_or_empty, write_atomically
from ovenbird.process.command import CommandFailed, run
from ovenbird.process.tasks import run_together

FORMER_KEPT = "databases.former_copy_kept"
FOLLOWING = "databases.following"
FOLLOWING_DELAYED = "databases.following_delayed"
SCORE_CHANGED = "databases.may_lead"
LOOK_FAILED = "databases.look_failed"
ATTRIBUTES_RESTORED = "databases.attributes_restored"

CHECK_INTERVAL_S = 1.0
AUDIT_INTERVAL_S = 5.0
MAX_ARCHIVES = 3
"""Number of copies kept of data that replication has replaced."""
SETTLED_S = 30.0
"""Longer than a host can wrongly believe that it has quorum: corosync-qdevice(8) needs up to 20 s."""
LEASE_S = 4
"""The same as in the OCF agent."""
STANDING = "ovenbird-standing"
TAKEN_OVER = "ovenbird-taken-over"
IDLE_REVISION = "ovenbird-idle-revision"
"""The term and the revision of a replica, while no host is active. The term is 0 if the replica was not in sync."""
REACH = "ovenbird-management"
SCORE = "master-ovenbird-databases"
"""The attribute in which crm_master(8) stores the resource's promotion score."""
_NO_QUORUM = 106
"""Exit status of crm_node(8)."""
_VALUE = re.compile(r'host="([^"]*)" value="([^"]*)"')

_log = logging.getLogger(__name__)


class Follower(Protocol):
    """The replication interface of one database server."""

    @property
    def file(self) -> Path:
        """Return its database file."""

    @property
    def followed(self) -> int:
        """Return the term that it has been set to replicate from, or 0 if there is none."""

    async def follow(self, number: int, host: str) -> None:
        """Start replicating from `host`, the active host of term `number`."""

    async def replicates(self) -> bool:
        """Whether it is an in-sync replica of the active database."""

    async def query_active(self, host: str, transaction: str) -> str:
        """Return the result of a read-only transaction on the active host `host`. Raises `OvenbirdError`."""


class PeerAttributes:
    """The state that hosts exchange through Pacemaker node attributes."""

    async def standings(self) -> dict[str, ReplicaStatus]:
        """Return the published state of each online host. Raises `OvenbirdError`."""
        output = await run("attrd_updater", f"--name={STANDING}", "--query", "--all")
        return {host: read_replica_status(value) for host, value in _VALUE.findall(output)}

    async def taken_over(self, number: int) -> int | None:
        """Return the desired-state revision at the start of a term, or None if unknown. Raises `OvenbirdError`."""
        output = await run("attrd_updater", f"--name={TAKEN_OVER}", "--query", "--all")
        begun = dict(value.split() for _, value in _VALUE.findall(output) if len(value.split()) == 2)
        return int(begun[str(number)]) if str(number) in begun else None

    async def publish_taken_over(self, words: str) -> None:
        """Publish the revision at which this host's term began. Raises `OvenbirdError`."""
        await _set_private_attribute(TAKEN_OVER, words)

    async def idle_revisions(self) -> dict[str, tuple[int, int]]:
        """Return the term and the revision that each online host has published. Raises `OvenbirdError`."""
        output = await run("attrd_updater", f"--name={IDLE_REVISION}", "--query", "--all")
        pairs = ((host, re.fullmatch(r"(\d+) (\d+)", value)) for host, value in _VALUE.findall(output))
        return {host: (int(pair[1]), int(pair[2])) for host, pair in pairs if pair}

    async def publish_idle_revision(self, pair: tuple[int, int] | None) -> None:
        """Publish or withdraw the term and the revision of this host's replica. Raises `OvenbirdError`."""
        await _set_private_attribute(IDLE_REVISION, f"{pair[0]} {pair[1]}" if pair else "-")

    async def reach(self) -> dict[str, int]:
        """Return how well each online host is connected to the management network. Raises `OvenbirdError`."""
        output = await run("attrd_updater", f"--name={REACH}", "--query", "--all")
        return {host: int(value) for host, value in _VALUE.findall(output) if value.isdecimal()}

    async def publish_reach(self, reach: int | None) -> None:
        """Publish or withdraw that for this host. Raises `OvenbirdError`."""
        await _set_private_attribute(REACH, "-" if reach is None else str(reach))

    async def has_majority(self) -> bool:
        """Whether this host has Corosync quorum. Raises `OvenbirdError`."""
        try:
            return (await run("crm_node", "--quorum")).strip() == "1"
        except CommandFailed as error:
            if error.status != _NO_QUORUM:
                raise
            return False

    async def cancel_wait_for_all(self) -> None:
        """Cancel Corosync's wait_for_all after a cold start, so that this host gets quorum without the others."""
        await run("corosync-cmapctl", "-s", "quorum.cancel_wait_for_all", "u8", "1")

    async def publish(self, standing: ReplicaStatus) -> None:
        """Publish this host's state to the other hosts. Raises `OvenbirdError`."""
        await _set_private_attribute(STANDING, str(standing))

    async def scores(self) -> dict[str, int]:
        """Return the promotion score of each host that may be promoted. Raises `OvenbirdError`."""
        output = await run("attrd_updater", f"--name={SCORE}", "--query", "--all")
        return {host: int(value) for host, value in _VALUE.findall(output) if value}

    async def set_score(self, score: int | None) -> None:
        """Set this host's promotion score, or delete it to forbid promotion. Raises `OvenbirdError`."""
        await run("attrd_updater", f"--name={SCORE}", *(("--delete",) if score is None else (f"--update={score}",)))

    async def is_published(self, host: str, step: PromotionDecision) -> bool:
        """Whether pacemaker-attrd has a host's state, and the CIB has its score. Raises `OvenbirdError`."""
        query = ("--query", f"--node={host}", "--lifetime=reboot", f"--name={SCORE}", "--default=-", "--quiet")
        score, standings = (await run("crm_attribute", *query)).strip(), await self.standings()
        return score == ("-" if step.score is None else str(step.score)) and standings.get(host) == step.status

    async def refresh_cib(self) -> None:
        """Write the attributes to the CIB again, which an unchanged value does not. Raises `OvenbirdError`."""
        await run("attrd_updater", "--refresh")


async def _set_private_attribute(name: str, value: str) -> None:
    """Set a private node attribute. Unlike a normal attribute, it does not trigger Pacemaker's scheduler."""
    await run("attrd_updater", f"--name={name}", f"--update={value}", "--private")


class Promotion:
    """The agent task that manages replication and the promotion score on a central host."""

    def __init__(
        self,
        host: str,
        centrals: Collection[str],
        servers: Mapping[Database, Follower],
        layout: Layout,
        peers: PeerAttributes | None = None,
    ) -> None:
        self._host = host
        self._centrals = centrals
        self._servers = servers
        self._layout = layout
        self._peers = peers or PeerAttributes()
        self._step: PromotionDecision | None = None
        self.better_connected = ""
        self._begun = 0
        self._is_idle: bool | None = None
        """Whether no host was active when the revision was last published; None: it must be published."""
        self._is_lost = False
        """Whether Pacemaker lacks what this host has published."""
        self._follow_error = ""
        self._is_loss_reported = False
        """Whether the replicas are archived, and their lost changes logged, since replication last started."""
        self._together: tuple[frozenset[str], float] = frozenset(), time.monotonic()

    @property
    def is_barred(self) -> bool:
        """Whether this host has withdrawn its promotion score. False while Pacemaker does not respond."""
        return self._step is not None and self._step.score is None

    @property
    def is_started(self) -> bool:
        """Whether Pacemaker runs the databases here. It does not on a host in standby mode, whatever its score."""
        return self._layout.databases_started.exists()

    async def run(self) -> None:
        """Check periodically until cancelled. Survives restarts of Pacemaker."""
        await run_together(self._keep_checking, self._audit_attributes)

    async def _audit_attributes(self) -> None:
        """Notice that Pacemaker has lost this host's attributes. A slow CIB must not delay the other checks.

        After a short loss of membership, a peer can delete them from the CIB when this host is already back. A restart
        of pacemaker-attrd between two checks drops them too.
        """
        while True:
            step = self._step
            await asyncio.sleep(AUDIT_INTERVAL_S)
            with suppress(OvenbirdError):
                if step is not None and not await self._peers.is_published(self._host, step):
                    self._is_lost = self._step == step

    async def _keep_checking(self) -> None:
        last_error = ""
        while True:
            self._step, self._begun, self._is_idle = None, 0, None
            await self._announce()
            try:
                while True:
                    await self._check()
                    last_error = ""
                    await asyncio.sleep(CHECK_INTERVAL_S)
            except OvenbirdError as error:
                if str(error) != last_error:
                    _log.warning(LOOK_FAILED, extra={"error": str(error)})
                last_error = str(error)
            await asyncio.sleep(CHECK_INTERVAL_S)

    async def _announce(self) -> None:
        """Wait for Pacemaker and publish this host's initial state."""
        while True:
            record, is_active = read_term(read_or_empty(self._layout.term_file)), self._layout.databases_active.exists()
            try:
                # First, because the last active host resumes as soon as it sees this host's state.
                await self._publish_revision(record, is_idle=not is_active)
                standing = ReplicaStatus(term=record, is_active=is_active, in_sync=await self._replicate())
                return await self._peers.publish(standing)
            except OvenbirdError:
                await asyncio.sleep(CHECK_INTERVAL_S)

    async def _publish_revision(self, record: Term, *, is_idle: bool) -> None:
        """Publish this replica's revision when the last active host is gone, and withdraw it when a host is active."""
        if is_idle is not self._is_idle:
            pair = None
            if is_idle:
                revision = 0
                with suppress(OvenbirdError):  # a failover must not depend on it, and the terms can still be compared
                    revision = await _revision_in(self._layout.database_file(Database.OVENBIRD))
                pair = record.number if self._host in record.successors else 0, revision
            await self._peers.publish_idle_revision(pair)
            self._is_idle = is_idle

    async def _check(self) -> None:
        is_lost, self._is_lost = self._is_lost, False
        if is_lost:
            self._begun, self._is_idle = 0, None
        before = read_or_empty(self._layout.term_file)
        # Check this first: it corrects `followed`, and the peers' state read afterwards explains a failure.
        replicates = await self._replicate()
        others = await self._peers.standings()
        others.pop(self._host, None)
        is_idle = not (self._layout.databases_active.exists() or any(one.is_active for one in others.values()))
        await self._publish_revision(read_term(before), is_idle=is_idle)
        revisions = await self._peers.idle_revisions() if is_idle and others else {}
        has_majority = await self._peers.has_majority()  # read last: a host that left may have cost the quorum
        seen = PromotionState(
            host=self._host,
            record=read_term(before),
            others=others,
            is_active=self._layout.databases_active.exists(),
            followed=min(server.followed for server in self._servers.values()),
            replicates=replicates,
            has_majority=has_majority,
            is_settled=self._is_settled(others, has_majority=has_majority),
            undeclared=frozenset(others).difference(self._centrals),
            revisions=revisions,
            better_connected=self.better_connected,
            has_lost_lease=self._has_lost_lease(),
        )
        step = decide_promotion(seen, was_successor=self._step is not None and self._step.is_successor)
        if step.status.is_active and self._begun != step.status.term.number:
            await self._peers.publish_taken_over(read_or_empty(self._layout.taken_over).strip())
            self._begun = step.status.term.number
        await self._archive_and_follow(seen, step)
        if _write_term_if_unchanged(self._layout.term_file, before, step.status.term):
            await self._publish(step, is_lost=is_lost)
        if step.score is not None and not others and not has_majority:
            await self._peers.cancel_wait_for_all()

    async def _archive_and_follow(self, seen: PromotionState, step: PromotionDecision) -> None:
        """Start replicating from a new active host. First archive the data that this may destroy."""
        source, own, missing = "", {}, None
        if step.follow not in (0, seen.followed):
            active = next(name for name, one in seen.others.items() if one.is_active and one.term.number == step.follow)
            try:
                own, theirs = await _histories(self._servers[Database.OVENBIRD], active)
                source, missing = active, first_missing_revision(own, theirs)
            except OvenbirdError as error:  # its ports may not be open yet; the next check retries
                if str(error) != self._follow_error:
                    _log.info(FOLLOWING_DELAYED, extra={"term": step.follow, "error": str(error)})
                self._follow_error = str(error)
        # Only the record says that this host was active, and it can be replaced before any host is seen to be active.
        if seen.record.active == self._host and (source or step.status.term.active != self._host):
            number = step.follow or step.status.term.number
            await self._archive(seen.record, await self._peers.taken_over(number) if missing is None else missing - 1)
        elif missing is not None and not self._is_loss_reported:
            # A reverted host repeats the numbers of terms, so the number alone may be that of an earlier archive.
            await self._archive(seen.record, missing - 1, suffix=f"-{own[missing][:8]}")
        if source:
            await self._follow(step.follow, source)

    def _has_lost_lease(self) -> bool:
        renewed_s = read_or_empty(self._layout.databases_renewed).strip()
        return renewed_s.isdecimal() and int(time.clock_gettime(time.CLOCK_BOOTTIME)) - int(renewed_s) > LEASE_S

    def _is_settled(self, others: Mapping[str, ReplicaStatus], *, has_majority: bool) -> bool:
        together, since_s = self._together
        if not has_majority or together != frozenset(others):
            self._together = frozenset(others), time.monotonic()
            return False
        return time.monotonic() - since_s > SETTLED_S

    async def _replicate(self) -> bool:
        try:
            return all(await asyncio.gather(*(server.replicates() for server in self._servers.values())))
        except (OvsdbError, OSError):
            return False

    async def _follow(self, number: int, active: str) -> None:
        """Replicate from the active host of a term."""
        try:
            for server in self._servers.values():
                await server.follow(number, active)
        except (OvsdbError, OSError):
            return  # a server is still starting; the next check retries
        self._is_loss_reported, self._follow_error = False, ""
        _log.info(FOLLOWING, extra={"term": number})

    async def _archive(self, record: Term, shared: int | None, suffix: str = "") -> None:
        """Archive the replicas, and log their changes after `shared`, the last revision that the active host has."""
        mark = f"former-{record.number}{suffix}"
        for server in self._servers.values():
            archive = server.file.with_name(f"{server.file.name}.{mark}")
            if not archive.exists():
                temporary = archive.with_suffix(".half")
                temporary.unlink(missing_ok=True)
                temporary.touch(mode=0o600)  # the Ovenbird database contains BGP passwords
                await asyncio.to_thread(shutil.copyfile, server.file, temporary)
                await asyncio.to_thread(move_into_place, temporary, archive)
            for older in sorted(server.file.parent.glob(f"{server.file.name}.former-*"), key=_age_s)[MAX_ARCHIVES:]:
                older.unlink()
        copy = self._layout.database_file(Database.OVENBIRD)
        lost, count = await _changes_after(copy.with_name(f"{copy.name}.{mark}"), shared)
        extra = {"term": record.number, "files": f"*.{mark}", "changes_lost": count, "objects": lost}
        extra["was_active"] = record.active == self._host
        (_log.warning if count != 0 else _log.info)(FORMER_KEPT, extra=extra)
        self._is_loss_reported = count != 0

    async def _publish(self, step: PromotionDecision, *, is_lost: bool) -> None:
        last, self._step = None if is_lost else self._step, step
        if last is None or last.blocker != step.blocker:
            write_atomically(self._layout.databases_held, json.dumps(to_json(step.blocker)) if step.blocker else "")
        try:
            if last is None or last.status != step.status:
                await self._peers.publish(step.status)
            if last is None or last.score != step.score:
                await self._peers.set_score(step.score)
                _log.info(SCORE_CHANGED, extra={"score": step.score, "why_not": step.why})
            if is_lost:
                await self._peers.refresh_cib()
                _log.warning(ATTRIBUTES_RESTORED)
        except OvenbirdError:
            self._step = None  # publish again at the next check
            raise


async def force_local_promotion(host: str, gone: Collection[str], layout: Layout) -> None:
    """Allow this host's replicas to be promoted although other hosts may have had newer data. Raises Refused."""
    before = read_or_empty(layout.term_file)
    others = {name: one for name, one in (await PeerAttributes().standings()).items() if name != host}
    if not _write_term_if_unchanged(layout.term_file, before, force_promotion(host, read_term(before), others, gone)):
        raise Refused(
            "the databases are being promoted right now", code="is_active", subject=host, hint="check `ovenbird status`"
        )


async def _histories(server: Follower, active: str) -> list[dict[int, str]]:
    """Return the UUID of each recent revision's row in a replica, and on the active host. Raises `OvenbirdError`."""
    select = {"op": "select", "table": "History", "where": [["port", "==", ""]], "columns": ["revision", "_uuid"]}
    # The replica is read first, because it may be replicating, and from its file, because its server may be starting.
    own = await _query(server.file, select)
    theirs = _rows(await server.query_active(active, json.dumps(["Ovenbird", select])))
    return [{row["revision"]: row["_uuid"][1] for row in rows} for rows in (own, theirs)]


async def _changes_after(copy: Path, revision: int | None) -> tuple[list[str], int | None]:
    """Return the objects in a copy that are newer than a revision, and the number of changes (None if unknown)."""
    if revision is None:
        return [], None
    objects = {"op": "select", "table": "Object", "where": [["revision", ">", revision]], "columns": ["kind", "name"]}
    changed = await _query(copy, objects)
    return sorted(f"{row['kind']}/{row['name']}" for row in changed), max(0, await _revision_in(copy) - revision)


async def _revision_in(file: Path) -> int:
    """Return the revision of the desired state in a file of the Ovenbird database. Raises `OvenbirdError`."""
    rows = await _query(file, {"op": "select", "table": "Cluster", "where": [], "columns": ["revision"]})
    return max((int(row["revision"]) for row in rows), default=0)


async def _query(file: Path, select: Mapping[str, Any]) -> list[dict[str, Any]]:
    return _rows(await query_file(file, json.dumps(["Ovenbird", select])))


def _rows(result: str) -> list[dict[str, Any]]:
    return list(json.loads(result)[0].get("rows", ()))  # an earlier schema may lack the table


def _age_s(file: Path) -> float:
    return -file.stat().st_mtime


def _write_term_if_unchanged(file: Path, before: str, term: Term) -> bool:
    """Write the term record unless the OCF agent has changed it meanwhile. Return False if it has."""
    with file.with_name(f"{file.name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if read_or_empty(file) != before:
            return False
        if str(term) != before.strip():
            write_atomically(file, f"{term}\n")
        return True
