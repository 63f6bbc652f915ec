"""Gateway routers and shared gateway lists, on real databases with simulated chassis."""

from collections.abc import AsyncIterator
from typing import Any

import pytest
from tests.controller_bench import Databases
from tests.daemons.gateways.drain_support import declare, history, order, ordered
from tests.gateway_bench import Chassis
from tests.waiting import eventually

from ovenbird.controller.events import GATEWAY_CHANGED
from ovenbird.controller.gateways.operations import GatewayOperations
from ovenbird.controller.service import ControllerService
from ovenbird.model.cluster import Database
from ovenbird.ovsdb import Client, Transaction
from ovenbird.plan.objects.names import edge_router
from ovenbird.plan.objects.rows import row_uuid

pytestmark = [pytest.mark.daemons, pytest.mark.databases(size=1, only=tuple(Database))]

PINNED = "{mode: gateway-router, failback_delay_s: 1}"
BINDING = "r1_gw_public"


@pytest.fixture
async def chassis(dbs: Databases) -> AsyncIterator[Chassis]:
    async with Chassis(dbs, BINDING, "cr-s1_public", "cr-s2_public") as found:
        await found.register("g1", "g2")
        await found.report("g1", bfd=sees(g2="up", h1="up", h2="up"))
        await found.report("g2", bfd=sees(g1="up", h1="up", h2="up"))
        await found.report("h1", "h2", bfd=sees(g1="up", g2="up"))
        yield found


@pytest.fixture
async def service(dbs: Databases) -> AsyncIterator[ControllerService]:
    async with dbs.candidate("c1") as found:
        await found.store.ready(10)
        yield found


def sees(**peers: str) -> list[dict[str, str]]:
    return [{"chassis": peer, "state": state} for peer, state in peers.items()]


def pinned_to(service: ControllerService) -> str:
    row = service.nb.index.row("Logical_Router", edge_router("r1"))
    options: dict[str, Any] = dict(row.columns["options"]) if row else {}
    return str(options.get("chassis", ""))


async def activate_on_g1(service: ControllerService, chassis: Chassis) -> None:
    await declare(service, r1=PINNED)
    assert pinned_to(service) == "g1"
    await chassis.claim(BINDING, "g1")
    await eventually(lambda: len(service.gateways.observe()[0].healthy_since_s) == 2, within_s=5)


async def lost(chassis: Chassis, *watchers: str) -> None:
    """Make these hosts report g1 as down and all other hosts as up."""
    for name in watchers:
        await chassis.report(name, bfd=sees(g1="down", **{each: "up" for each in ("g2", "h1", "h2") if each != name}))


async def test_gateway_router_fails_over_when_a_majority_sees_its_gateway_down_and_fails_back(
    service: ControllerService, chassis: Chassis
) -> None:
    await activate_on_g1(service, chassis)
    await lost(chassis, "g2")
    await chassis.report("g1", controller="not connected", bfd=sees(g2="up", h1="up", h2="up"))
    await eventually(lambda: "g1" not in service.gateways.observe()[0].healthy_since_s, within_s=5)
    assert pinned_to(service) == "g1", "only one of three hosts sees g1 down"
    await lost(chassis, "h1")
    await eventually(lambda: pinned_to(service) == "g2", within_s=5)
    assert order(service, "r1") == ["g2", "g1"]
    await chassis.claim(BINDING, "g2")
    await eventually(lambda: history(service)[-1:] == [("r1", "g1", "g2", "failover")], within_s=5)

    def deciders() -> set[object]:
        changes = service.events.named(GATEWAY_CHANGED)
        return {event.fields["decided_by"] for event in changes if event.fields["cause"] == "failover"}

    # OVN never moves a gateway router.
    await eventually(lambda: deciders() == {"controller"}, within_s=5)
    for name, peer in (("g1", "g2"), ("g2", "g1")):
        await chassis.report(name, bfd=sees(**{peer: "up"}, h1="up", h2="up"))
    await chassis.report("h1", bfd=sees(g1="up", g2="up"))
    await ordered(service, "r1", "g1", "g2")
    await eventually(lambda: pinned_to(service) == "g1", within_s=5)


async def test_no_failover_without_a_known_healthy_gateway_in_sb(
    dbs: Databases, service: ControllerService, chassis: Chassis
) -> None:
    await activate_on_g1(service, chassis)
    async with Client("OVN_Southbound", dbs.remotes[Database.SB]) as sb:
        await sb.wait_connected(timeout_s=5)
        txn = Transaction("g2 is away")
        txn.delete("Chassis_Private", where=[("name", "==", "g2")])
        txn.delete("Chassis", uuid=row_uuid("Chassis", "g2"))
        await sb.transact(txn, timeout_s=5)
    await eventually(lambda: set(service.gateways.observe()[0].healthy_since_s) == {"g1"}, within_s=5)
    await lost(chassis, "g2", "h1", "h2")
    await eventually(lambda: service.gateways.observe()[0].dead == {"g1"}, within_s=5)
    await declare(service, other="{}")  # forces another full placement check
    assert (pinned_to(service), order(service, "r1")) == ("g1", ["g1", "g2"])


async def test_shared_routers_use_the_same_priorities(service: ControllerService, chassis: Chassis) -> None:
    await declare(service, s1="{mode: shared, failback_delay_s: 1}", s2="{mode: shared, failback_delay_s: 1}")
    assert order(service, "s1") == order(service, "s2") == ["g1", "g2"]
    for name in ("s1", "s2"):
        await chassis.claim(f"cr-{name}_public", "g1")
    await eventually(lambda: len(service.gateways.observe()[0].healthy_since_s) == 2, within_s=5)
    operations = GatewayOperations(service)
    moves = (await operations.move("s2", "g2")).moves
    assert [(move.router, move.before, move.after) for move in moves] == [("s1", "g1", "g2"), ("s2", "g1", "g2")]
    for name in ("s1", "s2"):
        await ordered(service, name, "g2", "g1")
        await chassis.claim(f"cr-{name}_public", "g2")
    await eventually(lambda: len(history(service)) == 4, within_s=5)
    assert (await operations.rebalance()).moves == ()
