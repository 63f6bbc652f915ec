"""Runs ovn-trace as a daemon, so that further traces need not read SB again while it is unchanged.

Reading SB takes much memory and time at a large site. A central host therefore has one such daemon at most, keeps it
only briefly, and runs one trace at a time.
"""

import asyncio
import os
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from signal import SIGKILL

from ovenbird.api.diagnosis.trace_proxy import TraceProxy
from ovenbird.model.cluster import Cluster
from ovenbird.model.errors import OvenbirdError, Timeout, Unavailable
from ovenbird.process.command import CommandFailed, run
from ovenbird.process.daemons.daemon import DaemonSpec
from ovenbird.process.progress import idle_timeout
from ovenbird.process.system.keys import tls_of
from ovenbird.process.waiting import wait_event

KEPT_S = 120.0
"""How long a daemon is kept after it has read SB."""
IDLE_S = 20.0
"""How long a request waits while ovn-trace does no work."""
TRACE_S = 20.0
MAX_OUTPUT_BYTES = 256 * 1024
"""The path of a unicast packet is much shorter, and takes no time. That of a flooded packet can be endless."""
NEW = ("--ct=new",) * 2000
"""Makes every connection tracking lookup return a new connection. Each lookup uses up one of these."""
_USED_UP = "(use --ct to customize)"


class _Daemon:
    """One ovn-trace, from its start until SB changes. It ends only while nobody holds `turn`, or when cancelled."""

    def __init__(
        self, cluster: Cluster, remote: str, options: Sequence[str], run_dir: Path, turn: asyncio.Lock
    ) -> None:
        self.source = remote, options
        self.is_used = False
        self._proxy = TraceProxy(remote, tls_of(cluster))
        self._folder = tempfile.TemporaryDirectory(prefix="trace-", dir=run_dir)
        at = Path(self._folder.name)
        self._socket = at / "sb.sock"
        argv = ("ovn-trace", f"--db=unix:{self._socket}", "--no-leader-only", *options)
        self.spec = DaemonSpec(name="ovn-trace", argv=argv, pidfile=at / "pid", control=str(at / "ctl"), log=at / "log")
        self._started = asyncio.Event()
        self._failure: OvenbirdError | None = Unavailable("ovn-trace was stopped", code="tracer_failed")
        self._life = asyncio.create_task(self._live(turn), name="ovn-trace")

    @property
    def is_current(self) -> bool:
        return not (self._proxy.outdated.is_set() or self._life.done())

    async def trace(self, microflow: str) -> str:
        await self._started.wait()
        if self._failure is not None:
            raise self._failure
        self.is_used = True
        command = ("ovs-appctl", f"--target={self.spec.control}", "trace", microflow)
        try:
            return await run(*command, timeout_s=TRACE_S, most_bytes=MAX_OUTPUT_BYTES)
        except OvenbirdError, asyncio.CancelledError:
            self._proxy.outdated.set()  # it has crashed, or may still be working
            raise

    async def stop(self) -> None:
        self._life.cancel()
        await asyncio.wait((self._life,))

    async def _live(self, turn: asyncio.Lock) -> None:
        try:
            async with self._proxy.listening(self._socket):
                await self._start()
                await wait_event(self._proxy.outdated, KEPT_S)
                async with turn:
                    self._proxy.outdated.set()
        except OvenbirdError as error:
            self._failure = error
        finally:
            self._started.set()
            with self._folder, suppress(ProcessLookupError):
                for pid in self.spec.pids():  # it exits when its connection ends, unless a trace never does
                    os.kill(pid, SIGKILL)

    async def _start(self) -> None:
        spec = self.spec
        as_daemon = ("--detach", "-vsyslog:off", f"--pidfile={spec.pidfile}", f"--unixctl={spec.control}")
        await run(*spec.argv, *as_daemon, *NEW, timeout_s=IDLE_S, server=spec.pids)
        self._proxy.is_loaded, self._failure = True, None
        self._started.set()


class OvnTrace:
    """The ovn-trace of one central host."""

    def __init__(self, host: str, run_dir: Path) -> None:
        self._host = host
        self._run_dir = run_dir
        self._turn = asyncio.Lock()
        self._daemon: _Daemon | None = None

    async def run(self, cluster: Cluster, remote: str, options: Sequence[str], microflow: str) -> str:
        """Return the trace of a packet through the flows of an SB member. Raises Unavailable or Timeout."""
        try:
            async with idle_timeout(IDLE_S, self._pids):
                await self._turn.acquire()
        except TimeoutError:
            message = f"{self._host} is busy with other traces"
            raise Unavailable(message, code="too_many_requests", hint="try again") from None
        try:
            known = self._daemon
            if known is not None and known.is_current and known.source == (remote, options):
                was_used, found = known.is_used, await known.trace(microflow)
                if not (was_used and _USED_UP in found):
                    return found
            if known is not None:
                await known.stop()
            self._daemon = _Daemon(cluster, remote, options, self._run_dir, self._turn)
            return await self._daemon.trace(microflow)
        except Timeout:
            hint = "SB does not respond, or the packet is flooded endlessly; see `ovenbird status`"
            raise Timeout("ovn-trace did not finish", code="tracer_slow", hint=hint) from None
        except CommandFailed as error:
            raise Unavailable("ovn-trace failed", code="tracer_failed", evidence=error.evidence) from None
        finally:
            self._turn.release()

    def _pids(self) -> Iterator[int]:
        if self._daemon is not None:
            yield from self._daemon.spec.pids()
