"""The shell script that restores an interface's IP configuration, and the watchdog that runs it.

Neither depends on the agent or on Python. The watchdog runs the script unless the move is confirmed in time.
"""

import asyncio
import fcntl
import shlex
import time
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

from ovenbird.model.layout import Layout
from ovenbird.process.atomic_file import write_atomically
from ovenbird.process.command import run
from ovenbird.process.daemons import unit
from ovenbird.process.system.abandoned_moves import AbandonedMove

CONFIRM_TIMEOUT_S = 60
LOCK_S = 10
"""How long the script waits for the agent's lock. A hung agent must not block the rollback."""
SCRIPT_S = 60.0
_LOCK_POLL_S = 0.05
_PATH = "PATH=$PATH:/usr/sbin:/usr/bin:/sbin:/bin"
_WATCHDOG = """#!/bin/sh
# Rolls the move back unless the file $1 is deleted within $2 seconds.
for _ in $(seq "$2"); do
    [ -e "$1" ] || exit 0
    sleep 1
done
exec sh "${0%/*}/rollback.sh" "$1"
"""


def moves_dir(layout: Layout) -> Path:
    """Return the directory with one subdirectory per moved interface. It is under /run: no move survives a reboot."""
    return layout.agent_pidfile.with_name("moved")


def _spare(given_up: Path) -> Path:
    """Return the file that the script renames to record a failure, which works even on a full disk."""
    return Path(f"{given_up}.spare")


def script_of(commands: Iterable[Sequence[str]]) -> str:
    """Return the commands as an sh(1) script that continues after a failed command."""
    return "".join(f"{shlex.join(command)}\n" for command in commands)


class Rollback:
    """The script and the watchdog of one interface."""

    def __init__(self, interface: str, layout: Layout) -> None:
        self.folder = moves_dir(layout) / interface
        self.moved = self.folder / "moved.json"
        """Exists from before the first change until the script has undone everything."""
        self._script = self.folder / "rollback.sh"
        self._lock = self.folder / "lock"

    def prepare(self, commands: Iterable[Sequence[str]], given_up: Path) -> None:
        """Write the script. It records the failure first, so that no agent repeats the move."""
        lock, marker, moved = (shlex.quote(str(path)) for path in (self._lock, given_up, self.moved))
        lines = (
            "#!/bin/sh",
            f"# Restores the IP configuration of {self.folder.name}. $1 is the file of an unconfirmed move, if any.",
            _PATH,
            f"exec 9> {lock}",
            f"flock --wait {LOCK_S} 9",
            f'if [ -n "$1" ]; then [ -e "$1" ] || exit 0; cp "$1" {marker}.spare; mv {marker}.spare {marker}; fi',
            f'{script_of(commands)}rm -f {moved} "$1"\n',
        )
        write_atomically(self._script, "\n".join(lines))

    async def arm(self, failure: AbandonedMove) -> None:
        """Start the watchdog, which records `failure` if it rolls back."""
        name = f"{time.monotonic_ns()}"  # unique, so that the watchdog of an earlier move ignores this file
        pending, watchdog = self.folder / f"{name}.pending", self.folder / "watchdog.sh"
        write_atomically(_spare(failure.file), "")
        write_atomically(pending, failure.to_json())
        write_atomically(watchdog, _WATCHDOG)
        command = ("/bin/sh", str(watchdog), str(pending), str(CONFIRM_TIMEOUT_S))
        if unit.are_enabled():
            about = f"--description=Rollback of the move from {failure.interface} to {failure.bridge}"
            options = ("--quiet", "--collect", f"--unit=ovenbird-rollback-{name}", "--property=OOMScoreAdjust=-1000")
            await run("systemd-run", *options, about, *command, timeout_s=SCRIPT_S)
        else:
            await run("sh", "-c", 'setsid --fork "$@" > /dev/null 2>&1', "sh", *command)

    @property
    def was_prepared(self) -> bool:
        """Whether a move of this interface was begun in this boot."""
        return self._script.exists()

    @property
    def pending(self) -> Path | None:
        """The file of a move that is not confirmed yet."""
        return next(self.folder.glob("*.pending"), None)

    def disarm(self, given_up: Path) -> None:
        """Stop the watchdog. The caller must hold the lock."""
        if pending := self.pending:
            pending.unlink(missing_ok=True)
        _spare(given_up).unlink(missing_ok=True)

    async def run(self, failure: AbandonedMove | None = None) -> None:
        """Run the script now: with `failure` for a pending move that failed, without it for a confirmed move."""
        arguments = []
        if failure is not None:
            async with self.locked():
                if (pending := self.pending) is None:
                    return  # the watchdog has already rolled back
                write_atomically(pending, failure.to_json())
            arguments.append(str(pending))
        await run("sh", str(self._script), *arguments, timeout_s=SCRIPT_S)

    @asynccontextmanager
    async def locked(self) -> AsyncIterator[None]:
        """Prevent the script from running during the block. If it is running, wait for it to finish."""
        self.folder.mkdir(parents=True, exist_ok=True)
        with self._lock.open("w") as lock:
            while True:
                try:
                    fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                    break
                except BlockingIOError:
                    await asyncio.sleep(_LOCK_POLL_S)
            yield
