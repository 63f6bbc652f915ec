"""Runs one safe drill on this host's cluster and returns its record.

Before the fault is injected, the cluster must report healthy, every stream must get replies, and the fault's preflight
check must pass. Nothing is declared or attached. This module only records; it does not evaluate.
"""

import asyncio
import contextlib
import random
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from ovenbird.model.errors import OvenbirdError, Refused
from ovenbird.process.waiting import attempts
from ovenbird_lab.drill.catalogue.script import Drill
from ovenbird_lab.drill.live.faults import ControllerRestart, GatewayDrain, LiveFault, Noop
from ovenbird_lab.drill.live.host import LiveHost
from ovenbird_lab.drill.load.load import Load, Stream
from ovenbird_lab.drill.load.testbed import Api
from ovenbird_lab.drill.record.record import (
    FAULT_HEALED,
    FAULT_INJECTED,
    FAULT_VERIFIED,
    GATEWAY_CLAIMED,
    LOAD_STARTED,
    LOAD_STOPPED,
    Event,
    Final,
    Meta,
    RunRecord,
    Window,
)
from ovenbird_lab.drill.run.runner import WARM_UP_S
from ovenbird_lab.drill.watch.host_watch import LogTails
from ovenbird_lab.drill.watch.status_watch import status_sampled

FLOW_TIMEOUT_S = 10.0
VERIFY_S = 10.0
WATCH_S = 0.2
REALISE_S = 30.0
AUDIT_S = 10.0

Progress = Callable[[str], None]


def make_fault(drill: Drill, host: LiveHost, api: Api, gateway: str) -> LiveFault:
    """Return the live fault of a drill. Raises `Refused` if the drill is not safe on a live cluster."""
    if drill.is_safe_live:
        if drill.name == "noop":
            return Noop(host.name)
        if drill.name == "ovn-controller-restart":
            return ControllerRestart(host)
        if drill.name == "gateway-drain":
            return GatewayDrain(host, api, gateway)
    raise Refused(
        f"{drill.name} is not safe on a live cluster: {drill.what}",
        code="not_safe_live",
        subject=drill.name,
        hint="`ovenbird drill list` shows which drills are safe; run the others on a lab (`ovenbird lab up`)",
    )


@dataclass(slots=True)
class _Watch:
    """Records gateway changes and this host's error logs during the drill."""

    host: LiveHost
    api: Api
    events: list[Event] = field(default_factory=list)
    _active: dict[str, str] = field(default_factory=dict)

    async def run(self) -> None:
        """Watch until cancelled."""
        tails = LogTails(self.host)
        try:
            while True:
                await asyncio.to_thread(self._poll)
                self.events += tails.poll()
                await asyncio.sleep(WATCH_S)
        finally:
            self.events += tails.poll()

    def _poll(self) -> None:
        with contextlib.suppress(OvenbirdError):
            for router in self.api.get("/v1/gateways", timeout_s=2.0)["routers"]:
                name, active = str(router["name"]), str(router["active"] or "")
                if self._active.get(name) != active:
                    self._active[name] = active
                    what = f"{name} is active on {active}" if active else f"{name} has no active gateway"
                    self.events.append(_event(GATEWAY_CLAIMED, name, what, chassis=active))


async def run(
    host: LiveHost,
    api: Api,
    drill: Drill,
    streams: Sequence[Stream],
    *,
    gateway: str = "",
    seed: int,
    progress: Progress,
) -> RunRecord:
    """Run a drill once. Raises `Refused` if it is not safe to run now."""
    fault = make_fault(drill, host, api, gateway)
    await asyncio.to_thread(_preflight, api, fault)
    progress(f"planned fault: {fault.describe()}")
    rng, started_ns = random.Random(seed), time.time_ns()
    watch = _Watch(host, api)
    watching = asyncio.create_task(watch.run())
    try:
        with Load(host, streams, responds=False, is_first=False) as load:
            await asyncio.to_thread(_await_replies, load, drill)
            load_started_ns = time.time_ns()
            _record_event(watch, progress, LOAD_STARTED, "load", "all streams are flowing")
            await asyncio.sleep(WARM_UP_S + rng.uniform(0, 1))
            async with status_sampled(load, api, watch.events):
                window, back_ns = await _run_fault(fault, watch, progress)
                await asyncio.sleep(drill.settle_s)
            ended_ns = time.time_ns()
            records, _writes = await asyncio.to_thread(load.stop)
            _record_event(watch, progress, LOAD_STOPPED, "load", "load stopped")
        final = await asyncio.to_thread(_final_state, api)
    finally:
        watching.cancel()
        await asyncio.gather(watching, return_exceptions=True)
    meta = Meta(
        drill=drill.name,
        seed=seed,
        lab="",
        live=host.name,
        baseline=False,
        started_ns=started_ns,
        load_started_ns=load_started_ns,
        ended_ns=ended_ns,
        windows=[window],
        back_ns=back_ns,
        announced=drill.announced,
    )
    timeline = sorted(watch.events, key=lambda event: event.at_ns)
    return RunRecord(meta=meta, timeline=timeline, streams=records, final=final)


def _await_replies(load: Load, drill: Drill) -> None:
    """Raise `Refused` if any stream gets no reply."""
    if silent := load.wait_flowing(timeout_s=FLOW_TIMEOUT_S):
        raise Refused(
            f"no reply on {', '.join(silent)}: a stream that is down before the fault cannot be measured",
            code="silent_streams",
            subject=drill.name,
            hint="choose other streams with --stream WORKLOAD=ADDRESS",
        )


def _preflight(api: Api, fault: LiveFault) -> None:
    """Raise `Refused` unless the fault is safe and the cluster is healthy."""
    if reason := fault.refusal():
        raise Refused(f"this drill is not safe to run now: {reason}", code="unsafe_now", subject=fault.target)
    status = api.get("/v1/status")
    if status["verdict"] != "healthy":
        raise Refused(
            f"the cluster is {status['verdict']}: a drill would add risk and give no valid result",
            code="not_healthy",
            evidence="; ".join(str(reason["message"]) for reason in status.get("reasons", ())[:5]),
            hint="`ovenbird status` shows what is wrong",
        )


async def _run_fault(fault: LiveFault, watch: _Watch, progress: Progress) -> tuple[Window, int | None]:
    """Inject, verify, hold and heal the fault, then wait for recovery. The fault is healed even on an error."""
    what, at_ns = fault.describe(), time.time_ns()
    try:
        await asyncio.to_thread(fault.inject)
        _record_event(watch, progress, FAULT_INJECTED, fault.target, what)
        verified = await asyncio.to_thread(any, (fault.took_effect() for _ in attempts(VERIFY_S, 0.02)))
        if verified:
            _record_event(watch, progress, FAULT_VERIFIED, fault.target, f"verified: {what}")
        await asyncio.sleep(fault.hold_s)
    finally:
        await asyncio.to_thread(fault.heal)
    window = Window(fault=what, targets=[fault.target], injected_ns=at_ns, healed_ns=time.time_ns(), verified=verified)
    _record_event(watch, progress, FAULT_HEALED, fault.target, f"healed: {what}")
    timeout_s = await asyncio.to_thread(fault.return_timeout_s)
    progress(f"waiting up to {timeout_s:.0f} s for recovery")
    back = await asyncio.to_thread(any, (fault.is_back() for _ in attempts(timeout_s, 0.1)))
    return window, time.time_ns() if back else None


def _record_event(watch: _Watch, progress: Progress, kind: str, subject: str, what: str) -> None:
    watch.events.append(_event(kind, subject, what))
    progress(what)


def _event(kind: str, subject: str, what: str, **data: Any) -> Event:
    return Event(at_ns=time.time_ns(), kind=kind, subject=subject, what=what, data=data)


def _final_state(api: Api) -> Final:
    """Collect the parts of the final cluster state that are available through the API."""
    final = Final()
    with contextlib.suppress(OvenbirdError):
        response = api.post("/v1/wait", {"revision": None, "timeout_s": REALISE_S}, timeout_s=REALISE_S + 5)
        final = replace(final, realised=str(response["state"]))
    with contextlib.suppress(OvenbirdError):
        final = replace(final, plan_changes=int(api.get("/v1/audit", timeout_s=AUDIT_S)["steps"]))
    return final
