"""Keeps this host's copy of active-backup databases following the active one, and tells Pacemaker whether it may lead.

Hosts tell each other how they stand by attributes of Pacemaker's nodes, which a host loses when it leaves. What is to
be done is decided in `plan.pacemaker.promotion`. This module must never make a host active: the OCF agent does, when
Pacemaker says so.
"""

from __future__ import annotations

import asyncio
import fcntl
import json
import logging
import re
import shutil
import time
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import Protocol

from ovenbird.model.cluster import Database
from ovenbird.model.errors import OvenbirdError, Refused
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import OvsdbError
from ovenbird.pki.key_files import write_public
from ovenbird.plan.pacemaker.promotion import (
    PromotionDecision,
    PromotionState,
    ReplicaStatus,
    Term,
    decide_promotion,
    force_promotion,
    read_replica_status,
    read_term,
)
from ovenbird.process.command import CommandFailed, run

FORMER_KEPT = "databases.former_copy_kept"
FOLLOWING = "databases.following"
SCORE_CHANGED = "databases.may_lead"
LOOK_FAILED = "databases.look_failed"

CHECK_INTERVAL_S = 1.0
MAX_ARCHIVES = 3
"""So many copies of what this host had are kept."""
SETTLED_S = 30.0
"""Longer than a host without a majority may go on believing in one: corosync-qdevice(8) needs up to 20 s."""
STANDING = "ovenbird-standing"
TAKEN_OVER = "ovenbird-taken-over"
SCORE = "master-ovenbird-databases"
"""Where crm_master(8) keeps the promotion score of that resource."""
_NO_QUORUM = 106
"""Status of crm_node(8)."""
_VALUE = re.compile(r'host="([^"]*)" value="([^"]*)"')

_log = logging.getLogger(__name__)


class Follower(Protocol):
    """One database's server, as far as it follows another one."""

    @property
    def file(self) -> Path:
        """Return its database file."""

    @property
    def followed(self) -> int:
        """Return the number of the term whose active host it was told to follow since it started; 0: nobody's."""

    async def follow(self, number: int, host: str) -> None:
        """Have it copy the active one of a term, which that host has, and go on following."""

    async def replicates(self) -> bool:
        """Whether it has all of the active one."""


class PeerAttributes:
    """What the hosts tell each other through Pacemaker."""

    async def standings(self) -> dict[str, ReplicaStatus]:
        """Return those of the hosts that are there. Raises `OvenbirdError`."""
        said = await run("attrd_updater", f"--name={STANDING}", "--query", "--all")
        return {host: read_replica_status(value) for host, value in _VALUE.findall(said)}

    async def taken_over(self, number: int) -> int | None:
        """Return the declared revision with which a term began; None if nobody tells. Raises `OvenbirdError`."""
        said = await run("attrd_updater", f"--name={TAKEN_OVER}", "--query", "--all")
        begun = dict(value.split() for _, value in _VALUE.findall(said) if len(value.split()) == 2)
        return int(begun[str(number)]) if str(number) in begun else None

    async def publish_taken_over(self, words: str) -> None:
        """Tell the others with which revision this host's term began. Raises `OvenbirdError`."""
        await _set_private_attribute(TAKEN_OVER, words)

    async def has_majority(self) -> bool:
        """Whether this host is with the majority. Raises `OvenbirdError`."""
        try:
            return (await run("crm_node", "--quorum")).strip() == "1"
        except CommandFailed as error:
            if error.status != _NO_QUORUM:
                raise
            return False

    async def cancel_wait_for_all(self) -> None:
        """After a cold start, have Corosync take this host alone for the majority: it would wait for the others."""
        await run("corosync-cmapctl", "-s", "quorum.cancel_wait_for_all", "u8", "1")

    async def publish(self, standing: ReplicaStatus) -> None:
        """Tell the others how this host stands. Raises `OvenbirdError`."""
        await _set_private_attribute(STANDING, str(standing))

    async def scores(self) -> dict[str, int]:
        """Return who may have the active databases by now, and how gladly. Raises `OvenbirdError`."""
        said = await run("attrd_updater", f"--name={SCORE}", "--query", "--all")
        return {host: int(value) for host, value in _VALUE.findall(said) if value}

    async def set_score(self, score: int | None) -> None:
        """Tell Pacemaker whether this host may have the active databases. Raises `OvenbirdError`."""
        await run("attrd_updater", f"--name={SCORE}", *(("--delete",) if score is None else (f"--update={score}",)))


async def _set_private_attribute(name: str, value: str) -> None:
    """Tell the others something that Pacemaker does not decide by: each other attribute has it decide anew."""
    await run("attrd_updater", f"--name={name}", f"--update={value}", "--private")


class Promotion:
    """The part of a central host's agent that looks after this."""

    def __init__(
        self, host: str, servers: Sequence[Follower], layout: Layout, peers: PeerAttributes | None = None
    ) -> None:
        self._host = host
        self._servers = servers
        self._layout = layout
        self._peers = peers or PeerAttributes()
        self._step: PromotionDecision | None = None
        self._begun = 0
        self._together: tuple[frozenset[str], float] = frozenset(), time.monotonic()

    async def run(self) -> None:
        """Look until cancelled; Pacemaker may end and come back meanwhile."""
        said = ""
        while True:
            self._step = None
            await self._announce()
            try:
                while True:
                    await self._check()
                    said = ""
                    await asyncio.sleep(CHECK_INTERVAL_S)
            except OvenbirdError as error:
                if str(error) != said:
                    _log.warning(LOOK_FAILED, extra={"error": str(error)})
                said = str(error)
            await asyncio.sleep(CHECK_INTERVAL_S)

    async def _announce(self) -> None:
        """Wait for Pacemaker, and tell it how this host stands."""
        while True:
            try:
                return await self._peers.publish(ReplicaStatus(term=read_term(_read(self._layout.term_file))))
            except OvenbirdError:
                await asyncio.sleep(CHECK_INTERVAL_S)

    async def _check(self) -> None:
        before = _read(self._layout.term_file)
        # Before `followed`, which it corrects, and before the others, who say why it does not.
        replicates = await self._replicate()
        others = await self._peers.standings()
        others.pop(self._host, None)
        has_majority = await self._peers.has_majority()  # after the others: who has left may have taken it along
        seen = PromotionState(
            host=self._host,
            record=read_term(before),
            others=others,
            acts=self._layout.databases_active.exists(),
            followed=min(server.followed for server in self._servers),
            replicates=replicates,
            has_majority=has_majority,
            is_settled=self._is_settled(others, has_majority=has_majority),
        )
        step = decide_promotion(seen, was_heir=self._step is not None and self._step.is_successor)
        if step.standing.acts and self._begun != step.standing.term.number:
            await self._peers.publish_taken_over(_read(self._layout.taken_over).strip())
            self._begun = step.standing.term.number
        if step.follow and step.follow != seen.followed:
            active = next(name for name, one in others.items() if one.acts and one.term.number == step.follow)
            await self._follow(step.follow, active, seen.record)
        if _write_term_if_unchanged(self._layout.term_file, before, step.standing.term):
            await self._publish(step)
        if step.score is not None and not others and not has_majority:
            await self._peers.cancel_wait_for_all()

    def _is_settled(self, others: Mapping[str, ReplicaStatus], *, has_majority: bool) -> bool:
        together, since_s = self._together
        if not has_majority or together != frozenset(others):
            self._together = frozenset(others), time.monotonic()
            return False
        return time.monotonic() - since_s > SETTLED_S

    async def _replicate(self) -> bool:
        try:
            return all(await asyncio.gather(*(server.replicates() for server in self._servers)))
        except (OvsdbError, OSError):
            return False

    async def _follow(self, number: int, active: str, record: Term) -> None:
        """Follow the active host of a term; what this one had when it was active itself is kept aside before."""
        if record.active == self._host:
            await self._archive_former(record, number)
        try:
            for server in self._servers:
                await server.follow(number, active)
        except (OvsdbError, OSError):
            return  # one is still starting: the next look tells them again
        _log.info(FOLLOWING, extra={"term": number})

    async def _archive_former(self, record: Term, number: int) -> None:
        """Keep what this host had when it was active, and say which changes reached no other host."""
        mark = f"former-{record.number}"
        for server in self._servers:
            aside = server.file.with_name(f"{server.file.name}.{mark}")
            if not aside.exists():
                half = aside.with_suffix(".half")
                half.unlink(missing_ok=True)
                half.touch(mode=0o600)  # the Ovenbird database has BGP passwords
                await asyncio.to_thread(shutil.copyfile, server.file, half)
                half.rename(aside)
            for older in sorted(server.file.parent.glob(f"{server.file.name}.former-*"), key=_age_s)[MAX_ARCHIVES:]:
                older.unlink()
        began_with = await self._peers.taken_over(number)
        copy = self._layout.database_file(Database.OVENBIRD)
        lost, count = await _changes_after(copy.with_name(f"{copy.name}.{mark}"), began_with)
        extra = {"term": record.number, "files": f"*.{mark}", "changes_lost": count, "objects": lost}
        (_log.warning if count != 0 else _log.info)(FORMER_KEPT, extra=extra)

    async def _publish(self, step: PromotionDecision) -> None:
        last, self._step = self._step, step
        if last is None or last.why != step.why:
            self._layout.databases_held.write_text(step.why, encoding="utf-8")
        try:
            if last is None or last.standing != step.standing:
                await self._peers.publish(step.standing)
            if last is None or last.score != step.score:
                await self._peers.set_score(step.score)
                _log.info(SCORE_CHANGED, extra={"score": step.score, "why_not": step.why})
        except OvenbirdError:
            self._step = None  # told again at the next look
            raise


async def force_local_promotion(host: str, gone: Collection[str], layout: Layout) -> None:
    """Have this host's copies become the active ones, though others may have had later ones. Raises with why not."""
    before = _read(layout.term_file)
    others = {name: one for name, one in (await PeerAttributes().standings()).items() if name != host}
    if not _write_term_if_unchanged(layout.term_file, before, force_promotion(host, read_term(before), others, gone)):
        raise Refused("the databases go on just now", code="is_active", subject=host, hint="`ovenbird status`")


async def _changes_after(copy: Path, revision: int | None) -> tuple[list[str], int | None]:
    """Return the objects of a copy that are later than a revision, and how many changes; None if that is not known."""
    if revision is None:
        return [], None
    objects = {"op": "select", "table": "Object", "where": [["revision", ">", revision]], "columns": ["kind", "name"]}
    cluster = {"op": "select", "table": "Cluster", "where": [], "columns": ["revision"]}
    found, last = json.loads(await run("ovsdb-tool", "query", str(copy), json.dumps(["Ovenbird", objects, cluster])))
    newest = max((row["revision"] for row in last["rows"]), default=0)
    return sorted(f"{row['kind']}/{row['name']}" for row in found["rows"]), max(0, newest - revision)


def _age_s(file: Path) -> float:
    return -file.stat().st_mtime


def _read(file: Path) -> str:
    return file.read_text(encoding="ascii") if file.exists() else ""


def _write_term_if_unchanged(file: Path, before: str, term: Term) -> bool:
    """Write a record, unless the OCF agent has written one meanwhile; whether that is not so."""
    with file.with_name(f"{file.name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if _read(file) != before:
            return False
        if str(term) != before.strip():
            write_public(file, f"{term}\n")
        return True
