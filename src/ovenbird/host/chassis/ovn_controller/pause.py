"""Pauses the host's ovn-controller briefly, and guarantees that it is resumed.

After `debug/pause`, the flows stay unchanged, while BFD, ovs-vswitchd and the thread that answers ARP and DHCP keep
running. ovn-controller does not process the changes that it missed, so a full recompute is requested after resuming.
Without it, ovn-controller would keep answering for a router that has moved.

A paused ovn-controller is effectively dead. A separate watchdog process therefore resumes it even if the agent is
killed, and a starting agent resumes it first.
"""

import asyncio
import logging
import os
import signal
from collections.abc import AsyncIterator, Container
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext, suppress

from ovenbird.host.chassis.forwarding import Forwarding
from ovenbird.ovsdb import DeadlineExceeded, OvsdbError
from ovenbird.plan.chassis.assumptions import Feature
from ovenbird.plan.repairs import policy
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.daemon import DaemonSpec
from ovenbird.process.daemons.repairs import RECOMPUTE, repairs
from ovenbird.process.waiting import async_attempts

NOT_PAUSED = "controller.not_paused"
NOT_RESUMED = "controller.not_resumed"
PAUSE, RESUME, STATUS = "debug/pause", "debug/resume", "debug/status"
WATCHDOG_S = 5
"""The watchdog resumes ovn-controller as soon as the agent has exited, or has not shown up for this long."""
WATCHDOG_ATTEMPTS = 120
"""A connection is refused while the queue of a computing ovn-controller is full. A command that times out is queued."""
PAUSE_TIMEOUT_S = 2.0
"""Leaves time to acknowledge a pause, and to have it renewed, before it ends."""
RETRY_S = 0.2
RESUME_TIMEOUT_S = 2.0
"""How long to retry resuming an ovn-controller that does not respond."""

_log = logging.getLogger(__name__)


async def apply_pauses(forwarding: Forwarding, controller: DaemonSpec, off: Container[Feature] = ()) -> None:
    """Pause ovn-controller whenever the forwarding decision says so, until cancelled. Nothing else may pause it."""
    await _resume_if_paused(controller)
    while True:
        await forwarding.until(lambda decision: decision.pause)
        pause = nullcontext(enter_result=False) if Feature.PAUSE in off else paused(controller)
        await _hold(forwarding, pause, forwarding.decision.pause)


async def _hold(forwarding: Forwarding, pause: AbstractAsyncContextManager[bool], reason: str) -> None:
    try:
        async with pause as is_paused:
            forwarding.observe(paused_for=reason, is_paused=is_paused)
            await forwarding.until(lambda decision: decision.pause != reason)
    finally:
        forwarding.observe(paused_for="", is_paused=False)


@asynccontextmanager
async def paused(controller: DaemonSpec) -> AsyncIterator[bool]:
    """Pause ovn-controller while the block runs. Yields False if it is not running or rejects the command."""
    if (running := daemon.find(controller)) is None:
        yield False
        return
    watchdog = await _start_watchdog(controller, running.pid)
    assert watchdog.stdin is not None
    feeding = asyncio.create_task(_feed(watchdog.stdin))
    try:
        yield await _pause(controller)
    finally:
        feeding.cancel()
        if await resume(controller):
            with suppress(ProcessLookupError):
                os.killpg(watchdog.pid, signal.SIGKILL)
        watchdog.stdin.close()
        await watchdog.wait()


async def _feed(watchdog: asyncio.StreamWriter) -> None:
    while not watchdog.is_closing():
        await asyncio.sleep(WATCHDOG_S / 5)
        watchdog.write(b"\n")


async def resume(controller: DaemonSpec) -> bool:
    """Resume ovn-controller, then request a recompute; return whether it received both commands.

    The order matters: a paused ovn-controller discards the recompute request.
    """
    async for _ in async_attempts(RESUME_TIMEOUT_S, RETRY_S):
        try:
            await daemon.appctl(controller, RESUME)
            await repairs.make(policy.MISSED_CHANGES, controller)
        except (OvsdbError, OSError) as error:
            why = str(error)
        else:
            return True
    # If it has exited in the meantime, its replacement starts unpaused.
    _log.error(NOT_RESUMED, extra={"error": why})
    return False


async def _resume_if_paused(controller: DaemonSpec) -> None:
    """Resume ovn-controller if an earlier agent left it paused."""
    with suppress(OvsdbError, OSError):
        if (await daemon.appctl(controller, STATUS)).strip() == "paused":
            await resume(controller)


async def _pause(controller: DaemonSpec) -> bool:
    try:
        await daemon.appctl(controller, PAUSE, timeout_s=PAUSE_TIMEOUT_S)
    except (OvsdbError, OSError) as error:
        _log.warning(NOT_PAUSED, extra={"error": str(error)})
        # A busy ovn-controller reads the command at the end of its current iteration.
        return isinstance(error, DeadlineExceeded)
    return True


async def _start_watchdog(controller: DaemonSpec, pid: int) -> asyncio.subprocess.Process:
    """Start a process that resumes ovn-controller if this agent dies or hangs."""
    control = controller.control.replace("{pid}", str(pid))
    appctl = "ovs-appctl --timeout=5 --target"
    script = (
        f"while read -r -t {WATCHDOG_S}; do :; done;"
        f" for _ in {{1..{WATCHDOG_ATTEMPTS}}}; do"
        f' {appctl} "$0" {RESUME}; [ $? = 1 ] && kill -0 {pid} || break; sleep 1; done;'
        f' {appctl} "$0" {RECOMPUTE}'
    )
    pipe, quiet = asyncio.subprocess.PIPE, asyncio.subprocess.DEVNULL
    return await asyncio.create_subprocess_exec(
        "bash", "-c", script, control, stdin=pipe, stdout=quiet, stderr=quiet, start_new_session=True
    )
