"""Observes this host's active-backup databases and their peers, and carries out `plan.pacemaker.promotion`.

This module must never promote a host: it sets the promotion score and prepares the next term, which the OCF agent
begins when Pacemaker requests it.
"""

import asyncio
import fcntl
import json
import logging
import time
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager, suppress

from ovenbird.central.active_backup import replica_file
from ovenbird.central.active_backup.attributes import PeerAttributes
from ovenbird.central.active_backup.copies import LocalCopies
from ovenbird.central.active_backup.server import Server
from ovenbird.central.active_backup.standby import Standby
from ovenbird.model.cluster import Cluster, Database
from ovenbird.model.errors import OvenbirdError, Refused
from ovenbird.model.layout import Layout
from ovenbird.model.lenient_json import to_json
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.databases.terms import NbPosition
from ovenbird.plan.pacemaker.promotion import (
    Action,
    Archive,
    Bar,
    Follow,
    Hold,
    ListStandbys,
    Memory,
    PromotionDecision,
    PromotionState,
    StoreTerm,
    decide_promotion,
    force_promotion,
    may_prepare_term,
    next_record,
)
from ovenbird.plan.pacemaker.record import ReplicaStatus, Term, read_term
from ovenbird.process.atomic_file import PRIVATE, read_or_empty, write_atomically
from ovenbird.process.procfs import uptime_s
from ovenbird.process.tasks import run_together

FOLLOWING = "databases.following"
FOLLOWING_DELAYED = "databases.following_delayed"
STANDBYS_CHANGED = "databases.standbys_changed"
SCORE_CHANGED = "databases.may_lead"
LOOK_FAILED = "databases.look_failed"
ATTRIBUTES_RESTORED = "databases.attributes_restored"

CHECK_INTERVAL_S = 1.0
AUDIT_INTERVAL_S = 5.0
HANDOVER_POLL_S = 0.01
HANDOVER_S = 60.0
LEASE_S = 4
"""The same as in the OCF agent."""

_log = logging.getLogger(__name__)


class Promotion:
    """The agent task that manages replication and the promotion score on a central host."""

    def __init__(
        self,
        cluster: Cluster,
        host: str,
        servers: Mapping[Database, Server],
        layout: Layout,
        *,
        copies: LocalCopies,
        standby: Standby,
        peers: PeerAttributes | None = None,
    ) -> None:
        self._cluster = cluster
        self._host = host
        self._servers = servers
        self._layout = layout
        self._peers = peers or PeerAttributes()
        self._copies = copies
        self._standby = standby
        self._step: PromotionDecision | None = None
        self._memory = Memory()
        self._awake_s = time.monotonic()
        self._frozen_s = 0.0
        """The longest time for which this process has not run since the last decision."""
        self.better_connected = ""
        self._is_lost = False
        """Whether Pacemaker lacks what this host has published."""
        self._standing: ReplicaStatus | None = None
        """The status that the other hosts see. The OCF agent overwrites it in a promotion or a demotion."""
        self._is_archived = False
        """Whether the replicas are unchanged since they were archived."""
        self._archive_error: str | None = None
        self._nb_position = NbPosition()
        self._received = ""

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
        await run_together(self._keep_checking, self._audit_attributes, self._watch_handover, self._watch_freezes)

    async def _watch_freezes(self) -> None:
        """Tell a frozen host from a check that only waits for Pacemaker."""
        while True:
            self._note_awake()
            await asyncio.sleep(CHECK_INTERVAL_S)

    def _note_awake(self) -> float:
        before_s, self._awake_s = self._awake_s, time.monotonic()
        self._frozen_s = max(self._frozen_s, self._awake_s - before_s - CHECK_INTERVAL_S)
        return self._frozen_s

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
                    now = self._step
                    self._is_lost = now is not None and (now.status, now.score) == (step.status, step.score)

    async def _watch_handover(self) -> None:
        """Tell a host that is being demoted when this one has its last changes."""
        async for _ in self._copies.replica.changes():
            marker, began_s = self._copies.handover, time.monotonic()
            while marker == self._copies.handover and marker != self._received:
                with suppress(OvenbirdError, OvsdbError):
                    if await self._copies.has_handover(marker) and await self._confirm_handover(marker):
                        break
                waited_s = time.monotonic() - began_s
                if waited_s > HANDOVER_S:
                    self._received = marker
                await asyncio.sleep(min(HANDOVER_POLL_S + waited_s / 10, CHECK_INTERVAL_S))

    async def _confirm_handover(self, marker: str) -> bool:
        """Prepare the next term first, because the promotion follows at once. Return False while a check does that."""
        self._nb_position = await self._copies.nb_position()
        with _locked_record(self._layout) as record:
            if record is None:
                return False
            if self._layout.databases_next_term.exists():
                self._prepare_term(record)
        await self._peers.publish_received(marker)
        self._received = marker
        return True

    async def _keep_checking(self) -> None:
        last_error = ""
        while True:
            self._step, self._memory = None, Memory()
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
            in_sync = await self._standby.replicates()
            if in_sync or is_active:  # only the agent was restarted, and the first check must not withdraw the score
                with suppress(OvsdbError):
                    await self._copies.replica.ready(timeout_s=AUDIT_INTERVAL_S)
            standing = ReplicaStatus(
                term=record, is_active=is_active, in_sync=in_sync, is_loading=not (in_sync or is_active)
            )
            try:
                return await self._peers.publish(standing)
            except OvenbirdError:
                await asyncio.sleep(CHECK_INTERVAL_S)

    async def _check(self) -> None:
        is_lost, self._is_lost = self._is_lost, False
        seen = await self._observe()
        step = decide_promotion(seen, self._memory)
        with _locked_record(self._layout) as record:
            if record != seen.record or self._layout.databases_active.exists() != seen.is_active:
                self._is_lost |= is_lost
                return  # the OCF agent is promoting or demoting this host
            if step.status.term != record:
                write_atomically(self._layout.term_file, f"{step.status.term}\n")
            if may_prepare_term(seen, step.status.term):
                self._prepare_term(step.status.term)
            else:
                self._layout.databases_next_term.unlink(missing_ok=True)
            self._memory = step.memory
            if seen.missed_checks >= int(self._frozen_s / CHECK_INTERVAL_S):
                self._frozen_s = 0.0
            with suppress(OvsdbError, OSError):  # a server is still starting; the next check retries
                for action in step.actions:
                    await self._take(action, step.status.term)
            await self._publish(step, is_lost=is_lost)  # or a standby's score could replace that of a promotion
        if step.score is not None and not seen.others and not seen.has_majority:
            await self._peers.cancel_wait_for_all()

    async def _observe(self) -> PromotionState:
        record, is_active = read_term(read_or_empty(self._layout.term_file)), self._layout.databases_active.exists()
        # Check this first: it corrects `followed`, and the peers' state read afterwards explains a failure.
        replicates = not is_active and await self._standby.replicates()
        is_serving = is_active and await self._serve()
        if is_active:
            self._is_archived = False
        with suppress(OvsdbError):
            if self._copies.clients[Database.NB].connected:
                self._nb_position = await self._copies.nb_position()
        copy, others = self._copies.copy, await self._peers.standings()
        self._standing = others.pop(self._host, None)
        has_left = bool(is_active and copy and copy.term and copy.term.standbys.keys() - others.keys())
        return PromotionState(
            host=self._host,
            record=record,
            others=others,
            copy=copy,
            is_active=is_active,
            is_serving=is_serving,
            followed=min(server.followed for server in self._servers.values()),
            replicates=replicates,
            is_receiving=self._standby.is_receiving,
            bars=await self._peers.bars(),
            damaged=tuple(database.short for database, server in self._servers.items() if server.is_damaged),
            unfenced=await self._peers.unfenced() if has_left else frozenset(),
            undeclared=frozenset(others).difference(host.name for host in self._cluster.centrals),
            better_connected=self.better_connected,
            has_lost_lease=is_active and self._has_lost_lease(),
            missed_checks=int(self._note_awake() / CHECK_INTERVAL_S),
            has_majority=await self._peers.has_majority(),  # read last: a host that left may have cost the quorum
        )

    async def _take(self, action: Action, record: Term) -> None:
        match action:
            case Archive() if not self._is_archived:
                await self._archive()
            case Follow(number, host):
                for server in self._servers.values():
                    await server.follow(number, host)
                self._is_archived = False
                _log.info(FOLLOWING, extra={"term": number})
            case Hold():
                for server in self._servers.values():
                    await server.hold()
            case StoreTerm():
                await self._copies.store_term(record.number)
            case ListStandbys(hosts):
                await self._copies.list_standbys(hosts)
                _log.info(STANDBYS_CHANGED, extra={"standbys": sorted(hosts)})
            case Bar(host, number):
                await self._peers.set_bar(host, number)

    async def _archive(self) -> None:
        """Archive the replicas, except SB, which ovn-northd and the chassis write again. Raises `OSError`."""
        terms = copy.terms if (copy := self._copies.copy) else ()
        try:
            for database in (Database.OVENBIRD, Database.NB):
                await replica_file.archive(self._layout, database, replica_file.FORMER, terms)
        except OSError as error:
            if error.strerror != self._archive_error:
                _log.error(FOLLOWING_DELAYED, extra={"error": f"the replicas cannot be archived: {error}"})
            self._archive_error = error.strerror
            raise
        self._is_archived, self._archive_error = True, None

    def _prepare_term(self, record: Term) -> None:
        """Write what the OCF agent needs to begin the term that follows a record."""
        term = self._copies.next_term(record.number + 1, self._nb_position)
        following = next_record(record, term)
        with suppress(OvsdbError):  # the server is restarting, and what was prepared before still holds
            beginning = self._copies.as_text(self._copies.beginning(term))
            write_atomically(self._layout.databases_next_term, f"{record}\n{following}\n{beginning}\n", mode=PRIVATE)

    def _has_lost_lease(self) -> bool:
        renewed_s = read_or_empty(self._layout.databases_renewed).strip()
        return renewed_s.isdecimal() and uptime_s() - int(renewed_s) > LEASE_S

    async def _serve(self) -> bool:
        try:
            return all(
                one.is_leader for one in await asyncio.gather(*(each.status() for each in self._servers.values()))
            )
        except OvsdbError, OSError:
            return False

    async def _publish(self, step: PromotionDecision, *, is_lost: bool) -> None:
        last, self._step = None if is_lost else self._step, step
        if last is None or last.blocker != step.blocker:
            write_atomically(self._layout.databases_held, json.dumps(to_json(step.blocker)) if step.blocker else "")
        write_atomically(self._layout.databases_current, "" if step.score is None else f"{uptime_s()}\n")
        try:
            if last is None:
                await self._peers.publish_received(self._received)
            has_new_score = last is None or last.score != step.score
            if last is None or has_new_score or step.status != last.status or step.status != self._standing:
                await self._peers.publish(step.status)
                await self._peers.set_score(step.score)  # the OCF agent sets both when it promotes
            if has_new_score:
                _log.info(SCORE_CHANGED, extra={"score": step.score, "why_not": step.why})
            if is_lost:
                await self._peers.refresh_cib()
                _log.warning(ATTRIBUTES_RESTORED)
        except OvenbirdError:
            self._step = None  # publish again at the next check
            raise


async def force_local_promotion(host: str, gone: Collection[str], layout: Layout) -> None:
    """Allow this host's replicas to be promoted although they are damaged or may be outdated. Raises Refused."""
    others = {name: one for name, one in (await PeerAttributes().standings()).items() if name != host}
    if layout.databases_active.exists():
        raise Refused(f"{host} has the active databases: there is nothing to recover", code="is_active", subject=host)
    with _locked_record(layout, waits=True) as record:
        assert record is not None
        write_atomically(layout.term_file, f"{force_promotion(host, record, others, gone)}\n")
        for database in Database:
            layout.damaged_replica(database).unlink(missing_ok=True)


@contextmanager
def _locked_record(layout: Layout, *, waits: bool = False) -> Iterator[Term | None]:
    """Keep the OCF agent from promoting this host, and provide the record; None if it is promoting it now."""
    with layout.term_file.with_suffix(".lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | (0 if waits else fcntl.LOCK_NB))
        except BlockingIOError:
            yield None
        else:
            yield read_term(read_or_empty(layout.term_file))
