"""Rate and size limits of the join, witness and renewal endpoints, which anyone on the network can reach."""

from __future__ import annotations

import asyncio
import logging
import re
from typing import Any

from starlette.requests import Request

from ovenbird.api.boundary import BAD_REQUEST, Handler, drain_body, field, json_body
from ovenbird.api.connections import PEER
from ovenbird.api.monitor_token import ADDRESS_BURST, ADDRESS_RATE, REFUSAL_DELAY_S, client_address
from ovenbird.api.rate_limit import RateLimiter
from ovenbird.controller.declared.event_log import Requester, current_requester
from ovenbird.model.errors import Refused, Unavailable, UserError
from ovenbird.model.names import NAME_PATTERN

HOST_NOT_CERTIFIED = "host.not_certified"
MAX_BODY_BYTES = 64 * 1024
"""The largest legitimate request, from a witness with two certificates, is about 4 kB."""
LOG_RATE, LOG_BURST = 0.1, 5
"""Rate (per second) and burst at which refused requests from one address are logged."""
_HOST_NAME = re.compile(NAME_PATTERN)

_log = logging.getLogger(__name__)


class Limits:
    """Rate-limits requests per address, and delays and logs refused requests."""

    def __init__(self) -> None:
        self._requests = RateLimiter(ADDRESS_RATE, ADDRESS_BURST)
        self._logged = RateLimiter(LOG_RATE, LOG_BURST)

    def wrap(self, handler: Handler) -> Handler:
        """Return the handler with the limits applied."""

        async def limited(request: Request) -> Any:
            address = client_address(request)
            current_requester.set(None)
            try:
                self._requests.acquire(address)
            except Unavailable:
                await drain_body(request)
                raise
            try:
                return await handler(request)
            except Refused as error:
                if (by := current_requester.get()) is not None:
                    if self._logged.try_acquire(address):
                        fields = {"host": by.name, "address": address, "shown": getattr(request.state, PEER)}
                        _log.warning(HOST_NOT_CERTIFIED, extra={**fields, "error": error.message})
                    await asyncio.sleep(REFUSAL_DELAY_S)
                raise

        return limited


async def small_body(request: Request) -> dict[str, Any]:
    """Return the JSON body of a request. The size limit keeps it from using one of the slots for large requests."""
    return await json_body(request, max_bytes=MAX_BODY_BYTES)


def claimed_host(request: Request, body: dict[str, Any]) -> str:
    """Return the host name in a request and attribute changes to that host. Raises UserError if it is invalid."""
    name: str = field(body, "host", str)
    if not _HOST_NAME.fullmatch(name):
        raise UserError('"host" in the request is not a valid host name', code=BAD_REQUEST)
    current_requester.set(Requester(name=name, address=client_address(request)))
    return name
