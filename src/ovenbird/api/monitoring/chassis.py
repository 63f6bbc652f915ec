"""Monitoring endpoints of a host that is not central.

They report only on this host, so they work while no central host is reachable. This module takes 0.3 s to import: load
it in a thread.
"""

import asyncio
from collections.abc import Callable
from pathlib import Path

from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from ovenbird.api.http.boundary import METRICS_TYPE, endpoint, health_response, on_http_exception
from ovenbird.api.http.monitor_token import (
    ADDRESS_BURST,
    ADDRESS_RATE,
    REFUSAL_DELAY_S,
    bearer_token,
    client_address,
    is_monitor_token,
    token_hint,
)
from ovenbird.api.http.rate_limit import RateLimiter
from ovenbird.api.monitoring.metrics import ChassisCollector, render_metrics
from ovenbird.model.errors import Refused

READ_S = 5.0


def chassis_app(look: Callable[[], ChassisCollector], token: Path) -> Starlette:
    """Return an application that serves clients with the monitoring token."""
    addresses = RateLimiter(ADDRESS_RATE, ADDRESS_BURST)

    def route(path: str, answering: Callable[[ChassisCollector], Response]) -> Route:
        async def guarded(request: Request) -> Response:
            addresses.acquire(client_address(request))
            if not is_monitor_token(bearer_token(request), token):
                await asyncio.sleep(REFUSAL_DELAY_S)
                raise Refused("this endpoint requires the monitoring token", code="not_known", hint=token_hint(token))
            return answering(look())

        return Route(path, endpoint(guarded, timeout_s=READ_S))

    routes = [
        route("/metrics", lambda seen: Response(render_metrics(seen), media_type=METRICS_TYPE)),
        route("/health/live", lambda seen: health_response(True, f"the agent on {seen.name} is running")),
        route("/health/ready", _ready),
    ]
    return Starlette(routes=routes, exception_handlers={HTTPException: on_http_exception})


def _ready(seen: ChassisCollector) -> Response:
    """Report whether a workload that starts on this host would get network connectivity."""
    problems = [f"{name} is not running" for name, runs in seen.facts.running.items() if not runs]
    problems += [f"{seen.name} cannot reach {name}" for name, is_reached in seen.reached.items() if not is_reached]
    return health_response(
        not problems, "; ".join(problems) or f"{seen.name} can reach its databases and its daemons are running"
    )
