"""The keeper: a detached process per lab that heals faults at their time limit, even if their injector has died.

It also does the ongoing work of faults, such as flapping a link, killing a daemon repeatedly, or delaying frames. The
first fault that needs it starts it. Its pid and start time are stored in the lab's state file, and it exits when no
active fault needs it. It must only act on faults that are recorded in the state file.
"""

import os
import select
import subprocess
import sys
import threading
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from ovenbird.model.errors import Refused, Unavailable
from ovenbird_lab.lab.process import Process
from ovenbird_lab.lab.state import StateFile
lazy from ovenbird_lab.lab.faults import active
lazy from ovenbird_lab.lab.lab import Lab

START_TIMEOUT_S = 30.0
_POLL_S = 0.05
_RETRY_S = 2.0
# The shell exits immediately, so the keeper outlives the process that started it and need not be reaped by it.
_HAND_OVER = '"$@" & :'


def now_s() -> float:
    """Return the seconds since the host booted. Time limits use this clock because it cannot be set."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def ensure(file: StateFile) -> None:
    """Start the keeper unless it is running, and wait for it. The caller must hold the lab's lock.

    The keeper needs that lock to exit, so a running keeper will see the faults that the caller records. Raises
    `Unavailable` with the keeper's error output.
    """
    keeper = file.require().keeper
    if keeper is not None and keeper.is_alive:
        return
    log = file.directory / "keeper.log"
    with log.open("ab") as errors:
        process = subprocess.Popen(
            ["sh", "-c", _HAND_OVER, "sh", sys.executable, "-m", __name__, file.name, str(file.root)],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=errors,
            cwd="/",
            start_new_session=True,
        )
    with process:
        assert process.stdout is not None
        ready, _, _ = select.select([process.stdout], [], [], START_TIMEOUT_S)
        line = process.stdout.readline() if ready else b""
    found = Process.find(int(line)) if line.strip().isdigit() else None
    if found is None:
        words = log.read_text(errors="replace").strip()[-2000:]
        raise Unavailable("the lab's fault keeper process failed to start", subject=file.name, evidence=words)
    with file.change() as state:
        state.keeper = found


class Keeper:
    """The main loop of the keeper process."""

    def __init__(self, file: StateFile, me: Process) -> None:
        self._file = file
        self._me = me
        self._seen: tuple[int, int] = (0, 0)
        self._due_s: float | None = None
        self._retry: dict[int, float] = {}
        self._running: dict[int, threading.Event] = {}

    def run(self) -> None:
        """Run until no fault needs the keeper, the lab is removed, or another keeper is recorded."""
        with self._file.locked():  # wait until the parent has recorded this process and its fault
            pass
        while self._step():
            time.sleep(_POLL_S)
        for over in self._running.values():
            over.set()

    def _step(self) -> bool:
        try:
            stat = self._file.path.stat()
        except FileNotFoundError:
            return False
        stamp = (stat.st_ino, stat.st_mtime_ns)
        if stamp == self._seen and (self._due_s is None or now_s() < self._due_s):
            return True
        self._seen = stamp
        state = self._file.read()
        if state is None or state.keeper != self._me:
            return False
        mine = [item for item in state.faults if needs_keeper(item)]
        if not mine:
            return not self._leave()
        self._attend(mine)
        limits = [max(item["heal_at_s"], self._retry.get(item["id"], 0.0)) for item in mine if item.get("heal_at_s")]
        self._due_s = min(limits, default=None)
        return True

    def _attend(self, records: list[dict[str, Any]]) -> None:
        present = {item["id"] for item in records}
        for number in [number for number in self._running if number not in present]:
            self._running.pop(number).set()
        for item in records:
            number, limit_s = item["id"], item.get("heal_at_s")
            if limit_s is not None and now_s() >= max(limit_s, self._retry.get(number, 0.0)):
                self._heal(number)
            elif item.get("kept") and number not in self._running:
                self._running[number] = threading.Event()
                threading.Thread(target=self._act, args=(number, self._running[number]), daemon=True).start()

    def _heal(self, number: int) -> None:
        fault = find(self._file, number)
        if fault is None:
            return
        try:
            fault.heal()
        except Exception as error:  # one fault that cannot be healed must not block the others
            self._retry[number] = now_s() + _RETRY_S
            log(f"cannot heal yet: {fault.describe()}: {error!r} {getattr(error, 'evidence', '')}")
        else:
            log(f"healed at its time limit: {fault.describe()}")

    def _act(self, number: int, over: threading.Event) -> None:
        # Use a separate StateFile, because its lock belongs to one thread.
        fault = find(StateFile(self._file.name, root=self._file.root), number)
        if fault is None:
            return
        try:
            fault.keep(over)
        except Exception as error:  # as above; the fault stays recorded with its time limit
            log(f"{fault.describe()}: {error!r} {getattr(error, 'evidence', '')}")

    def _leave(self) -> bool:
        """Remove this keeper from the state file, unless a new fault needs it or the lab is locked."""
        try:
            with self._file.locked():
                state = self._file.read()
                if state is not None and any(needs_keeper(item) for item in state.faults):
                    return False
                if state is not None and state.keeper == self._me:
                    with self._file.change() as changed:
                        changed.keeper = None
        except Refused:
            return False
        return True


def needs_keeper(item: Mapping[str, Any]) -> bool:
    """Return whether a recorded fault has a time limit or ongoing work."""
    return item.get("heal_at_s") is not None or bool(item.get("kept"))


def find(file: StateFile, number: int) -> Any:
    """Return a recorded fault by number, or None."""
    return next((fault for fault in active(Lab.open(file.name, root=file.root)) if fault.number == number), None)


def log(line: str) -> None:
    """Write a line to the lab's keeper.log."""
    sys.stderr.write(f"{time.strftime('%H:%M:%S')} {line}\n")
    sys.stderr.flush()


def main(name: str, root: str) -> None:
    """Run the keeper process for a lab."""
    me = Process.find(os.getpid())
    assert me is not None
    sys.stdout.write(f"{me.pid}\n")
    sys.stdout.flush()
    with Path(os.devnull).open("wb") as nothing:
        os.dup2(nothing.fileno(), 1)
    Keeper(StateFile(name, root=Path(root)), me).run()


if __name__ == "__main__":
    main(*sys.argv[1:])
