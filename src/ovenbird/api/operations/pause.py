"""The endpoints behind `ovenbird pause` and `ovenbird resume`, and the checks that refuse requests during a pause."""

import time
from dataclasses import dataclass
from typing import Annotated

from starlette.requests import Request

from ovenbird.api.http.calls import Call, Permission
from ovenbird.api.http.replies import Body
from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.event_log import current_requester
from ovenbird.controller.store.marks import drop_mark, put_mark
from ovenbird.model.errors import Degraded, Refused, UserError
from ovenbird.model.records.marks import PAUSE_MARK
from ovenbird.model.records.pause import Pause, current_pause
from ovenbird.model.replies import Reply, published
from ovenbird.plan.objects.gateway_ports import router_of


class StartPause(Body):
    """The reason for the pause, and its duration."""

    reason: str
    for_s: Annotated[int, published(minimum=1, maximum=24 * 3600)] = 30 * 60


@dataclass(frozen=True, slots=True, kw_only=True)
class Paused(Pause):
    """The pause that has started."""

    without_failover: list[str]
    """The routers that cannot fail over during the pause."""


class Resumed(Reply):
    """The pause that has ended; null if the cluster was not paused."""

    ended: Pause | None
    """Null if the cluster was not paused."""


READ_S = 10.0
READY_S = 4.0
MAX_DURATION_S = 24 * 3600
MAX_REASON_LENGTH = 200


def cluster_pause(service: ControllerService) -> Pause | None:
    """Return the current pause, if any."""
    record = service.store.state.cluster
    return current_pause(record.marks, time.time()) if record is not None else None


def describe_until(pause: Pause) -> str:
    """Return the end time and the reason of a pause as text."""
    return f"until {time.strftime('%FT%TZ', time.gmtime(pause.until_s))}: {pause.reason}"


def _paused(pause: Pause) -> str:
    return f"the cluster was paused by {pause.by or 'an unknown user'} {describe_until(pause)}"


def refuse_paused(service: ControllerService) -> None:
    """Raise Refused during a pause, because the request would not be carried out."""
    if pause := cluster_pause(service):
        raise Refused(
            _paused(pause),
            code="paused",
            hint="nothing was changed; run `ovenbird resume` first",
        )


def refuse_waiting(service: ControllerService, revision: int | None) -> None:
    """Raise Degraded if the revision cannot be realised until the pause ends."""
    wanted = service.store.revision if revision is None else revision
    if (pause := cluster_pause(service)) and service.nb.synced and service.nb.last_control.revision < wanted:
        raise Degraded(
            _paused(pause),
            code="paused",
            hint="the change is stored and takes effect after the pause; `ovenbird resume` ends it",
        )


def pause_calls(service: ControllerService) -> list[Call]:
    """Return the pause endpoints."""
    store = service.store

    async def pause(request: Request, body: StartPause) -> Paused:
        """Suspend reconciliation by the controller and the agents for `for_s` seconds.

        See `ovenbird docs maintenance-mode`.
        """
        reason, for_s = body.reason.strip(), body.for_s
        if not reason or len(reason) > MAX_REASON_LENGTH:
            raise UserError(f"a pause needs a reason of 1 to {MAX_REASON_LENGTH} characters", code="reason")
        if not 0 < for_s <= MAX_DURATION_S:
            raise UserError(f"a pause must last between 1 and {MAX_DURATION_S} seconds", code="too_long")
        await store.ready(READY_S)
        by, now_s = current_requester.get(), int(time.time())
        wanted = Pause(by=by.name if by else "", reason=reason, since_s=now_s, until_s=now_s + for_s)
        await store.write(
            lambda: put_mark(store.state, PAUSE_MARK, wanted.to_text(), f"paused the cluster {describe_until(wanted)}")
        )
        pinned = sorted({router_of(port) for port in service.gateways.pinned})
        return Paused(by=wanted.by, reason=reason, since_s=now_s, until_s=wanted.until_s, without_failover=pinned)

    async def resume(_request: Request) -> Resumed:
        """End a pause and resume reconciliation."""
        await store.ready(READY_S)
        ended = cluster_pause(service)
        await store.write(lambda: drop_mark(store.state, PAUSE_MARK, "resumed the cluster"))
        return {"ended": ended}

    return [
        Call("/v1/pause", pause, Permission.OPERATE, timeout_s=READ_S, method="POST"),
        Call("/v1/pause", resume, Permission.OPERATE, timeout_s=READ_S, method="DELETE"),
    ]
