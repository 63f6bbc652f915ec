"""Reads flow counters from this host's br-int for a cluster-wide request."""

from __future__ import annotations

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.wire.openflow import Connection
from ovenbird.host.workloads.requests import RequestHandler
from ovenbird.model.bridge_names import INTEGRATION_BRIDGE
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.model.records.flow_counts import FlowCountReport, FlowCountRequest

MAX_COOKIES = 10_000
"""The maximum number of cookies in one request; any more are ignored."""


class FlowCounter(RequestHandler[FlowCountRequest, FlowCountReport]):
    """Handles flow counter requests on one host."""

    def __init__(self, chassis: Chassis, layout: Layout) -> None:
        super().__init__(FlowCountRequest, chassis.news)
        self._bridge = layout.ovs_run / f"{INTEGRATION_BRIDGE}.mgmt"

    async def _execute(self, request: FlowCountRequest) -> FlowCountReport:
        cookies = sorted({each for some in request.cookies.values() for each in some})[:MAX_COOKIES]
        try:
            async with Connection(self._bridge) as bridge:
                found = dict(zip(cookies, await bridge.count(cookies), strict=True))
        except (OvenbirdError, OSError, EOFError, TimeoutError) as error:
            return FlowCountReport(id=request.id, trouble=str(error) or type(error).__name__)
        counts = {
            about: tuple(map(sum, zip(*(found.get(each, (0, 0)) for each in some), strict=True)))
            for about, some in request.cookies.items()
            if some
        }
        return FlowCountReport(id=request.id, counts={about: each for about, each in counts.items() if any(each)})
