"""When an operation may start, how the result of a step changes its record, and when it counts as stuck. Pure."""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from ovenbird.model.errors import Problem
from ovenbird.model.records.operations import MAX_STEPS, Activity, Operation, State

STUCK_S = 300
"""Longer than any single step, including the transfer of a large database to a new member."""


@dataclass(frozen=True, slots=True)
class Advanced:
    """A step is complete. `checkpoint` and `result` are merged into the record."""

    text: str
    checkpoint: Mapping[str, Any] = field(default_factory=dict)
    result: Mapping[str, Any] = field(default_factory=dict)
    activity: Activity | None = None
    """The operation's activity from now on. It must not conflict with more than the previous one."""


@dataclass(frozen=True, slots=True)
class Waiting:
    """The next step cannot run yet. Each new text is a database write, so it must not contain times or counters."""

    text: str
    needs_operator: bool = False


@dataclass(frozen=True, slots=True)
class Finished:
    """The operation is complete, or completely aborted."""

    text: str
    result: Mapping[str, Any] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Failed:
    """The operation cannot go on, and has left the cluster in a state in which others may start."""

    error: Mapping[str, Any]


Step = Advanced | Waiting | Finished | Failed


def after_step(operation: Operation, step: Step, now_s: int) -> Operation:
    """Return the record after a step."""
    if isinstance(step, Waiting):
        # The time that an operator takes does not count as lack of progress.
        progressed_s = now_s if operation.needs_operator and not step.needs_operator else operation.progressed_s
        return replace(operation, waiting=step.text, needs_operator=step.needs_operator, progressed_s=progressed_s)
    operation = replace(operation, waiting="", needs_operator=False, progressed_s=now_s)
    if isinstance(step, Failed):
        return replace(operation, state=State.FAILED, ended_s=now_s, error=step.error)
    steps = (*operation.steps, step.text)[-MAX_STEPS:] if step.text else operation.steps
    operation = replace(operation, steps=steps, result={**operation.result, **step.result})
    if isinstance(step, Advanced):
        checkpoint = {**operation.checkpoint, **step.checkpoint}
        return replace(operation, checkpoint=checkpoint, activity=step.activity or operation.activity)
    state = State.ABORTED if operation.state is State.ABORTING else State.DONE
    return replace(operation, state=state, ended_s=now_s, checkpoint={})


def stuck_reason(operation: Operation, now_s: float, *, is_executor_reporting: bool) -> str:
    """Return why an operation needs attention; "" if it has ended, advances, or waits for an operator as planned."""
    if not operation.is_open or operation.needs_operator:
        return ""
    if not is_executor_reporting:
        return f"the agent on {operation.executor}, which runs it, is not reporting"
    if (idle_s := abs(now_s - operation.progressed_s)) > STUCK_S:  # it may have progressed with a wrong clock
        minutes = int(idle_s) // 60
        return f"no progress for {minutes} min" + (f": {operation.waiting}" if operation.waiting else "")
    return ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Requirements:
    """What an operation needs of the cluster."""

    reporting: Collection[str] = ()
    """Hosts whose agents must be reporting."""
    same_version: bool = False
    """Whether those hosts must run the same version of Ovenbird as this host."""
    current_schemas: bool = False
    unpaused: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Readiness:
    """What one central host observes."""

    own_version: str
    versions: Mapping[str, str]
    """The Ovenbird version of each host whose agent is reporting."""
    has_old_schemas: bool = False
    is_paused: bool = False


def preflight_problems(needs: Requirements, seen: Readiness) -> Iterator[Problem]:
    """Yield every requirement that is not met."""
    if needs.unpaused and seen.is_paused:
        yield Problem(message="the cluster is paused", hint="run `ovenbird resume`")
    if needs.current_schemas and seen.has_old_schemas:
        yield Problem(message="NB or SB has an older schema than this host's OVN", hint="run `ovenbird upgrade` first")
    for name in needs.reporting:
        if name not in seen.versions:
            hint = f"run `systemctl status ovenbird` on {name}, or remove the host if it is permanently lost"
            yield Problem(message="its agent is not reporting", kind="Host", name=name, hint=hint)
        elif needs.same_version and seen.versions[name] != seen.own_version:
            message = f"it runs Ovenbird {seen.versions[name]}, but this host runs {seen.own_version}"
            yield Problem(message=message, kind="Host", name=name, hint="install the same version on both hosts")
