"""Waits until the desired state has reached every chassis, and reports lagging or dead chassis with evidence.

Once NB contains the revision, `NB_Global.nb_cfg` is incremented and tracked through SB to each chassis. Concurrent
callers share one increment, because each makes ovn-northd recompute everything. This module must never wait without a
deadline, nor report a chassis as dead without evidence (`ovenbird.plan.status.realised`).
"""

import asyncio
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from ovenbird.controller.ovn.nb_watch import NbWatch
from ovenbird.controller.ovn.sb_watch import SbWatch
from ovenbird.controller.store.proposals import is_machine, pending_settings
from ovenbird.controller.store.store import Store
from ovenbird.model.cluster import Database
from ovenbird.model.errors import Unavailable
from ovenbird.model.reports.heartbeat import LARGE_CLUSTER
from ovenbird.ovsdb import OvsdbError, Transaction
from ovenbird.plan.status.realised import (
    ChassisFacts,
    ChassisProgress,
    ClusterProgress,
    Realised,
    SouthboundFacts,
    evaluate_realised,
)
from ovenbird.process.shared_runs import SharedRuns

RECHECK_S = 0.5
"""Maximum time between evaluations, because heartbeats age without any notification."""
PAUSE_PER_HOST_S = 0.001
"""Each evaluation looks at every host, so one for each confirmation would take quadratic time."""
RAISE_TIMEOUT_S = 5.0


@dataclass(frozen=True, slots=True, kw_only=True)
class WaitReport:
    """The progress of one revision of the desired state."""

    revision: int
    nb_cfg: int
    state: Realised
    """DONE; DEAD if all live chassis are done and the rest are dead; LAGGING if the wait timed out."""
    detail: str
    chassis: tuple[ChassisProgress, ...] = ()
    took_ms: Mapping[str, int] = field(default_factory=dict)
    """Chassis -> time from the nb_cfg increment until its confirmation was seen."""


class Realisation:
    """Waits for chassis. Works on any central host, not only on the active controller."""

    def __init__(
        self,
        store: Store,
        nb: NbWatch,
        sb: SbWatch,
        *,
        clock: Callable[[], float] = time.monotonic,
        wall_clock: Callable[[], float] = time.time,
    ) -> None:
        self._store = store
        self._nb = nb
        self._sb = sb
        self._clock = clock
        self._wall_clock = wall_clock
        self._increments = SharedRuns(self._raise_once)

    async def wait(self, revision: int | None, timeout_s: float) -> WaitReport:
        """Wait until a revision (None for the current one) is realised on every live chassis.

        At the deadline, the report names the chassis that are not done. Raises Unavailable if the desired state cannot
        be read.
        """
        deadline_s = self._clock() + timeout_s
        if revision is None:
            await self._store.ready(timeout_s)
            revision = self._store.revision
        if not await self._until(lambda: self._in_nb(revision), deadline_s):
            return WaitReport(revision=revision, nb_cfg=0, state=Realised.LAGGING, detail=self._why_not_in_nb(revision))
        target, error = await self._raise_nb_cfg(deadline_s)
        if target is None:
            detail = f"NB has revision {revision}, but nb_cfg could not be incremented: {error}"
            return WaitReport(revision=revision, nb_cfg=0, state=Realised.LAGGING, detail=detail)
        verdict, took_ms = await self._follow(target, deadline_s)
        return WaitReport(
            revision=revision,
            nb_cfg=target,
            state=verdict.state,
            detail=verdict.detail,
            chassis=verdict.chassis,
            took_ms=took_ms,
        )

    # Waiting for NB.

    def _in_nb(self, revision: int) -> bool:
        return self._nb.synced and self._nb.last_control.revision >= revision

    def _why_not_in_nb(self, revision: int) -> str:
        if not self._nb.synced:
            return f"cannot read NB: {self._nb.client.state.reason or 'its content has not arrived'}"
        control = self._nb.last_control
        holder = f"controller {control.holder}, epoch {control.epoch}" if control.holder else "no controller yet"
        declared = f"; the latest revision is {self._store.revision}" if revision > self._store.revision else ""
        return f"NB has revision {control.revision}, not yet {revision} ({holder}){declared}"

    async def _until(self, condition: Callable[[], bool], deadline_s: float) -> bool:
        try:
            await self._nb.changing.wait_for(condition, timeout_s=deadline_s - self._clock())
        except TimeoutError:
            return condition()
        return True

    # Incrementing nb_cfg.

    async def raised(self, timeout_s: float) -> int:
        """Increment nb_cfg and return the value that every chassis must confirm. Raises TimeoutError."""
        number, problem = await self._raise_nb_cfg(self._clock() + timeout_s)
        if number is None:
            raise TimeoutError(problem)
        return number

    async def _raise_nb_cfg(self, deadline_s: float) -> tuple[int | None, str]:
        """Return an nb_cfg value that was set after this call began, or the reason for the failure."""
        problem = "the timeout had already expired"
        while (left_s := deadline_s - self._clock()) > 0:
            try:
                async with asyncio.timeout(left_s):
                    return await self._increments.result(), ""
            except TimeoutError:
                problem = "NB did not respond in time"
            except (OvsdbError, Unavailable) as error:
                problem = str(error)
                await asyncio.sleep(min(RECHECK_S, max(0.0, deadline_s - self._clock())))
        return None, problem

    def prompt(self) -> None:
        """Increment nb_cfg without waiting, so that every chassis confirms it. Failures are left to the next call."""
        self._increments.request()

    async def _raise_once(self) -> int:
        txn = Transaction("wait for chassis")
        txn.mutate("NB_Global", "nb_cfg", "+=", 1, where=())
        txn.select("NB_Global", columns=("nb_cfg",))
        result = await self._nb.client.transact(txn, timeout_s=RAISE_TIMEOUT_S)
        rows = result.rows(1)
        if not rows:
            raise Unavailable("NB has no NB_Global row: ovn-northd has not started yet", subject=Database.NB.value)
        return int(rows[0]["nb_cfg"])

    # Waiting for the chassis.

    async def _follow(self, target: int, deadline_s: float) -> tuple[ClusterProgress, dict[str, int]]:
        """Wait for the chassis to confirm `target`, and return the result and the time that each chassis took."""
        reached_s: float | None = None
        began_s, took_ms = self._clock(), dict[str, int]()
        while True:
            sb_cfg = self._sb_cfg()
            if reached_s is None and sb_cfg is not None and sb_cfg >= target:
                reached_s = self._clock()
            waiting_s = self._clock() - reached_s if reached_s is not None else None
            southbound = SouthboundFacts(sb_cfg=sb_cfg, waiting_s=waiting_s)
            facts = self._chassis_facts({})
            for each in facts:
                if each.nb_cfg is not None and each.nb_cfg >= target:
                    took_ms.setdefault(each.name, round(1000 * (self._clock() - began_s)))
            verdict = evaluate_realised(target, southbound, facts)
            if verdict.state is not Realised.LAGGING and (behind := self._workloads_behind()):
                verdict = evaluate_realised(target, southbound, self._chassis_facts(behind))
            left_s = deadline_s - self._clock()
            if verdict.state is not Realised.LAGGING or left_s <= 0:
                return verdict, took_ms
            if len(facts) >= LARGE_CLUSTER:
                await asyncio.sleep(min(left_s, RECHECK_S, PAUSE_PER_HOST_S * len(facts)))
            else:
                await self._wait_for_update(min(left_s, RECHECK_S))

    async def _wait_for_update(self, timeout_s: float) -> None:
        """Wait until NB or SB changes, or until the timeout."""
        waits = {asyncio.ensure_future(each.changing.next_change()) for each in (self._nb, self._sb)}
        try:
            await asyncio.wait(waits, timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for wait in waits:
                wait.cancel()

    def _sb_cfg(self) -> int | None:
        rows = self._nb.replica.table("NB_Global").values() if self._nb.synced else ()
        return next((int(row["sb_cfg"]) for row in rows), None)

    def _chassis_facts(self, workloads_behind: Mapping[str, Sequence[str]]) -> list[ChassisFacts]:
        known = self._sb.synced
        rows, private = self._sb.chassis(), self._sb.chassis_private()
        names = {host.name for host in self._store.cluster.hosts if host.is_chassis} | rows.keys()
        found = []
        for name in sorted(names):
            progress = private.get(name)
            stamp_ms = progress["nb_cfg_timestamp"] if progress is not None else 0
            found.append(
                ChassisFacts(
                    name=name,
                    registered=(name in rows and progress is not None) if known else None,
                    nb_cfg=progress["nb_cfg"] if known and progress is not None else None,
                    nb_cfg_age_s=max(0.0, self._wall_clock() - stamp_ms / 1000) if stamp_ms else None,
                    heartbeat_age_s=self.heartbeat_age_s(name),
                    controller_running=self._controller_running(name),
                    workloads_behind=tuple(workloads_behind.get(name, ())),
                )
            )
        return found

    def _workloads_behind(self) -> dict[str, list[str]]:
        """Return, by host, the workloads with pending settings. VMs are skipped, because they configure themselves."""
        found: dict[str, list[str]] = {}
        for each in self._store.attachments():
            if is_machine(each):
                continue
            if what := pending_settings(each, self._store.inventory, self._store.cluster.underlay_mtu):
                found.setdefault(each.node, []).append(f"workload {each.port} has not applied {what}")
        return found

    @property
    def clock_ahead_s(self) -> dict[str, float]:
        """By host, how far its clock was ahead of ours when its latest heartbeat arrived."""
        nodes = self._store.state.nodes.values()
        return {node.name: node.clock_ahead_s for node in nodes if node.clock_ahead_s is not None}

    def heartbeat_age_s(self, name: str) -> float | None:
        """Return the age of a host's heartbeat. Use this for every decision that rests on a host's silence.

        It is None if the host has no report, the store is not in sync, or an outage may explain the age.
        """
        node = self._store.state.nodes.get(name) if self._store.synced else None
        if node is None:
            return None
        return self._store.reception.age_s(node.age_s(self._wall_clock()), time.monotonic(), name)

    def _controller_running(self, name: str) -> bool | None:
        node = self._store.state.nodes.get(name)
        return node.facts.running.get("ovn-controller") if node is not None else None
