"""Runs BIRD on a routed gateway, and monitors its BGP sessions.

Like the other daemons, BIRD is adopted and left running, so an agent restart interrupts no session. This module does
not choose routes; BIRD reads them from the kernel.
"""

import asyncio
import grp
import logging
import pwd
import shutil
import time
from collections.abc import Collection
from contextlib import closing
from functools import partial
from pathlib import Path

from ovenbird.host.bgp import links as routed_links
from ovenbird.host.bgp.passwords import Passwords
from ovenbird.host.wire.ip_probe import HostPings
from ovenbird.model.cluster import Bgp, Cluster, Host
from ovenbird.model.errors import OvenbirdError, Refused, Unavailable
from ovenbird.model.layout import Layout
from ovenbird.model.reports.facts import BgpReport, CheckResult, DaemonReport, State
from ovenbird.plan.bgp.bird import Session, configuration, ended_by_bfd, read_sessions, uplink_finding
from ovenbird.plan.bgp.flaps import Flaps
from ovenbird.process.atomic_file import write_atomically
from ovenbird.process.daemons import cpu_priority, daemon, unit
from ovenbird.process.daemons.daemon import DaemonSpec
from ovenbird.process.daemons.supervisor import DaemonSupervisor
from ovenbird.process.progress import Workers, idle_timeout
from ovenbird.process.task_supervisor import supervise_task
from ovenbird.process.tasks import first_of
from ovenbird.process.waiting import async_attempts

_log = logging.getLogger(__name__)

PROTOCOLS = "show protocols all"
CONFIGURE = "configure"
BUSY_S = 10.0
_FIRST_ERROR = 8000
_LONGEST_LINE_BYTES = 1 << 16

Line = tuple[str, str]
"""Code and text."""


async def send_command(path: Path, words: str, *, timeout_s: float, bird: Workers = tuple) -> tuple[Line, ...]:
    """Send one command and return the reply. Raises `Unavailable` on timeout, or `Refused` on an error reply.

    The time in which `bird` computes or waits for a CPU does not count, up to `BUSY_S`.

    Each line of a reply has a four-digit code (see BIRD's reply codes). `NNNN-text` is followed by more lines, `NNNN
    text` is the last line, and a line that starts with a space continues the previous code. Codes from 8000 are errors.
    `configure` is the only command used here that changes BIRD's state.
    """
    longest = asyncio.timeout(timeout_s + BUSY_S)
    try:
        async with longest, idle_timeout(timeout_s, bird):
            reader, writer = await asyncio.open_unix_connection(str(path), limit=_LONGEST_LINE_BYTES)
            try:
                await _read_reply(reader)  # the greeting
                writer.write(f"{words}\n".encode())
                lines = await _read_reply(reader)
            finally:
                writer.close()
    except TimeoutError as error:
        if longest.expired():
            raise _unavailable(path, f"still busy after {timeout_s + BUSY_S:g} s") from error
        raise _unavailable(path, f"no response within {timeout_s:g} s") from error
    except (OSError, EOFError, ValueError) as error:
        raise _unavailable(path, str(error) or type(error).__name__) from error
    if lines and int(lines[-1][0]) >= _FIRST_ERROR:
        raise Refused(
            f"BIRD rejected the command `{words}`",
            code="bird_refuses",
            subject=str(path),
            evidence="; ".join(text for _, text in lines),
        )
    return lines


async def _read_reply(reader: asyncio.StreamReader) -> tuple[Line, ...]:
    lines: list[Line] = []
    while True:
        raw = await reader.readline()
        if not raw.endswith(b"\n"):
            raise EOFError("BIRD closed the connection")
        line = raw.decode(errors="replace").rstrip("\n")
        if line.startswith(" "):
            lines.append((lines[-1][0] if lines else "", line[1:]))
            continue
        code, separator, text = line[:4], line[4:5], line[5:]
        if not code.isdecimal() or separator not in (" ", "-"):
            raise ValueError(f"unexpected response from BIRD: {line[:80]!r}")
        lines.append((code, text))
        if separator == " ":
            return tuple(lines)


def _unavailable(path: Path, why: str) -> Unavailable:
    return Unavailable("cannot query BIRD", code="no_bird", subject=str(path), evidence=why)


CHANGED = "bgp.changed"
UNCONFIGURED = "bgp.not_configured"
ENDED = "bgp.ended"
NOT_ENDED = "bgp.not_ended"
POLL_S = 0.2
PASSWORDS_POLL_S = 2.0
QUERY_TIMEOUT_S = 1.0
CONFIGURE_S = 5.0
STARTUP_GRACE_S = 8.0
"""How long sessions may take to come up after BIRD starts. Until then, a missing session is not a failure."""
PINGS_S, PING_EVERY_S = 0.1, 0.02
PROGRAM = "bird"
USER = "bird"
"""The name of BIRD's user and group."""


class Bird:
    """BIRD on one host. `finding` is the state of the upstream connection according to its sessions."""

    def __init__(self, cluster: Cluster, host: Host, bgp: Bgp, layout: Layout) -> None:
        self._render = partial(
            configuration,
            router_id=host.address,
            tunnels=cluster.bfd,
            log=str(layout.bird_log),
            use_syslog=unit.are_enabled(),
        )
        self._passwords = Passwords(bgp, layout)
        self._config = self._render(self._passwords.applied())
        self._file = layout.bird_run / "bird.conf"
        self._control = layout.bird_run / "bird.ctl"
        self.spec = _spec(layout)
        self._kept = DaemonSupervisor(self.spec, before_start=self._prepare, on_up=self._configure)
        self._began_s = time.monotonic()
        self._was_up = False
        self._has_answered = False
        self._flaps = Flaps()
        self._moves_on_loss = cluster.gateways.move_on_loss
        self.sessions: tuple[Session, ...] = ()
        self.finding = CheckResult(State.UNKNOWN, "BIRD has not been queried yet")

    def report(self) -> tuple[BgpReport, ...]:
        """Return the sessions for the host report."""
        return tuple(
            BgpReport(neighbor=each.address, state="up" if each.is_up else "down", default_route=bool(each.imported))
            for each in self.sessions
        )

    def report_daemon(self) -> DaemonReport:
        """Return the process state for the host report."""
        running = daemon.find(self._kept.spec)
        if running is None:
            return DaemonReport(pid=0, alive=False)
        return DaemonReport(pid=running.pid, alive=True if self.sessions else None)

    async def run(self) -> None:
        """Keep BIRD running and monitor its sessions, until cancelled."""
        await first_of(
            self._kept.run(),
            supervise_task("bird-sessions", self._watch),
            supervise_task("bird-passwords", self._follow_passwords),
        )

    async def _follow_passwords(self) -> None:
        while True:
            await asyncio.sleep(PASSWORDS_POLL_S)
            before, self._config = self._config, self._render(self._passwords.applied())
            if self._config != before and self._kept.up.is_set():
                await self._configure()

    async def _write(self) -> None:
        group = grp.getgrnam(USER).gr_gid if _has_user() else -1
        write_atomically(self._file, self._config, mode=0o640, group=group)
        self._began_s = time.monotonic()

    async def _prepare(self) -> None:
        """Write the configuration, and create the pid and log files, because BIRD does not own their directories."""
        await self._write()
        spec = self._kept.spec
        for file in (spec.pidfile, spec.log):
            file.parent.mkdir(parents=True, exist_ok=True)
            file.touch(mode=0o640)
            _chown_to_bird(file)
        spec.pidfile.write_text("", encoding="ascii")

    async def _configure(self) -> None:
        """Reload a running BIRD if its configuration changed. Unchanged sessions are not interrupted."""
        if self._file.exists() and self._file.read_text(encoding="ascii") == self._config:
            return
        await self._write()
        try:
            await send_command(self._control, CONFIGURE, timeout_s=CONFIGURE_S, bird=self.spec.pids)
        except OvenbirdError as error:
            _log.error(UNCONFIGURED, extra={"error": str(error)})

    async def _watch(self) -> None:
        while True:
            before = self.finding
            self.finding = await self._check_sessions()
            if (before.state, before.evidence) != (self.finding.state, self.finding.evidence):
                _log.info(CHANGED, extra={"state": self.finding.state.value, "evidence": self.finding.evidence})
            await asyncio.sleep(POLL_S)

    async def _check_sessions(self) -> CheckResult:
        try:
            lines = await send_command(self._control, PROTOCOLS, timeout_s=QUERY_TIMEOUT_S, bird=self.spec.pids)
        except OvenbirdError:
            self.sessions = ()
            return self._no_response_finding()
        self._has_answered = True
        before, self.sessions = self.sessions, read_sessions(lines)
        found = uplink_finding(self.sessions)
        may_be_full = found.state is State.BAD and await _any_answers(ended_by_bfd(before, self.sessions))
        is_up = found.state is State.OK
        self._flaps = self._flaps.after(time.monotonic(), is_up=is_up, has_flapped=may_be_full)
        is_returning = self._flaps.is_returning(time.monotonic())
        if self._flaps.are_frequent and (is_up or is_returning):
            state = State.BAD if self._moves_on_loss else State.UNKNOWN
            return CheckResult(state, "BFD keeps ending the BGP session")
        if is_returning:
            return CheckResult(State.UNKNOWN, "BFD has ended the BGP session, but the neighbor answers pings")
        self._was_up = self._was_up or found.state is State.OK
        if found.state is State.BAD and not self._was_up and time.monotonic() - self._began_s < STARTUP_GRACE_S:
            return CheckResult(State.UNKNOWN, f"{found.evidence}; BIRD has just started")
        return found

    def _no_response_finding(self) -> CheckResult:
        if shutil.which(PROGRAM) is None:
            return CheckResult(State.BAD, "BIRD is not installed (package bird2)")
        runs = daemon.find(self._kept.spec) is not None
        starts = not self._has_answered and time.monotonic() - self._began_s < STARTUP_GRACE_S
        return CheckResult(State.UNKNOWN if starts else State.BAD, f"BIRD is not {'responding' if runs else 'running'}")


async def _any_answers(neighbors: Collection[str]) -> bool:
    """Return whether one of these neighbors answers a ping now."""
    if not neighbors:
        return False
    with closing(HostPings()) as pings:
        async for _ in async_attempts(PINGS_S, PING_EVERY_S):
            if pings.is_answered():
                return True
            pings.send(neighbors)
    return False


async def stop_leftover(layout: Layout) -> None:
    """On a host that no longer uses BGP, stop a leftover BIRD so that neighbors drop it, and remove its routes."""
    spec = _spec(layout)
    if not spec.pidfile.exists():
        return
    try:
        await daemon.stop(spec)
        await routed_links.clear()
        spec.pidfile.unlink(missing_ok=True)
        _log.info(ENDED)
    except (OvenbirdError, OSError) as error:
        _log.warning(NOT_ENDED, extra={"error": str(error)})


def _has_user() -> bool:
    """Return whether the distribution's package has created BIRD's user and group."""
    try:
        return bool(pwd.getpwnam(USER) and grp.getgrnam(USER))
    except KeyError:
        return False


def _chown_to_bird(file: Path) -> None:
    if _has_user():
        shutil.chown(file, USER, USER)


def _spec(layout: Layout) -> DaemonSpec:
    run = layout.bird_run
    # Under its own user, BIRD drops all root privileges except the network capabilities.
    user = ("-u", USER, "-g", USER) if _has_user() else ()
    files = ("-c", str(run / "bird.conf"), "-s", str(run / "bird.ctl"), "-P", str(run / "bird.pid"))
    return DaemonSpec(
        name=PROGRAM,
        argv=(PROGRAM, *user, *files),
        pidfile=run / "bird.pid",
        control=str(run / "bird.ctl"),
        log=layout.bird_log,
        session_niceness=cpu_priority.SWITCH,
        is_ovs=False,
    )
