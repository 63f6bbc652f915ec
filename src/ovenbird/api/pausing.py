"""Pausing a cluster: the calls behind `ovenbird pause` and `ovenbird resume`, and what is refused meanwhile."""

from __future__ import annotations

import time
from dataclasses import asdict
from typing import Any

from starlette.requests import Request

from ovenbird.api import bodies
from ovenbird.api.boundary import field, json_body
from ovenbird.api.calls import Call, Permission
from ovenbird.controller.declared.event_log import current_requester
from ovenbird.controller.declared.maintenance_requests import drop_mark, put_mark
from ovenbird.controller.service import ControllerService
from ovenbird.model.errors import Degraded, Refused, UserError
from ovenbird.model.pause import MARK, Pause, current_pause
from ovenbird.plan.declared.gateway_ports import router_of

READ_S = 10.0
READY_S = 4.0
MAX_DURATION_S = 24 * 3600
MAX_REASON_LENGTH = 200


def cluster_pause(service: ControllerService) -> Pause | None:
    """Return the pause that there is now."""
    record = service.store.state.cluster
    return current_pause(record.marks, time.time()) if record is not None else None


def pause_json(pause: Pause | None) -> dict[str, Any] | None:
    """Return a pause as the API tells it."""
    return asdict(pause) if pause is not None else None


def describe_until(pause: Pause) -> str:
    """Return in words how long a pause lasts."""
    return f"until {time.strftime('%FT%TZ', time.gmtime(pause.until_s))}: {pause.reason}"


def _paused(pause: Pause) -> str:
    return f"the cluster is paused by {pause.by or 'somebody'} {describe_until(pause)}"


def refuse_paused(service: ControllerService) -> None:
    """Raise Refused during a pause: what is asked would be left undone."""
    if pause := cluster_pause(service):
        raise Refused(
            _paused(pause),
            code="paused",
            hint="`ovenbird resume` ends that; nothing was changed",
        )


def refuse_waiting(service: ControllerService, revision: int | None) -> None:
    """Raise Degraded where somebody waits for what is not done before a pause ends."""
    wanted = service.store.revision if revision is None else revision
    if (pause := cluster_pause(service)) and service.nb.synced and service.nb.last_control.revision < wanted:
        raise Degraded(
            _paused(pause),
            code="paused",
            hint="what is declared is stored, and done afterwards; `ovenbird resume` ends the pause",
        )


def pause_calls(service: ControllerService) -> list[Call]:
    """Return the calls."""
    store = service.store

    async def pause(request: Request) -> Any:
        """Have controller and agents leave everything as it is for some time."""
        body = await json_body(request)
        reason, for_s = field(body, "reason", str).strip(), field(body, "for_s", int, default=30 * 60)
        if not reason or len(reason) > MAX_REASON_LENGTH:
            raise UserError(f"a pause needs a reason of 1 to {MAX_REASON_LENGTH} characters", code="reason")
        if not 0 < for_s <= MAX_DURATION_S:
            raise UserError(f"a pause lasts 1 to {MAX_DURATION_S} seconds", code="too_long")
        await store.ready(READY_S)
        if store.state.cluster is None or store.state.cluster.marks is None:
            message = "this cluster's Ovenbird database is of an older version, and has no place for a pause"
            raise Refused(message, code="older_database", hint="upgrade Ovenbird on all central hosts")
        by, now_s = current_requester.get(), int(time.time())
        wanted = Pause(by=by.name if by else "", reason=reason, since_s=now_s, until_s=now_s + for_s)
        await store.write(
            lambda: put_mark(store.state, MARK, wanted.to_text(), f"paused the cluster {describe_until(wanted)}")
        )
        pinned = sorted({router_of(leg) for leg in service.gateways.pinned})
        return {**asdict(wanted), "without_failover": pinned}

    async def resume(_request: Request) -> Any:
        """End a pause."""
        await store.ready(READY_S)
        ended = cluster_pause(service)
        await store.write(lambda: drop_mark(store.state, MARK, "ended the pause of the cluster"))
        return {"ended": pause_json(ended)}

    return [
        Call("/v1/pause", pause, Permission.OPERATE, timeout_s=READ_S, method="POST", takes=bodies.Pause),
        Call("/v1/pause", resume, Permission.OPERATE, timeout_s=READ_S, method="DELETE"),
    ]
