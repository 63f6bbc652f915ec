"""The gateway history keeps the details of a change, whatever happens to the router and its gateways later."""

import time

import pytest
from tests.daemons.gateways.drain_support import BINDING, chassis, declare, service
from tests.gateway_bench import Chassis
from tests.waiting import eventually

from ovenbird.controller.service import ControllerService
from ovenbird.model.cluster import Database

__all__ = ["chassis", "service"]
pytestmark = [pytest.mark.daemons, pytest.mark.databases(size=1, only=tuple(Database))]


@pytest.mark.long
async def test_upstream_response_time_is_kept_after_the_router_moves_again(
    service: ControllerService,
    chassis: Chassis,
) -> None:
    await declare(service, r1="{failback: manual}")
    mac = service.gateways.macs()["r1"]

    def answers() -> list[tuple[str, int | None]]:
        changes = sorted(service.store.state.gateway_changes.values(), key=lambda change: change.at_ms)
        return [(change.after, change.estimate.outside_ms) for change in changes]

    expected: list[tuple[str, int | None]] = []
    for gateway, other, answered_ms in (("g1", "g2", 8), ("g2", "g1", 9), ("g1", "g2", 20)):
        await chassis.claim(BINDING.format("r1"), gateway)
        now_ms = int(1000 * time.time())
        claim = {"taken_ms": now_ms, "state": "answered", "answered_ms": answered_ms}
        await chassis.report(other, outside={"claims": {}, "released": {mac: now_ms}})
        await chassis.report(gateway, outside={"claims": {mac: claim}, "released": {}})
        expected.append((gateway, answered_ms))
        await eventually(lambda: answers()[-1:] == expected[-1:], within_s=15)
    assert answers() == expected
