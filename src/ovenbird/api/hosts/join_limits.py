"""Rate limits of the join, witness and renewal endpoints, which anyone on the network can reach."""

import asyncio
import logging
from typing import Any

from starlette.requests import Request

from ovenbird.api.http.boundary import Handler, drain_body
from ovenbird.api.http.connections import PEER
from ovenbird.api.http.monitor_token import ADDRESS_BURST, ADDRESS_RATE, REFUSAL_DELAY_S, client_address
from ovenbird.api.http.rate_limit import RateLimiter
from ovenbird.controller.store.event_log import Requester, current_requester
from ovenbird.model.errors import Refused, Unavailable

HOST_NOT_CERTIFIED = "host.not_certified"
LOG_RATE, LOG_BURST = 0.1, 5
"""Rate (per second) and burst at which refused requests from one address are logged."""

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


def attribute_to(host: str, request: Request) -> None:
    """Attribute the changes and refusals of this request to the host that it names."""
    current_requester.set(Requester(name=host, address=client_address(request)))
