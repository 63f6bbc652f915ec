"""Runs each daemon in its own systemd unit, such as `ovenbird-ovn-northd.service`.

This way systemctl(1) shows the daemon, the journal has its log, and actions on the agent's unit do not affect it. The
unit files are installed with Ovenbird (`packaging/daemon.unit`) and run a script that this module writes before each
start. Restarts are still done by the supervisor. The agent's own unit enables this with an environment variable.
"""

import asyncio
import os
import shlex
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from ovenbird.model.errors import OvenbirdError
from ovenbird.process.atomic_file import write_atomically
from ovenbird.process.command import CommandFailed, run
from ovenbird.process.progress import Workers

ENABLE_VARIABLE = "OVENBIRD_DAEMON_UNITS"
JOURNAL = ("-vsyslog:info", "--syslog-method=unix:/dev/log")
"""Logging options for the Open vSwitch daemons. With syslog(3) they would block if the journal hangs."""
STARTED_AT_BOOT = frozenset({"ovsdb-server", "ovs-vswitchd"})
"""Daemons that start before the agent, and whose unit files therefore contain the command."""
SCRIPTS = Path("/run/ovenbird/daemons")
POLL_S = 0.05
STOP_S = 30.0
HOST_STOPS_S = 1.0
LAST_LINES = 5


@dataclass(frozen=True, slots=True, kw_only=True)
class State:
    """What systemd reports about a unit."""

    is_loaded: bool
    is_active: bool
    is_changing: bool


def are_enabled(environ: Mapping[str, str] = os.environ) -> bool:
    """Whether daemons run in their own units."""
    return bool(environ.get(ENABLE_VARIABLE))


def unit_of(daemon: str) -> str:
    """Return the name of a daemon's unit."""
    return f"ovenbird-{daemon}.service"


def script(command: Sequence[str], env: Mapping[str, str], stop: Sequence[str]) -> str:
    """Return the shell script that a unit runs with `start` or `stop`. Without a `stop` command it sends SIGTERM."""
    exports = "".join(f"export {name}={shlex.quote(value)}\n" for name, value in env.items())
    stopping = shlex.join(stop) or 'kill "$MAINPID"'
    return (
        f"{exports}case $1 in\n"
        f"    start) exec {shlex.join(command)} ;;\n"
        f'    stop) [ -z "$MAINPID" ] || {stopping} ;;\n'  # systemd also runs this after the daemon has exited
        "esac\n"
    )


async def start(
    daemon: str,
    command: Sequence[str],
    *,
    env: Mapping[str, str],
    stop: Sequence[str],
    pids: Workers,
    timeout_s: float,
) -> bool:
    """Start a forking daemon in its unit. Return False if that unit is not installed.

    `pids` returns the daemon if it is running by now, since an operator may have restarted the unit. Raises
    `CommandFailed` with the command's output, `Timeout` or `TimeoutError`.
    """
    unit, began_s = unit_of(daemon), time.time()
    async with asyncio.timeout(timeout_s):
        while (state := await _state(unit)).is_active or state.is_changing:
            if pids():
                return True
            if not state.is_changing:  # a leftover process keeps the unit active
                await run("systemctl", "stop", unit, timeout_s=STOP_S)
            await asyncio.sleep(POLL_S)
    if daemon not in STARTED_AT_BOOT:
        write_atomically(SCRIPTS / daemon, script(command, env, stop))
    if not state.is_loaded:
        await run("systemctl", "daemon-reload", timeout_s=timeout_s)
        if not (await _state(unit)).is_loaded:
            return False
    try:
        await run("systemctl", "start", unit, timeout_s=timeout_s, server=pids)
    except CommandFailed as error:
        while await _is_host_stopping():  # systemd starts nothing during shutdown
            await asyncio.sleep(HOST_STOPS_S)
        output = f"{await _last_log_lines(unit, began_s)}{error.evidence}"
        raise CommandFailed(tuple(command), error.status, output) from None
    return True


async def is_network_starting() -> bool:
    """Return whether the boot still waits for a network manager to report that the host is online."""
    try:
        return are_enabled() and (await _state("network-online.target")).is_changing
    except OvenbirdError:
        return False


async def _state(unit: str) -> State:
    shown = await run("systemctl", "show", "--property=LoadState,ActiveState,Job", unit)
    values = dict(line.split("=", 1) for line in shown.splitlines())
    return State(
        is_loaded=values["LoadState"] in ("loaded", "masked"),  # a masked unit fails to start, as the operator intended
        is_active=values["ActiveState"] == "active",
        is_changing=values.get("Job", "") not in ("", "0") or values["ActiveState"].endswith("activating"),
    )


async def _is_host_stopping() -> bool:
    return "stopping" in await run("systemctl", "show", "--property=SystemState")


async def _last_log_lines(unit: str, since_s: float) -> str:
    """Return the last lines that a unit's processes have logged since `since_s`."""
    which = (f"_SYSTEMD_UNIT={unit}", f"--since=@{since_s:.6f}", f"--lines={LAST_LINES}", "--output=cat")
    try:
        await run("journalctl", "--sync")
        return await run("journalctl", "--quiet", *which)
    except OvenbirdError:
        return ""
