"""What monitors ask of a host that is not central: itself alone, so it answers also while no central host does.

This module takes 0.3 s to import: load it in a thread.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path

from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from ovenbird.api.boundary import METRICS_TYPE, endpoint, health_response, on_http_exception
from ovenbird.api.metrics import ChassisCollector, render_metrics
from ovenbird.api.monitor_token import (
    ADDRESS_BURST,
    ADDRESS_RATE,
    REFUSAL_DELAY_S,
    bearer_token,
    client_address,
    is_monitor_token,
    token_hint,
)
from ovenbird.api.rate_limit import RateLimiter
from ovenbird.model.errors import Refused

READ_S = 5.0


def chassis_app(look: Callable[[], ChassisCollector], token: Path) -> Starlette:
    """Return an application that answers who shows the monitors' token."""
    addresses = RateLimiter(ADDRESS_RATE, ADDRESS_BURST)

    def route(path: str, answering: Callable[[ChassisCollector], Response]) -> Route:
        async def guarded(request: Request) -> Response:
            addresses.acquire(client_address(request))
            if not is_monitor_token(bearer_token(request), token):
                await asyncio.sleep(REFUSAL_DELAY_S)
                raise Refused(
                    "only monitors with its token are told how it is", code="not_known", hint=token_hint(token)
                )
            return answering(look())

        return Route(path, endpoint(guarded, timeout_s=READ_S))

    routes = [
        route("/metrics", lambda seen: Response(render_metrics(seen), media_type=METRICS_TYPE)),
        route("/health/live", lambda seen: health_response(True, f"the agent of {seen.name} answers")),
        route("/health/ready", _ready),
    ]
    return Starlette(routes=routes, exception_handlers={HTTPException: on_http_exception})


def _ready(seen: ChassisCollector) -> Response:
    """Tell whether a workload that starts on this host would get its network."""
    wrong = [f"{name} does not run" for name, runs in seen.facts.running.items() if not runs]
    wrong += [f"{seen.name} does not reach {name}" for name, is_reached in seen.reached.items() if not is_reached]
    return health_response(not wrong, "; ".join(wrong) or f"{seen.name} reaches its databases, and its daemons run")
