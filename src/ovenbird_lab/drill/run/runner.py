"""Runs one drill on a lab: sets up the testbed, starts the load, injects the faults, and waits for recovery.

The runner only records; `judge` decides the outcome. No fault may remain however a run ends: faults are stored in the
lab's state file with a time limit, and every run first heals the leftovers of earlier runs.
"""

import asyncio
import contextlib
import math
import random
import time
from collections.abc import AsyncIterator, Collection, Mapping
from dataclasses import replace
from typing import Any

from ovenbird.model.cluster import Role
from ovenbird.model.errors import OvenbirdError, Refused
from ovenbird.process.daemons import cpu_priority
from ovenbird_lab.drill.catalogue.script import Detector, Drill
from ovenbird_lab.drill.load import modes, sessions
from ovenbird_lab.drill.load import testbed as testbeds
from ovenbird_lab.drill.load.adaptive_rate import SLOWEST_MS, ramp_up
from ovenbird_lab.drill.load.load import Load, Stream
from ovenbird_lab.drill.load.many_routers import more_routers
from ovenbird_lab.drill.load.testbed import Api
from ovenbird_lab.drill.record.databases import commits
from ovenbird_lab.drill.record.record import LOAD_STARTED, LOAD_STOPPED, Final, Meta, RunRecord
from ovenbird_lab.drill.record.streams import split_forbidden
from ovenbird_lab.drill.run.baseline import Baseline
from ovenbird_lab.drill.run.cluster_settings import moving_on_loss
from ovenbird_lab.drill.run.final import collect_final
from ovenbird_lab.drill.run.phases import Phases
from ovenbird_lab.drill.run.script_run import Progress, ScriptRun
from ovenbird_lab.drill.run.setup import Setup
from ovenbird_lab.drill.run.switch_queues import enlarged_queues
from ovenbird_lab.drill.watch.machine import queue_drops, since
from ovenbird_lab.drill.watch.observers import Observers
from ovenbird_lab.drill.watch.status_watch import status_sampled
from ovenbird_lab.lab import faults as lab_faults
from ovenbird_lab.lab.lab import Lab

WARM_UP_S = 1.5
"""Duration of the load before the fault, used to measure noise and delivery. A random delay of up to 1 s is added."""
BFD_WAIT_S, BFD_POLL_S = 65.0, 1.0
"""How long to wait for normal BFD timers. An agent remembers CPU pressure on its host for one minute."""
ELECTION_JITTER_MS = 1000
"""ovsdb-server adds a random delay of up to this much to its election timer (ovsdb-server(1))."""


async def run(
    lab: Lab,
    drill: Drill,
    *,
    seed: int | None = None,
    baseline: bool = False,
    same_timers: bool = False,
    progress: Progress,
    setup: Setup | None = None,
) -> RunRecord:
    """Run a drill once and return its record. Raises `Refused` if the lab does not meet its requirements.

    With `same_timers`, a baseline run keeps the cluster's BFD timers. `setup` is an existing testbed, which is kept;
    without it, a testbed is created and removed for this run.
    """
    require(lab, drill, baseline)
    chosen = random.randrange(2**31) if seed is None else seed
    progress(f"{drill.name}: seed {chosen}; setting up the testbed")
    stock = Baseline(lab, same_timers=same_timers) if baseline else None
    own = setup or Setup(lab, progress)
    try:
        async with _RunResources() as stack:
            if drill.moves_on_loss and not baseline:
                await asyncio.to_thread(stack.enter_context, moving_on_loss(lab))
            with cpu_priority.low_priority():
                record = await _run_on_testbed(own, drill, chosen, stock, progress)
        if setup is None:
            record = replace(record, final=replace(record.final, residue=await own.close()))
        return record
    finally:
        await asyncio.to_thread(lab_faults.heal, lab)
        if own.testbed is not None and setup is None:
            with contextlib.suppress(OvenbirdError):
                await own.close()


async def _run_on_testbed(
    setup: Setup, drill: Drill, seed: int, stock: Baseline | None, progress: Progress
) -> RunRecord:
    """Run a drill on the testbed of `setup`, and leave the testbed as it was."""
    phases = Phases()
    if drill.needs.zones:
        await setup.begin_in_one_zone(phases)
    else:
        await setup.begin(phases, fresh_controller=drill.expect.moves, idle=drill.is_idle)
    async with _streams(setup, drill, phases, stock is not None) as streams:
        if stock:
            return await _run_baseline(setup, drill, seed, stock, streams, phases, progress)
        record = await _measure(setup, drill, seed, phases, None, streams, progress)
    left = await setup.end(phases)
    meta = replace(record.meta, phases_s=phases.rounded())
    return replace(record, meta=meta, final=replace(record.final, residue=left))


@contextlib.asynccontextmanager
async def _streams(setup: Setup, drill: Drill, phases: Phases, baseline: bool) -> AsyncIterator[tuple[Stream, ...]]:
    """Yield the drill's streams, and keep the additional objects that they need until exit."""
    api, testbed = setup.api, setup.current_testbed
    try:
        with phases.measure("set the stage"):
            if drill.has_sessions:
                streams = await asyncio.to_thread(sessions.prepare, setup.lab, api, testbed)
            else:
                streams = testbeds.streams(testbed)
            if drill.mode and not baseline:
                streams += await asyncio.to_thread(modes.prepare, setup.lab, api, testbed, drill.mode)
        async with _RunResources() as stack:
            streams += await asyncio.to_thread(stack.enter_context, more_routers(api, testbed, drill.more_routers))
            yield (*streams, *testbeds.forbidden(testbed))
    finally:
        if drill.mode and not baseline:
            await asyncio.to_thread(modes.tear_down, setup.lab, api)
        if drill.has_sessions:
            with contextlib.suppress(OvenbirdError):
                await asyncio.to_thread(sessions.tear_down, setup.lab, api)


async def _run_baseline(
    setup: Setup,
    drill: Drill,
    seed: int,
    stock: Baseline,
    streams: tuple[Stream, ...],
    phases: Phases,
    progress: Progress,
) -> RunRecord:
    """Run a drill on stock OVN. The agents are stopped during the run and restarted even after an error."""
    try:
        with phases.measure("end our agents"):
            await asyncio.to_thread(stock.begin)
        record = await _measure(setup, drill, seed, phases, stock, streams, progress)
    finally:
        with phases.measure("start our agents"):
            await asyncio.to_thread(lab_faults.heal, setup.lab)
            await asyncio.to_thread(stock.end)
            await setup.wait_healthy()
    return replace(record, meta=replace(record.meta, phases_s=phases.rounded()))


def require(lab: Lab, drill: Drill, baseline: bool = False) -> None:
    """Raise `Refused` unless the lab meets the drill's requirements and the drill supports the requested baseline."""
    hosts = lab.spec.cluster().hosts
    wanted = {
        Role.CENTRAL: drill.needs.centrals,
        Role.GATEWAY: drill.needs.gateways,
        Role.COMPUTE: drill.needs.computes,
    }
    for role, count in wanted.items():
        have = sum(role in host.roles for host in hosts)
        if have < count:
            raise Refused(
                f"{drill.name} requires {count} {role.value} nodes, but the lab has {have}",
                code="lab_too_small",
                subject=lab.name,
            )
    zones = [{host.zone for host in hosts if role in host.roles and host.zone} for role in (Role.CENTRAL, Role.GATEWAY)]
    if drill.needs.zones and (len(zones[0]) < 3 or not zones[0] <= zones[1]):
        message = f"{drill.name} requires three zones, each with a central node and a gateway"
        raise Refused(message, code="lab_too_small", subject=lab.name, hint="see `ovenbird docs production-layout`")
    if drill.needs.active_backup and not lab.spec.is_active_backup:
        raise Refused(
            f"{drill.name} requires active-backup databases, but the lab uses Raft",
            code="other_databases",
            subject=lab.name,
            hint="create such a lab with `ovenbird lab up --name pair --databases active-backup`",
        )
    if baseline and not drill.has_baseline:
        raise Refused(
            f"{drill.name} has no baseline: stock OVN lacks the failing component or would give the same result",
            code="no_baseline",
        )


class _RunResources(contextlib.ExitStack):
    """An exit stack for the objects of a single run. It closes in a thread."""

    async def __aenter__(self) -> contextlib.ExitStack:
        return self

    async def __aexit__(self, *_error: object) -> None:
        await asyncio.to_thread(self.close)


async def _measure(
    setup: Setup,
    drill: Drill,
    seed: int,
    phases: Phases,
    stock: Baseline | None,
    streams: tuple[Stream, ...],
    progress: Progress,
) -> RunRecord:
    """Start the load, run the drill's script, and collect the results before the testbed is removed."""
    lab, api, testbed = setup.lab, setup.api, setup.current_testbed
    started_ns = time.time_ns()
    async with Observers(lab, testbed) as observers:
        script = ScriptRun(
            lab, api, drill, random.Random(seed), progress, testbed, observers, is_stock=stock is not None
        )
        if drill.waits_for_normal_bfd and stock is None:
            with phases.measure("calm down"):
                await wait_for_normal_bfd(api, lab.spec.cluster().bfd.detect_ms)
        limit_ms = stock.detect_limit_ms if stock else detect_limit_ms(lab, drill, await _status(api))
        writes_per_s = 0.0 if stock else drill.writes_per_s
        with Load(lab, streams, writes_per_s, interval_ms=SLOWEST_MS) as load:
            with phases.measure("warm up"):
                silent = await asyncio.to_thread(ramp_up, load, drill.spacing_ms, progress)
            async with (
                enlarged_queues(lab),
                contextlib.nullcontext() if stock else status_sampled(load, api, script.events),
            ):
                meta = await _script_run(script, silent, phases)
            with phases.measure("stop the load"):
                records, writes = await asyncio.to_thread(load.stop)
            sent, acked = load.writer.counted() if load.writer else (None, None)
            script.note(LOAD_STOPPED, "load", "load stopped", meta.ended_ns)
        final = Final() if stock else await asyncio.to_thread(collect_final, lab, api, testbed, phases=phases)
    records, attempts = split_forbidden(records, {one.name for one in streams if one.is_forbidden}, meta.ended_ns)
    timeline = sorted([*script.events, *observers.events, *attempts], key=lambda event: event.at_ns)
    if writes:
        records = [*records, commits(writes, timeline)]
    meta = replace(
        meta,
        seed=seed,
        baseline=stock is not None,
        same_timers=stock is not None and stock.same_timers,
        started_ns=started_ns,
        detect_limit_ms=limit_ms,
        detect_least_ms=lab.spec.cluster().bfd.detect_ms * (1 - 1 / lab.spec.cluster().bfd.mult),
        writes_sent=sent,
        writes_acked=acked,
        computing=observers.computing.bursts(
            min((window.injected_ns for window in meta.windows), default=meta.ended_ns)
        ),
    )
    return RunRecord(meta=meta, timeline=timeline, streams=records, writes=writes, final=final)


async def _script_run(script: ScriptRun, silent: Collection[str], phases: Phases) -> Meta:
    """Run the script under load, wait for recovery, and return the run's metadata so far.

    `silent` lists the streams that have had no reply yet.
    """
    lab, drill = script.lab, script.drill
    with phases.measure("warm up"):
        dropped = await asyncio.to_thread(queue_drops, lab)
        load_started_ns = time.time_ns()
        script.note(
            LOAD_STARTED, "load", "all streams are flowing" if not silent else f"no reply on: {', '.join(silent)}"
        )
        # The random delay keeps the fault from always hitting the same phase of a timer.
        await asyncio.gather(script.wait_steady(), asyncio.sleep(WARM_UP_S + script.random.uniform(0, 1)))
    with phases.measure("fault"):
        await script.run_script(drill.steps)
    with phases.measure("return"):
        back_ns = await script.wait_recovered()
    with phases.measure("settle"):
        await asyncio.sleep(drill.settle_s)
    ended_ns = time.time_ns()
    return Meta(
        drill=drill.name,
        seed=0,
        lab=lab.name,
        baseline=False,
        started_ns=load_started_ns,
        load_started_ns=load_started_ns,
        ended_ns=ended_ns,
        windows=script.windows,
        back_ns=back_ns,
        announced=drill.announced,
        overlap_ms=drill.overlap_ms,
        queue_drops=since(dropped, await asyncio.to_thread(queue_drops, lab)),
    )


def detect_limit_ms(lab: Lab, drill: Drill, status: Mapping[str, Any]) -> float:
    """Return the detection time that follows from the drill's detector. BFD timers are slowed on busy hosts."""
    cluster = lab.spec.cluster()
    if drill.detector is Detector.BFD:
        return float(status.get("bfd_detect_ms") or cluster.bfd.detect_ms)
    return float(cluster.election_timer_ms + ELECTION_JITTER_MS) if drill.detector is Detector.ELECTION else 0.0


async def wait_for_normal_bfd(api: Api, detect_ms: float) -> None:
    """Wait until the BFD detection time is at most `detect_ms`. Adding many routers loads the hosts and slows BFD.

    If the lab stays busy, the drill runs anyway, and the record stores the actual detection time.
    """
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(BFD_WAIT_S):
            while float((await _status(api)).get("bfd_detect_ms") or math.inf) > detect_ms:
                await asyncio.sleep(BFD_POLL_S)


async def _status(api: Api) -> Mapping[str, Any]:
    """Return the cluster status, or an empty mapping if no API server responds."""
    with contextlib.suppress(OvenbirdError):
        return await asyncio.to_thread(api.get, "/v1/status")
    return {}
