"""The base class of lab faults. A fault can be injected, verified and healed, and heals at its time limit.

A fault that needs healing is written to the lab's state file before it is injected, so that any later command or the
keeper process can heal it. A fault without effect is an error, because a drill would then measure nothing. Faults must
only signal processes that they have identified by pid, start time and pid file on a lab node.
"""

import contextlib
import shutil
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, ClassVar, Self

from ovenbird.model.errors import OvenbirdError, Refused
from ovenbird.process.waiting import attempts
from ovenbird_lab.lab.faults import keeper
from ovenbird_lab.lab.lab import Lab


class NoEffect(OvenbirdError):
    """An injected fault had no effect, so any measurement of it is invalid."""

    default_code = "fault_did_not_bite"


@dataclass(kw_only=True)
class Fault(ABC):
    """One fault on a lab."""

    kind: ClassVar[str]
    kept: ClassVar[bool] = False
    """Whether the keeper process must run `keep` while the fault is active."""
    looked_at_after_s: ClassVar[float] = 0.0
    """How long a drill delays the verification, if verifying would take CPU time from the failover."""
    verify_timeout_s: ClassVar[float] = 5.0
    """How long the verification waits for the effect, unless the caller gives a timeout."""
    stored: ClassVar[tuple[str, ...]] = ()
    """Fields that the state file stores for healing. Their values must be JSON values or tuples of them."""

    lab: Lab
    number: int = 0
    """Assigned by the state file on injection; 0 before that."""
    limit_s: float | None = None
    """The fault is healed after this time, even if the injecting process has died. None means no limit."""
    injected_ns: int | None = field(default=None, init=False)
    """Unix time just before the injection."""

    @abstractmethod
    def describe(self) -> str:
        """Return a one-line description of the fault."""

    @abstractmethod
    def available(self) -> str | None:
        """Return why the fault cannot be injected now, or None. Raises `UserError` for invalid parameters."""

    @abstractmethod
    def act(self) -> None:
        """Apply the fault. Called with the lab locked and the fault already recorded."""

    @abstractmethod
    def took_effect(self) -> bool:
        """Check once whether the fault has taken effect."""

    @abstractmethod
    def undo(self) -> None:
        """Revert the fault, even if only partly applied. Called with the lab locked and the fault still recorded."""

    def is_back(self) -> bool:
        """Check once whether the killed process is running again, as far as its host alone can show."""
        return True

    def keep(self, over: threading.Event) -> None:
        """Do the fault's ongoing work until `over` is set. Runs in a thread of the keeper process."""
        over.wait()

    def concerns(self, node: str) -> bool:
        """Return whether the fault targets this node."""
        return node == getattr(self, "node", None) or node in getattr(self, "nodes", ())

    def parameters(self) -> dict[str, Any]:
        """Return the parameters that the state file stores."""
        return {name: getattr(self, name) for name in self.stored}

    @classmethod
    def restored(cls, lab: Lab, record: Mapping[str, Any]) -> Self:
        """Rebuild a fault from its record in the state file."""
        names = [name for name in cls.stored if name in record and name in cls.__dataclass_fields__]
        values: dict[str, Any] = {name: _tuples(record[name]) for name in names}
        made = cls(lab=lab, **values)
        made.number = record["id"]
        made.limit_s = record.get("limit_s")
        return made

    @property
    def stays(self) -> bool:
        """Whether the fault needs healing."""
        return True

    @property
    def is_active(self) -> bool:
        """Whether the fault is recorded in the state file."""
        state = self.lab.file.read()
        return state is not None and any(item["id"] == self.number for item in state.faults)

    @property
    def directory(self) -> Path:
        """A directory for the fault's temporary files, which is removed on healing."""
        return self.lab.file.directory / "faults" / str(self.number)

    def inject(self) -> None:
        """Inject the fault. Raises `Refused` if it is not available."""
        inject([self])

    def verify_injected(self, *, timeout_s: float | None = None) -> None:
        """Verify that the fault took effect. Raises `NoEffect`."""
        timeout_s = self.verify_timeout_s if timeout_s is None else timeout_s
        if not any(self.took_effect() for _ in attempts(timeout_s, 0.02)):
            raise NoEffect(f"{self.describe()}: no effect within {timeout_s:g} s", subject=self.lab.name)

    def heal(self) -> None:
        """Undo the fault and remove it from the state file. Idempotent."""
        with self.lab.file.locked():
            if self.number and not self.is_active:
                return
            self.undo()
            with self.lab.file.change() as state:
                state.faults = [item for item in state.faults if item["id"] != self.number]
            if self.number:
                shutil.rmtree(self.directory, ignore_errors=True)
                with contextlib.suppress(OSError):
                    self.directory.parent.rmdir()

    def record(self) -> None:
        """Add the fault to the state file. Called with the lab locked."""
        with self.lab.file.change() as state:
            state.last_fault += 1
            self.number = state.last_fault
            limit = (
                {} if self.limit_s is None else {"limit_s": self.limit_s, "heal_at_s": keeper.now_s() + self.limit_s}
            )
            kept = {"kept": True} if self.kept else {}
            state.faults.append({"kind": self.kind, "id": self.number, **limit, **kept, **self.parameters()})


@dataclass(kw_only=True)
class Act(Fault):
    """A one-time operator action. It is not a failure and needs no healing."""

    def undo(self) -> None:
        """Do nothing."""

    @property
    def stays(self) -> bool:
        """An action needs no healing."""
        return False


def _tuples(value: Any) -> Any:
    """Convert a JSON list to the tuple that a fault's field expects."""
    return tuple(value) if isinstance(value, list) else value


def inject(faults: Sequence[Fault]) -> None:
    """Inject faults on one lab back to back, all or none. Raises `Refused` if one is not available."""
    if not faults:
        return
    lab = faults[0].lab
    with lab.file.locked():
        for fault in faults:
            reason = fault.available()
            if reason is not None:
                raise Refused(f"{fault.describe()}: {reason}", code="fault_unavailable", subject=lab.name)
        staying = [fault for fault in faults if fault.stays]
        # Start the keeper before injecting, so that its startup does not affect the measurement.
        if any(fault.kept or fault.limit_s is not None for fault in staying):
            keeper.ensure(lab.file)
        try:
            for fault in staying:
                fault.record()
            for fault in faults:
                fault.injected_ns = time.time_ns()
                fault.act()
        except BaseException:
            for fault in reversed(staying):
                with contextlib.suppress(OvenbirdError):  # it stays recorded, for the next heal
                    fault.heal() if fault.number else None
            raise
