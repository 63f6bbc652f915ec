"""How the result of a step changes an operation's record, and when an operation counts as stuck. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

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
    if now_s - operation.progressed_s > STUCK_S:
        minutes = int(now_s - operation.progressed_s) // 60
        return f"no progress for {minutes} min" + (f": {operation.waiting}" if operation.waiting else "")
    return ""
