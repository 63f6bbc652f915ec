"""Keeps one daemon running: adopts it, starts it if it is missing, and detects its exit at once through a pidfd.

Stopping the supervisor does not stop the daemon. Its hang detector kills a daemon that hangs.
"""

import asyncio
import logging
import re
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress

from ovenbird.model.errors import OvenbirdError, Timeout
from ovenbird.model.reports.facts import Withheld
from ovenbird.plan.repairs.policy import OTHER_REMOTES, STABLE_S, UNCHECKED_FILE, start_delay_s
from ovenbird.process.agent_state import repair_pause, withheld
from ovenbird.process.daemons import cpu_priority, daemon
from ovenbird.process.daemons import resources as open_files
from ovenbird.process.daemons.daemon import DaemonSpec, Running
from ovenbird.process.daemons.hang_detector import detector_of
from ovenbird.process.daemons.repairs import repairs
from ovenbird.process.task_health import MAX_TEXT_LENGTH
from ovenbird.process.task_supervisor import supervise_task, tolerating
from ovenbird.process.tasks import first_of
from ovenbird.process.waiting import async_attempts

DAEMON_ADOPTED = "daemon.adopted"
DAEMON_RENEWED = "daemon.renewed"
DAEMON_STARTED = "daemon.started"
DAEMON_DIED = "daemon.died"
DAEMON_RETURNED = "daemon.returned"
"""A daemon that crashed or was killed externally is running again."""
DAEMON_START_FAILED = "daemon.start_failed"

THREADS_POLL_S = 2.0
"""How often to check for new threads that need real-time scheduling."""
PAUSED_POLL_S = 0.5
"""How often to check whether an operator has started the daemon during a pause, or it is no longer withheld."""
MONITOR_TIMEOUT_S = 15.0
"""OVS's monitor restarts a crashed child at most every 10 s."""
_PAUSED = Withheld(
    why="the cluster is paused", hint="run `ovenbird resume`, or start the daemon yourself", is_paused=True
)

_log = logging.getLogger(__name__)


class DaemonSupervisor:
    """Supervises one daemon.

    `before_start` runs before every start, but not before an adoption. `on_up` runs after every start or adoption,
    before `up` is set. While `is_withheld` is true, the daemon is adopted but not started. `before_renewal` runs before
    a daemon is stopped because its arguments have changed.
    """

    def __init__(
        self,
        spec: DaemonSpec,
        *,
        before_start: Callable[[], Awaitable[None]] | None = None,
        before_renewal: Callable[[], Awaitable[None]] | None = None,
        on_up: Callable[[], Awaitable[None]] | None = None,
        is_withheld: Callable[[], bool] = lambda: False,
    ) -> None:
        self.spec = spec
        self.up = asyncio.Event()
        self.running: Running | None = None
        self._outdated = asyncio.Event()
        self._before_start = before_start
        self._before_renewal = before_renewal
        self._on_up = on_up
        self._failures = 0
        self._is_withheld = is_withheld
        self._starting = asyncio.Lock()
        self._lost: tuple[Running, float] | None = None
        """The process that exited unexpectedly and the monotonic time of its exit, until it is replaced."""
        self.failure = ""
        """Why the last start failed, with every number replaced by `#`; "" after a successful start."""

    async def run(self) -> None:
        """Supervise the daemon until cancelled."""
        await first_of(self._keep_running(), supervise_task(f"{self.spec.name}-hangs", detector_of(self.spec).run))

    async def _keep_running(self) -> None:
        while True:
            self._outdated.clear()
            running = await self._adopt_or_start()
            if running is None:
                continue
            self.running = running
            withheld.pop(self.spec.name, None)
            self._log_restart(running)
            cpu_priority.set_session_niceness(running.pid, self.spec.session_niceness)
            realtime = asyncio.create_task(self._keep_threads_realtime(running), name=f"hasten-{self.spec.name}")
            up_since = time.monotonic()
            try:
                if self._on_up is not None:
                    await self._on_up()
                self.up.set()
                await first_of(daemon.wait_for_exit(running), self._outdated.wait())
            finally:
                realtime.cancel()
            self.up.clear()
            self.running = None
            if self._outdated.is_set():
                continue
            lived_s = time.monotonic() - up_since
            is_intended = running in daemon.stopped_on_purpose
            fields = {"daemon": self.spec.name, "pid": running.pid, "lived_s": round(lived_s, 1)}
            _log.log(logging.INFO if is_intended else logging.WARNING, DAEMON_DIED, extra=fields)
            if not is_intended:
                self._lost = running, time.monotonic()
            self._failures = 0 if lived_s > STABLE_S else self._failures + 1
            async with self._starting:
                await self._let_monitor_restart(running)
            # A restart that the agent has begun is completed, even if a pause has started since.
            # A crash leaves the pid file. A monitor would undo it during a pause too.
            is_due = is_intended or (not self.spec.has_monitor and self.spec.pidfile.exists())
            while repair_pause.is_active and not is_due and daemon.find(self.spec) is None:
                withheld[self.spec.name] = _PAUSED
                await asyncio.sleep(PAUSED_POLL_S)

    def renew(self, spec: DaemonSpec) -> None:
        """Take a new specification. The daemon is restarted if it has `restart_on_change` and its arguments differ."""
        if spec != self.spec:
            self.spec = spec
            self._outdated.set()

    async def stop_daemon(self) -> None:
        """Stop the daemon, after any start that is in progress. It restarts unless it is withheld. Raises `Timeout`."""
        async with self._starting:
            await daemon.stop_or_kill(self.spec)

    async def retire(self) -> None:
        """Stop a daemon that is no longer wanted, and forget its failure. Call it after `run`. Raises `Timeout`."""
        self.failure = ""
        withheld.pop(self.spec.name, None)
        self.up.clear()
        await daemon.stop(self.spec)

    def _log_restart(self, running: Running) -> None:
        if self._lost is None:
            return
        (before, lost_s), self._lost = self._lost, None
        away_s = round(time.monotonic() - lost_s, 1)
        fields = {"daemon": self.spec.name, "pid": running.pid, "away_s": away_s}
        _log.info(DAEMON_RETURNED, extra=fields | {"why": daemon.exit_reason(self.spec, before)})

    async def _keep_threads_realtime(self, running: Running) -> None:
        """Give real-time scheduling to the daemon's threads, including those that it starts later."""
        while self.spec.realtime_threads and cpu_priority.set_realtime(running.pid, self.spec.realtime_threads):
            await asyncio.sleep(THREADS_POLL_S)

    async def _adopt_or_start(self) -> Running | None:
        """Adopt or start the daemon. Return None if it is withheld or the start fails; the next attempt is delayed."""
        running = daemon.find(self.spec)
        if running is not None and self.spec.restart_on_change and not daemon.matches_spec(self.spec, running):
            _log.info(DAEMON_RENEWED, extra={"daemon": self.spec.name, "pid": running.pid})
            if self._before_renewal is not None:
                with tolerating(f"{self.spec.name}-renewal"):
                    await self._before_renewal()
            with suppress(Timeout):  # if it hangs, adopt it as it is
                await repairs.make(OTHER_REMOTES, self.spec)
            running = daemon.find(self.spec)
        if running is not None:
            _log.info(DAEMON_ADOPTED, extra={"daemon": self.spec.name, "pid": running.pid})
            open_files.raise_limit(running.pid)
            return running
        await asyncio.sleep(start_delay_s(self._failures))
        async with self._starting:
            if not self._is_withheld():
                return await self._start()
        await asyncio.sleep(PAUSED_POLL_S)
        return None

    async def _start(self) -> Running | None:
        began = time.monotonic()
        try:
            if self._before_start is not None:
                await self._before_start()
            running = await daemon.start(self.spec)
        except (OvenbirdError, TimeoutError) as error:
            self._failures += 1
            reason = re.sub(r"\d+", "#", str(error))  # drop timestamps, to log the same failure once
            if reason != self.failure:
                _log.error(DAEMON_START_FAILED, extra={"daemon": self.spec.name, "error": str(error)})
                self.failure = reason
                hint = error.hint if isinstance(error, OvenbirdError) else ""
                withheld[self.spec.name] = Withheld(why=str(error)[:MAX_TEXT_LENGTH], hint=hint)
            return None
        self.failure = ""
        took_ms = round((time.monotonic() - began) * 1000)
        _log.info(DAEMON_STARTED, extra={"daemon": self.spec.name, "pid": running.pid, "took_ms": took_ms})
        return running

    async def _let_monitor_restart(self, dead: Running) -> None:
        """Give the daemon's own monitor the first chance: return when it has started a new child or has exited."""
        monitor = daemon.process_of(dead.parent)
        if monitor is None or dead.parent <= 1 or not (self.spec.has_monitor or daemon.is_monitor(self.spec, monitor)):
            return
        async for _ in async_attempts(MONITOR_TIMEOUT_S, 0.02, strict=True):
            if daemon.find(self.spec) is not None:
                if not self.spec.has_monitor:  # it was adopted with one, but must not skip `before_start`
                    with suppress(Timeout):
                        await repairs.make(UNCHECKED_FILE, self.spec)
                return
            now = daemon.process_of(dead.parent)
            if now is None or now.started != monitor.started:
                return
