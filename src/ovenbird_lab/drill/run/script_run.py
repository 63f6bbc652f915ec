"""Executes a drill's script: resolves targets, injects, holds and heals faults, and waits for recovery.

Before the first fault, the testbed's router must be active on its preferred gateway. This module does not evaluate the
run: a failed step is recorded and the run continues.
"""

import asyncio
import contextlib
import random
import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from ovenbird.model.errors import OvenbirdError, Timeout
from ovenbird.process.waiting import async_attempts
from ovenbird_lab.drill.catalogue.script import Count, Drill, Each, Heal, Hold, Inject, Ready, Return, Step
from ovenbird_lab.drill.load.many_routers import active_router_counts
from ovenbird_lab.drill.load.testbed import Api, Testbed
from ovenbird_lab.drill.record.record import (
    FAULT_HEALED,
    FAULT_INJECTED,
    FAULT_VERIFIED,
    GATEWAY_CLAIMED,
    NOT_RECOVERED,
    ROUTERS_COUNTED,
    Event,
    Window,
)
from ovenbird_lab.drill.run.fault import Fault, make_fault
from ovenbird_lab.drill.run.setup import wait_until_healthy
from ovenbird_lab.drill.run.targets import IT, TARGET_SUFFIX, resolve
from ovenbird_lab.drill.watch.observers import Observers
from ovenbird_lab.lab.lab import Lab

STEADY_TIMEOUT_S = 30.0
STEADY_S = 1.5
"""How long the router must have been active on its preferred gateway before the fault."""
FAILBACK_STEADY_S = 1.0
STOCK_RETURN_S = 5.0
"""How long to keep measuring a baseline run, in which no agent restarts a killed daemon."""
POLL_S = 0.1
NOOP = "noop"
"""The fault that does nothing. It still gets a window, so that its measurements are comparable with the others."""

Progress = Callable[[str], None]


@dataclass(slots=True)
class ScriptRun:
    """One execution of a drill's script on a testbed, with the events that it produces."""

    lab: Lab
    api: Api
    drill: Drill
    random: random.Random
    progress: Progress
    testbed: Testbed
    observers: Observers
    is_stock: bool = False
    """Whether Ovenbird's agents and controllers are stopped."""
    events: list[Event] = field(default_factory=list)
    windows: list[Window] = field(default_factory=list)
    injected: list[Fault] = field(default_factory=list)
    active: list[tuple[str, Fault, Window]] = field(default_factory=list)
    """Kind, fault and window of each fault that still needs healing."""
    gateway_before: str = ""

    def note(self, kind: str, subject: str, what: str, at_ns: int | None = None, **data: Any) -> None:
        """Record an event and report it as progress."""
        self.events.append(Event(at_ns=at_ns or time.time_ns(), kind=kind, subject=subject, what=what, data=data))
        self.progress(what)

    @property
    def active_gateway(self) -> str:
        """The chassis that the testbed's router is active on according to the observers, or "" for none."""
        claims = self._claims()
        return str(claims[-1].data.get("chassis", "")) if claims else ""

    async def wait_steady(self) -> None:
        """Wait until the router has been stable on its preferred, highest-priority gateway.

        Raises `Timeout` if it is not, or if the preferred gateway cannot be determined.
        """
        since_s, last = time.monotonic(), ""
        async for _ in async_attempts(STEADY_TIMEOUT_S, POLL_S):
            if last and time.monotonic() - since_s >= STEADY_S:
                self.gateway_before = last
                return
            active = self.active_gateway
            first, preferred = (active, active) if self.is_stock else await self._expected_gateways()
            now = active if active == first == preferred else ""
            if now != last:
                since_s, last = time.monotonic(), now
        raise Timeout(
            f"router {self.testbed.router} is not stable on its preferred gateway",
            subject=self.testbed.router,
            evidence=(
                f"active: {active or 'none'}, highest priority: {first or 'unknown'}, preferred: "
                f"{preferred or 'unknown'}"
            ),
            hint="`ovenbird gateway list` shows which gateways are healthy",
        )

    async def run_script(self, steps: tuple[Step, ...], it: str = "") -> None:
        """Run the steps in order. `it` is the current node of an enclosing `Each`."""
        for step in steps:
            match step:
                case Inject():
                    await self._inject(step, it)
                case Hold(seconds=seconds):
                    await asyncio.sleep(seconds)
                case Heal(kind=kind, target=target):
                    await self._heal(kind, await self._targets(target, it) if target else ())
                case Ready(timeout_s=timeout_s):
                    await wait_until_healthy(self.lab, self.api, timeout_s)
                case Count() if not self.is_stock:
                    # A gateway that has just lost power may still be reported as healthy.
                    counted = await asyncio.to_thread(active_router_counts, self.api)
                    found = {name: count for name, count in counted.items() if name not in self._broken}
                    self.note(ROUTERS_COUNTED, "routers", f"active routers per gateway: {found}", carries=found)
                case Each(target=target, steps=inner):
                    for node in await self._targets(target, ""):
                        await self.run_script(inner, node)

    async def wait_recovered(self) -> int | None:
        """Wait for recovery and return its time, or None on timeout."""
        stayed = bool(self.active)
        await self._heal()
        if self.is_stock and (not stayed or self.drill.returns is Return.HEALTHY):
            await asyncio.sleep(STOCK_RETURN_S)  # stock OVN has no health status
            return None
        deadline_s = time.monotonic() + self.drill.return_timeout_s
        try:
            async with asyncio.timeout(self.drill.return_timeout_s):
                if self.drill.returns is Return.GATEWAY:
                    return await self._wait_failback()
                # The status can be a second old, so first wait until the killed processes are running again.
                while self.drill.returns is Return.HEALTHY and not await asyncio.to_thread(self._are_faults_over):
                    await asyncio.sleep(POLL_S)
            if self.drill.returns is Return.HEALTHY:
                await wait_until_healthy(self.lab, self.api, deadline_s - time.monotonic())
        except TimeoutError:
            return None
        except Timeout as error:
            self.note(NOT_RECOVERED, self.lab.name, f"the cluster is still not healthy: {error.evidence}")
            return None
        return time.time_ns() if time.monotonic() <= deadline_s else None

    def _are_faults_over(self) -> bool:
        return all(fault.is_back() for fault in self.injected)

    async def _wait_failback(self) -> int:
        """Wait until the router has failed back and is stable, and return the time of the failback.

        The router must have failed over first. A restarting gateway may claim it briefly before its BFD sessions are up
        and then lose it again; that does not count as the failback.
        """
        while True:
            claims = self._claims()
            if self._moved() and claims[-1].data.get("chassis") == self.gateway_before:
                failback_ns = claims[-1].at_ns
                if time.time_ns() - failback_ns >= FAILBACK_STEADY_S * 1e9:
                    return failback_ns
            await asyncio.sleep(POLL_S)

    async def _expected_gateways(self) -> tuple[str, str]:
        """Return the router's highest-priority gateway and its preferred gateway, or ("", "") if the request fails."""
        with contextlib.suppress(OvenbirdError):
            response = await asyncio.to_thread(self.api.get, "/v1/gateways", timeout_s=5.0)
            router = next((one for one in response["routers"] if one["name"] == self.testbed.router), None)
            if router:
                return str(next(iter(router["order"]), "")), str(router["home"])
        return "", ""

    async def _targets(self, target: str, it: str) -> tuple[str, ...]:
        status: Mapping[str, Any] = {}
        if target != IT:  # a cluster without quorum takes seconds to respond
            with contextlib.suppress(OvenbirdError):
                status = await asyncio.to_thread(self.api.get, "/v1/status")
        hosts = self.lab.spec.cluster().hosts
        return resolve(
            target,
            hosts,
            status,
            active_gateway=self.active_gateway,
            random=self.random,
            it=it,
            broken=self._broken,
        )

    @property
    def _broken(self) -> set[str]:
        """Nodes with an active fault."""
        return {node for _, _, window in self.active for node in window.targets}

    async def _inject(self, step: Inject, it: str) -> None:
        nodes = await self._targets(step.target, it)
        params = dict(step.params)
        for key in [key for key in params if key.endswith(TARGET_SUFFIX)]:
            params[key.removesuffix(TARGET_SUFFIX)] = await self._targets(str(params.pop(key)), it)
        fault = make_fault(self.lab, step.kind, nodes, **params)
        what = fault.describe()
        await asyncio.to_thread(fault.inject)
        at_ns = fault.injected_ns or time.time_ns()
        self.note(FAULT_INJECTED, ", ".join(nodes), f"{what}", at_ns)
        verified = True
        await asyncio.sleep(fault.looked_at_after_s)
        try:
            await asyncio.to_thread(fault.verify_injected)
            self.note(FAULT_VERIFIED, ", ".join(nodes), f"verified: {what}")
        except OvenbirdError as error:
            verified = False
            self.progress(f"{what}: {error.message}")
        window = Window(fault=what, targets=nodes, injected_ns=at_ns, healed_ns=None, verified=verified)
        self.windows.append(window)
        self.injected.append(fault)
        if fault.stays or step.kind == NOOP:
            self.active.append((step.kind, fault, window))

    async def _heal(self, kind: str = "", nodes: Collection[str] = ()) -> None:
        wanted = [each for each in self.active if kind in ("", each[0]) and set(nodes) <= set(each[2].targets)]
        for each in reversed(wanted):
            _, fault, window = each
            await asyncio.to_thread(fault.heal)
            at_ns = time.time_ns()
            place = self.windows.index(window)
            self.windows[place] = replace(window, healed_ns=at_ns)
            self.note(FAULT_HEALED, ", ".join(window.targets), f"healed: {window.fault}", at_ns)
            self.active.remove(each)

    def _moved(self) -> bool:
        fault_ns = min((window.injected_ns for window in self.windows), default=0)
        return any(event.at_ns > fault_ns for event in self._claims())

    def _claims(self) -> list[Event]:
        port = self.testbed.gateway_port
        return [event for event in self.observers.events if event.kind == GATEWAY_CLAIMED and event.subject == port]
