"""System events are logged once, with their cause, even when the active controller changes."""

import pytest
from tests.controller_bench import Databases
from tests.daemons.gateways.drain_support import BINDING, chassis, declare, service
from tests.gateway_bench import Chassis
from tests.waiting import eventually

from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.event_log import CHANGE
from ovenbird.model.cluster import Database
from ovenbird.model.reports.facts import MEMBER

__all__ = ["chassis", "service"]
pytestmark = [pytest.mark.daemons, pytest.mark.databases(size=1, only=tuple(Database))]


def logged(service: ControllerService) -> list[str]:
    """Return the texts of the system events, oldest first."""
    events = sorted(service.store.state.events, key=lambda each: each.at_ms)
    return [each.text for each in events if each.kind != CHANGE]


def nb(role: str, term: int) -> dict[str, object]:
    return {"databases": {"nb": {"status": MEMBER, "role": role, "term": term}}}


async def test_elections_and_failovers_are_logged_once_across_controllers(
    dbs: Databases, service: ControllerService, chassis: Chassis
) -> None:
    await chassis.report("c1", **nb("leader", 1), northd="active")
    await chassis.report("c2", **nb("follower", 1), northd="standby")
    first = ["c1 has the active ovn-northd", "c1 is the active controller", "c1 is the leader of nb, term 1"]
    await eventually(lambda: sorted(logged(service)) == first, within_s=15)

    await declare(service, r1="{failback: manual}", r2="{failback: manual}")
    for gateway in ("g1", "g2"):
        for router in ("r1", "r2"):
            await chassis.claim(BINDING.format(router), gateway)
        await eventually(lambda gateway=gateway: f"to {gateway}" in logged(service)[-1], within_s=10)
    assert any("from g1 to g2: g1 became unreachable (failover)" in each for each in logged(service)[-2:])

    async with dbs.candidate("c2") as other:
        await other.store.ready(10)
        await service.__aexit__(None, None, None)
        await chassis.report("c1", **nb("follower", 2), northd="standby")
        await chassis.report("c2", **nb("leader", 2), northd="active")

        async def last() -> bool:
            await chassis.report("c1", **nb("follower", 2), northd="standby", controller="connected")
            new = sorted(logged(other)[-3:])
            assert new == [
                "c2 has the active ovn-northd: ovn-northd on c1 is standby",
                "c2 is the active controller: c1 is up, and either transferred the role or did not respond in time",
                "c2 is the leader of nb, term 2: c1 is up, and either transferred the role or did not respond in time",
            ], logged(other)
            return True

        await eventually(last, within_s=20, every_s=1)
        assert len(logged(other)) == len(set(logged(other))), "no event is logged twice"
