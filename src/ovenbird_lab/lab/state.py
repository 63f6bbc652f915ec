"""The state file of a lab. Resources are recorded before use, so that `lab down` can remove a partly created lab.

On the host, a lab consists only of a directory and the init processes of its nodes; everything else is inside their
namespaces and disappears with them. The directory is created first. Each init waits until its pid and start time are in
this file, and exits if its parent dies before that. A crash therefore cannot leave anything unrecorded. Processes must
only be identified by pid and start time within the same boot.
"""

import contextlib
import fcntl
import json
import os
import threading
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from ovenbird.model.errors import Refused, UserError
from ovenbird_lab.lab.process import Process, boot_id
from ovenbird_lab.lab.topology import LAB_NAME
lazy from ovenbird_lab.lab import spec as specs
lazy from ovenbird_lab.lab.topology import LabSpec

ROOT = Path("/var/lib/ovenbird-lab")


@dataclass(slots=True)
class State:
    """The stored state of a lab. Modify it only within `StateFile.change`."""

    spec: LabSpec
    boot: str
    """The host's boot id at the time that the processes were started."""
    agents: bool = True
    """Whether agents are started in the nodes."""
    bootstrapped: bool = False
    """Whether the cluster has been created or, with a cluster file, a node has been allowed to create it."""
    joining: set[str] = field(default_factory=set)
    """Nodes that are being added to the cluster. Their agents start when that is complete."""
    inits: dict[str, Process] = field(default_factory=dict)
    """Node name -> PID 1 of the node."""
    whole: set[str] = field(default_factory=set)
    """Nodes that finished booting, including links and addresses. Any other running node is rebooted."""
    faults: list[dict[str, Any]] = field(default_factory=list)
    """Active faults, oldest first, in the format of `ovenbird_lab.lab.faults`."""
    moved: dict[str, str] = field(default_factory=dict)
    """Node name -> the address that currently overrides the one in its spec."""
    last_fault: int = 0
    """Number of the most recently recorded fault. Numbers are never reused."""
    keeper: Process | None = None
    """The process that heals faults at their time limit (`ovenbird_lab.lab.faults.keeper`)."""


class StateFile:
    """The state file of one lab, and the lock that serializes commands on it."""

    def __init__(self, name: str, *, root: Path = ROOT) -> None:
        if not LAB_NAME.fullmatch(name):
            raise UserError(
                f"invalid lab name {name!r}", subject=name, hint="use at most 32 lowercase letters, digits and hyphens"
            )
        self.name = name
        self.root = root
        self.directory = root / name
        self.path = self.directory / "state.json"
        self._mutex = threading.RLock()
        self._holder: int | None = None
        self._parsed: tuple[Any, LabSpec] | None = None
        """Cache of the raw and parsed spec, because drills look up nodes many times per second."""

    def read(self) -> State | None:
        """Return the state, or None if the lab does not exist. Fields missing from older versions get safe defaults.

        Raises `Refused` for a lab that was created by a newer version.
        """
        if (data := self._data()) is None:
            return None
        keeper, inits = _processes(data)
        faults = data.get("faults", [])
        return State(
            spec=self._spec(data["spec"]),
            boot=boot_id(),
            agents=data.get("agents", True),
            bootstrapped=data.get("bootstrapped", True),
            joining=set(data.get("joining", ())),
            inits=inits,
            whole=set(data.get("whole", inits)),
            faults=faults,
            moved=data.get("moved", {}),
            last_fault=data.get("last_fault", max((item["id"] for item in faults), default=0)),
            keeper=keeper,
        )

    def processes(self) -> tuple[Process | None, dict[str, Process]] | None:
        """Return the keeper and the nodes' inits for a lab of any version, or None if the lab does not exist."""
        data = self._data()
        return None if data is None else _processes(data)

    def central_inits(self) -> list[Process]:
        """Return the inits of the running central nodes. Raises `UserError` if the lab does not exist."""
        if (data := self._data()) is None:
            raise self._missing()
        inits = _processes(data)[1]
        centrals = (node["name"] for node in data["spec"]["nodes"] if "central" in node["roles"])
        return [inits[name] for name in centrals if name in inits and inits[name].is_alive]

    def _data(self) -> dict[str, Any] | None:
        try:
            found: dict[str, Any] = json.loads(self.path.read_text())
        except FileNotFoundError:
            return None
        return found

    def _spec(self, data: dict[str, Any]) -> LabSpec:

        if (known := self._parsed) is not None and known[0] == data:
            return known[1]
        try:
            spec = specs.parse({"encrypted": False, "cluster_file": True, **data})
        except UserError as error:
            raise Refused(
                f"lab {self.name} was created by a newer version of Ovenbird",
                code="newer_lab",
                subject=self.name,
                evidence=error.message,
                hint=f"use that version, or remove the lab with `ovenbird lab down {self.name}`",
            ) from None
        self._parsed = data, spec
        return spec

    def write(self, state: State) -> None:
        """Replace the state file atomically."""
        data: Mapping[str, Any] = {
            "spec": specs.to_data(state.spec),
            "boot": state.boot,
            "agents": state.agents,
            "bootstrapped": state.bootstrapped,
            "joining": sorted(state.joining),
            "inits": {name: [process.pid, process.start_ticks] for name, process in state.inits.items()},
            "whole": sorted(state.whole),
            "faults": state.faults,
            "moved": state.moved,
            "last_fault": state.last_fault,
            "keeper": [state.keeper.pid, state.keeper.start_ticks] if state.keeper else None,
        }
        with self._mutex:
            temporary = self.path.with_suffix(".new")
            temporary.write_text(json.dumps(data, indent=1) + "\n")
            temporary.replace(self.path)

    def require(self) -> State:
        """Return the state. Raises `UserError` if the lab does not exist."""
        state = self.read()
        if state is None:
            raise self._missing()
        return state

    def _missing(self) -> UserError:
        have = ", ".join(names(root=self.root)) or "none"
        hint = f"existing labs: {have}; create one with `ovenbird lab up`"
        return UserError(f"there is no lab {self.name}", subject=self.name, hint=hint)

    @contextlib.contextmanager
    def change(self) -> Iterator[State]:
        """Read the state, yield it for modification, and write it back. The calling command must hold `locked`."""
        with self._mutex:
            state = self.require()
            yield state
            self.write(state)

    @contextlib.contextmanager
    def locked(self, *, timeout_s: float = 30.0) -> Iterator[None]:
        """Lock the lab against other commands. Raises `Refused` after `timeout_s`.

        The lock is released if its holder dies, and is reentrant within a thread. This creates the lab's directory. The
        lock file is removed with the lab, so a lock on a removed file is acquired again.
        """
        if self._holder == threading.get_ident():
            yield
            return
        deadline = time.monotonic() + timeout_s
        while True:
            self.directory.mkdir(mode=0o755, parents=True, exist_ok=True)
            try:
                descriptor = os.open(self.directory / "lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o644)
            except FileNotFoundError:
                continue
            try:
                if self._try_lock(descriptor):
                    self._holder = threading.get_ident()
                    yield
                    return
            finally:
                if self._holder == threading.get_ident():
                    self._holder = None
                os.close(descriptor)
            if time.monotonic() > deadline:
                raise Refused(
                    f"another command is working on lab {self.name}",
                    code="lab_busy",
                    subject=self.name,
                    hint="wait for it to finish or stop it, then try again",
                )
            time.sleep(0.05)

    def _try_lock(self, descriptor: int) -> bool:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        try:
            return os.fstat(descriptor).st_ino == (self.directory / "lock").stat().st_ino
        except FileNotFoundError:
            return False


def _processes(data: Mapping[str, Any]) -> tuple[Process | None, dict[str, Process]]:
    if data["boot"] != boot_id():
        return None, {}
    keeper = data.get("keeper")
    return Process(*keeper) if keeper else None, {name: Process(*pair) for name, pair in data["inits"].items()}


def names(*, root: Path = ROOT) -> list[str]:
    """Return the names of all labs on this machine, including partly created ones."""
    if not root.is_dir():
        return []
    return sorted(path.name for path in root.iterdir() if path.is_dir() and LAB_NAME.fullmatch(path.name))
