"""Builds a fault from the kind, targets and parameters that a drill specifies.

The mechanisms are in `lab.faults`, because any later lab command must be able to heal a drill's faults. A drill must
not inject a fault without a time limit.
"""

import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import MISSING, dataclass, field, fields
from signal import Signals
from typing import Any, Protocol

from ovenbird.model.errors import OvenbirdError, UserError
from ovenbird_lab.lab.faults import KINDS, Kill
from ovenbird_lab.lab.faults import fault as lab_fault
from ovenbird_lab.lab.lab import Lab

LIMIT_S = 180.0
"""Default time after which a drill's fault is healed automatically."""

UNAVAILABLE: Mapping[str, str] = {
    "reorder": "requires netem (sch_netem), which many minimal kernels lack; loss, rate and delay work without it",
    "duplicate": "requires netem (sch_netem), which many minimal kernels lack",
    "corrupt": "requires netem (sch_netem), which many minimal kernels lack",
    "bfd-only": "BFD runs inside the tunnels, where the lab's switch cannot filter it; plane=data cuts both",
    "kernel-datapath": "labs use the Open vSwitch userspace datapath, so there is no kernel datapath to fail",
    "slow-fsync": "requires dm-delay, or a shim preloaded into ovsdb-server, which would no longer be the stock daemon",
    "unsynced-lost": "requires a file system that discards unsynced data; a lab's power-off leaves the kernel running",
    "read-error": "requires dm-error or dm-flakey",
}
"""Faults that no drill can inject, with the reason. `Fault.available` reports the limits of a particular lab."""

_GROUP_KINDS = ("partition", "loss", "rate", "central-role")
"""Kinds that apply to all their targets as one group."""


class Fault(Protocol):
    """The interface that the drill runner requires of a fault."""

    limit_s: float | None

    @property
    def injected_ns(self) -> int | None:
        """Unix time just before the injection, or None if not yet injected."""

    @property
    def stays(self) -> bool:
        """Whether the fault needs healing. A killed daemon, for example, does not, because its agent restarts it."""

    @property
    def is_active(self) -> bool:
        """Whether the fault is in the lab's state file: injected, and not yet healed or finished."""

    def describe(self) -> str:
        """Return a one-line description of the fault."""

    def available(self) -> str | None:
        """Return why the fault cannot be injected now, or None. Raises `UserError` for invalid parameters."""

    def inject(self) -> None:
        """Inject the fault. Raises `Refused` if it is not available."""

    def verify_injected(self, *, timeout_s: float | None = None) -> None:
        """Verify that the fault took effect. Raises `NoEffect`."""

    @property
    def looked_at_after_s(self) -> float:
        """Delay before `verify_injected`, so that the verification does not take CPU time from the failover."""

    def is_back(self) -> bool:
        """Check once whether the killed process is running again, as far as its host alone can show."""

    def heal(self) -> None:
        """Undo the fault. Idempotent."""


@dataclass
class Composite:
    """Zero or more faults as one. They are injected back to back, all or none, and healed newest first."""

    faults: Sequence[lab_fault.Fault]
    limit_s: float | None = None
    injected_ns: int | None = field(default=None, init=False)

    @classmethod
    def of(cls, *faults: Fault) -> Composite:
        """Combine faults of any kind into one, flattening nested composites."""
        parts: list[lab_fault.Fault] = []
        for fault in faults:
            if isinstance(fault, Composite):
                parts.extend(fault.faults)
            elif isinstance(fault, lab_fault.Fault):
                parts.append(fault)
            else:
                raise UserError(f"not a lab fault: {fault.describe()}")
        return cls(parts, max((fault.limit_s for fault in parts if fault.limit_s is not None), default=None))

    @property
    def stays(self) -> bool:
        """Whether any of the faults needs healing."""
        return any(fault.stays for fault in self.faults)

    @property
    def is_active(self) -> bool:
        """Whether any of the faults is active."""
        return any(fault.is_active for fault in self.faults)

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return " + ".join(fault.describe() for fault in self.faults) or "nothing"

    def available(self) -> str | None:
        """Return the first reason why one of the faults cannot be injected, or None."""
        reasons = (fault.available() for fault in self.faults)
        return next((reason for reason in reasons if reason is not None), None)

    def inject(self) -> None:
        """Inject all faults."""
        self.injected_ns = time.time_ns()
        lab_fault.inject(self.faults)
        self.injected_ns = min((fault.injected_ns or 0 for fault in self.faults), default=self.injected_ns)

    def verify_injected(self, *, timeout_s: float | None = None) -> None:
        """Verify that each fault took effect."""
        for fault in self.faults:
            fault.verify_injected(timeout_s=timeout_s)

    @property
    def looked_at_after_s(self) -> float:
        """The longest verification delay among the faults."""
        return max((fault.looked_at_after_s for fault in self.faults), default=0.0)

    def is_back(self) -> bool:
        """Check once whether all faults have recovered."""
        return all(fault.is_back() for fault in self.faults)

    def heal(self) -> None:
        """Heal all faults, newest first. If one fails, heal the others and then raise its error."""
        errors: list[OvenbirdError] = []
        for fault in reversed(self.faults):
            try:
                fault.heal()
            except OvenbirdError as error:
                errors.append(error)
        if errors:
            raise errors[0]


def _kill(*, signal: str = "KILL", **values: Any) -> Kill:
    try:
        number = Signals[f"SIG{signal.removeprefix('SIG')}"]
    except KeyError:
        raise UserError(f"unknown signal {signal}", hint="KILL, TERM, SEGV, ...") from None
    return Kill(number_of_signal=number, **values)


FAULTS: Mapping[str, Callable[..., lab_fault.Fault]] = {**KINDS, "kill": _kill}
"""Kind -> factory that takes `lab`, `limit_s`, `node` or `nodes`, and the fault's parameters."""


def parameters(kind: str) -> Mapping[str, str]:
    """Return the parameters of a kind with their defaults ("" for required parameters)."""
    if kind == "kill":
        return {"daemon": "", "signal": "KILL"}
    own = {
        "lab",
        "number",
        "limit_s",
        "injected_ns",
        "node",
        "nodes",
        "number_of_signal",
        "victim",
        "process",
        "killed",
    }
    return {
        item.name: "" if item.default is MISSING else str(item.default)
        for item in fields(KINDS[kind])
        if item.name not in own and not item.name.startswith("_")
    }


def _check(kind: str, values: Mapping[str, Any]) -> None:
    """Raise `UserError` if a numeric parameter has a non-numeric value."""
    numbers = {item.name for item in fields(KINDS[kind]) if type(item.default) in (int, float)}
    for key, value in values.items():
        if key in numbers and (isinstance(value, bool) or not isinstance(value, int | float)):
            raise UserError(f"fault {kind}: {key} must be a number, not {value!r}")


def make_fault(lab: Lab, kind: str, targets: Sequence[str], *, limit_s: float | None = LIMIT_S, **params: Any) -> Fault:
    """Return a fault that is ready to inject. `targets` are node names, and `params` are fields of the kind's class.

    The kinds in `_GROUP_KINDS` treat all targets as one group; the others are injected on each target at the same time.
    `noop` does nothing. Raises `UserError` for an unknown kind or parameter.
    """
    if kind == "noop":
        return Composite((), limit_s)
    factory = FAULTS.get(kind)
    if factory is None:
        reason = UNAVAILABLE.get(kind)
        raise UserError(
            f"unsupported fault {kind}" + (f": {reason}" if reason else ""),
            subject=lab.name,
            hint=f"available faults: {', '.join(sorted(FAULTS))}",
        )
    if not targets:
        raise UserError(f"fault {kind}: no target was given", subject=lab.name)
    values = {key: tuple(value) if isinstance(value, list) else value for key, value in params.items()}
    _check(kind, values)
    try:
        if kind in _GROUP_KINDS:
            return factory(lab=lab, limit_s=limit_s, nodes=tuple(targets), **values)
        faults = [factory(lab=lab, limit_s=limit_s, node=target, **values) for target in targets]
    except TypeError as error:
        raise UserError(f"fault {kind}: {error}", subject=lab.name) from error
    return faults[0] if len(faults) == 1 else Composite(faults, limit_s)
