"""The controller separates partitioned gateways, on real databases with simulated chassis."""

from collections.abc import AsyncIterator

import pytest
from tests.controller_bench import Databases
from tests.daemons.gateways.drain_support import BINDING, declare, history
from tests.gateway_bench import Chassis
from tests.waiting import eventually

from ovenbird.controller.service import ControllerService
from ovenbird.model.cluster import Database
from ovenbird.model.objects.kinds import Key
from ovenbird.plan.objects.rows import VACANT

pytestmark = [pytest.mark.daemons, pytest.mark.databases(size=1, only=tuple(Database))]

ROUTER, NETWORK = Key("Router", "r1"), Key("ExternalNetwork", "public")


@pytest.fixture
async def chassis(dbs: Databases) -> AsyncIterator[Chassis]:
    async with Chassis(dbs, BINDING.format("r1")) as found:
        await found.register("g1", "g2", "h1")
        yield found


async def sees(chassis: Chassis, name: str, **states: bool) -> None:
    """Report a host's BFD sessions as its agent would."""
    await chassis.report(name, bfd=[{"chassis": peer, "state": "up" if up else "down"} for peer, up in states.items()])


def members(service: ControllerService, key: Key) -> list[str]:
    """Return the gateways in an object's HA chassis group, highest priority first."""
    rows = [row for row in service.nb.index.rows_of(key) if row.table == "HA_Chassis"]
    return [row.columns["chassis_name"] for row in sorted(rows, key=lambda row: -row.columns["priority"])]


async def test_partitioned_gateways_stay_separated_under_the_next_controller(dbs: Databases, chassis: Chassis) -> None:
    async with dbs.candidate("c1") as service:
        await service.store.ready(10)
        await sees(chassis, "h1", g1=True, g2=True)
        await sees(chassis, "g1", h1=True, g2=True)
        await sees(chassis, "g2", h1=True, g1=True)
        await declare(service, r1="{}")
        await chassis.claim(BINDING.format("r1"), "g1")
        assert members(service, ROUTER) == ["g1", "g2"]
        assert members(service, NETWORK) == []
        await sees(chassis, "g1", h1=True, g2=False)
        await sees(chassis, "g2", h1=True, g1=False)
        # They claim the router alternately, which is not a failover.
        await chassis.claim(BINDING.format("r1"), "g2")
        await chassis.claim(BINDING.format("r1"), "g1")
        await eventually(lambda: members(service, ROUTER) == ["g1", VACANT], within_s=10)
        assert members(service, NETWORK) == ["g1", "g2"], "BFD keeps running between them"
        # The BFD session between g2 and the compute host ends too, because they no longer share a group.
        await sees(chassis, "g2", g1=False)
    async with dbs.candidate("c2") as service:
        await service.store.ready(10)
        await eventually(lambda: service.leadership.is_leader and service.reconciler.first_gateway("r1"), within_s=20)
        assert not (await service.reconciler.audit()).steps, "the next controller must not change anything"
        assert members(service, ROUTER) == ["g1", VACANT]
        # The remaining gateway dies, and its BFD peer reports it.
        await sees(chassis, "h1", g1=False)
        await eventually(lambda: members(service, ROUTER) == ["g1", "g2"], within_s=5)
        await eventually(lambda: members(service, NETWORK) == [], within_s=5)
        causes = {change[3] for change in history(service)}
        assert "failover" not in causes
