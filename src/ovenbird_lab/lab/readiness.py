"""Waits until a lab is ready, which is when the cluster reports healthy (members, northd, chassis and BFD).

The lab has no health checks of its own; it queries the API as an operator would. A failed request must never count as
ready.
"""

from pathlib import Path
from typing import Any

from ovenbird.client.client import Client
from ovenbird.model.errors import OvenbirdError, Problem, Timeout
from ovenbird.process.waiting import attempts
from ovenbird_lab.lab.lab import Lab, Progress
from ovenbird_lab.lab.node import require_agent

POLL_S = 0.5
"""Each request makes the API probe all database servers, which takes CPU time from the daemons that are starting."""
REQUEST_TIMEOUT_S = 5.0


def get_status(path: Path, *, timeout_s: float = REQUEST_TIMEOUT_S) -> dict[str, Any] | None:
    """Return the response to `GET /v1/status` on an API socket, or None if the request failed."""
    try:
        return Client([path]).get("/v1/status", timeout_s=timeout_s)
    except OvenbirdError:
        return None


def wait_ready(lab: Lab, *, timeout_s: float, progress: Progress) -> dict[str, Any]:
    """Wait until a central node reports that the cluster is healthy, and return that status.

    Raises `Down` immediately if an agent has exited, because nothing would restart it. Raises `Timeout` with the
    reasons why the lab is not ready.
    """
    reported: list[str] = []
    status: dict[str, Any] | None = None
    for _ in attempts(timeout_s, POLL_S):
        for node in lab.nodes.values():
            if node.is_up:
                require_agent(node)
        for path in lab.central_sockets():
            status = get_status(path) or status
            if status is not None:
                break
        if status is not None and status["verdict"] == "healthy":
            return status
        waiting = _reasons(status)
        if waiting != reported:
            _report_waiting(waiting, progress)
            reported = waiting
    raise _not_ready(lab, timeout_s, waiting)


def _reasons(status: dict[str, Any] | None) -> list[str]:
    if status is None:
        return ["no central node's API is responding yet"]
    reasons = [str(reason.get("message", reason)) for reason in status.get("reasons", ())]
    return reasons or [f"the status is {status['verdict']}"]


def _report_waiting(waiting: list[str], progress: Progress) -> None:
    more = f" (and {len(waiting) - 1} more)" if len(waiting) > 1 else ""
    progress(f"waiting: {waiting[0]}{more}")


def _not_ready(lab: Lab, timeout_s: float, waiting: list[str]) -> Timeout:
    first = next(iter(lab.spec.cluster().centrals)).name
    off = [node.name for node in lab.nodes.values() if not node.is_up]
    return Timeout(
        f"lab {lab.name} is not ready after {timeout_s:g} s",
        code="lab_not_ready",
        subject=lab.name,
        evidence=f"nodes that are off: {', '.join(off)}" if off else "",
        problems=[Problem(message=reason) for reason in waiting],
        hint=f"see `ovenbird lab logs {first} agent`; the lab is left running",
    )
