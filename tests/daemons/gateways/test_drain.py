"""Drain, move, rebalance and failback by the controller, on real databases with simulated chassis."""

# ruff: noqa: F811 - the tests use imported fixtures

import asyncio
import contextlib
import itertools
import time
from collections.abc import AsyncIterator

import pytest
from tests.controller_bench import Databases, documents
from tests.daemons.gateways.drain_support import (  # noqa: F401
    BINDING,
    ROUTER,
    begin_nb,
    chassis,
    declare,
    history,
    order,
    ordered,
    say,
    service,
)
from tests.gateway_bench import AHEAD, Chassis
from tests.waiting import eventually

from ovenbird.controller.gateways import planned_move
from ovenbird.controller.gateways.operations import GatewayOperations
from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.records import handover_uuid
from ovenbird.model.cluster import Database
from ovenbird.model.errors import Refused, UserError
from ovenbird.model.objects.kinds import Key
from ovenbird.ovsdb import Transaction
from ovenbird.plan.gateways.health import readiness
from ovenbird.plan.gateways.order import waiting_moves
from ovenbird.plan.gateways.order.rebalance import Move
from ovenbird.plan.repairs.activity import Activity

pytestmark = [pytest.mark.daemons, pytest.mark.databases(size=1, only=tuple(Database))]


def silent_controller(activity: Activity) -> dict[str, object]:
    daemons = {"ovs-vswitchd": {"pid": 1, "alive": True}, "ovn-controller": {"pid": 2, "activity": activity.value}}
    return {"controller": "unknown", "daemons": daemons}


BUSY = silent_controller(Activity.COMPUTES)


async def test_active_gateway_gets_top_priority_after_failover_and_fails_back_when_healthy(
    service: ControllerService, chassis: Chassis
) -> None:
    await declare(service, r1="{failback_delay_s: 1}")
    await chassis.claim(BINDING.format("r1"), "g1")
    await eventually(lambda: len(history(service)) == 1, within_s=5)
    await chassis.report("g1", controller="not connected")
    await eventually(lambda: "g1" not in service.gateways.observe()[0].healthy_since_s, within_s=5)
    await chassis.claim(BINDING.format("r1"), "g2")
    await ordered(service, "r1", "g2", "g1")
    assert service.reconciler.first_gateway("r1") == "g2"
    await chassis.report("g1")
    await ordered(service, "r1", "g1", "g2")
    await chassis.claim(BINDING.format("r1"), "g1")
    await eventually(lambda: len(history(service)) == 3, within_s=5)
    assert history(service) == [
        ("r1", "", "g1", "placed"),
        ("r1", "g1", "g2", "failover"),
        ("r1", "g2", "g1", "failback"),
    ]


async def test_drained_gateway_has_lowest_priority_also_for_the_next_controller(
    dbs: Databases, service: ControllerService, chassis: Chassis
) -> None:
    await begin_nb(service)
    await declare(service, r1="{failback: manual}", r2="{failback: manual}")
    assert [order(service, name)[0] for name in ("r1", "r2")] == ["g1", "g2"]
    for router, gateway in (("r1", "g1"), ("r2", "g2")):
        await chassis.claim(BINDING.format(router), gateway)
        await chassis.confirm(gateway, AHEAD)
    operations = GatewayOperations(service)
    await eventually(lambda: len(service.gateways.observe()[0].healthy_since_s) == 2, within_s=5)
    expected = (Move("r1", "g1", "g2"),)
    assert (await operations.drain("g1", dry_run=True)).moves == expected
    assert service.store.state.drained == set()
    assert (await operations.drain("g1")).moves == expected
    await ordered(service, "r1", "g2", "g1")
    await chassis.claim(BINDING.format("r1"), "g2")
    await eventually(lambda: history(service)[-1:] == [("r1", "g1", "g2", "drain")], within_s=5)
    with pytest.raises(Refused) as refused:
        await operations.drain("g2")
    assert refused.value.code == "last_gateway"
    with pytest.raises(Refused):
        await operations.move("r2", "g1")
    async with dbs.candidate("c2") as other:
        await other.store.ready(10)
        assert other.store.state.drained == {"g1"}
    await operations.undrain("g1")
    assert order(service, "r1") == ["g2", "g1"]
    assert (await operations.rebalance()).moves == (Move("r1", "g2", "g1"),)
    await ordered(service, "r1", "g1", "g2")
    await chassis.claim(BINDING.format("r1"), "g1")
    await eventually(lambda: history(service)[-1:] == [("r1", "g2", "g1", "rebalance")], within_s=5)
    assert (await operations.rebalance()).moves == ()


async def test_move_sets_the_preferred_gateway_and_is_recorded_in_the_history(
    service: ControllerService, chassis: Chassis
) -> None:
    await declare(service, r1="{failback_delay_s: 1}")
    await chassis.claim(BINDING.format("r1"), "g1")
    operations = GatewayOperations(service)
    await eventually(lambda: len(service.gateways.observe()[0].healthy_since_s) == 2, within_s=5)
    assert (await operations.move("r1", "g2")).moves == (Move("r1", "g1", "g2"),)
    await ordered(service, "r1", "g2", "g1")
    await chassis.claim(BINDING.format("r1"), "g2")
    await eventually(lambda: history(service)[-1:] == [("r1", "g1", "g2", "move")], within_s=5)
    assert (await operations.view()).routers[0].preferred == "g2"
    assert (await operations.move("r1", "g2")).moves == ()
    with pytest.raises(UserError):
        await operations.move("nobody", "g2")
    await service.store.delete([Key("Router", "r1")])
    await eventually(lambda: service.store.state.homes == {}, within_s=5)


async def test_move_to_an_unhealthy_gateway_happens_once_it_is_healthy(
    service: ControllerService, chassis: Chassis
) -> None:
    await declare(service, r1="{failback: manual}")
    await chassis.claim(BINDING.format("r1"), "g1")
    for wrong in ({"held": True}, {"controller": "not connected"}):
        await chassis.report("g2", **wrong)
        await eventually(lambda: set(service.gateways.observe()[0].healthy_since_s) == {"g1"}, within_s=5)
    operations = GatewayOperations(service)
    assert (await operations.move("r1", "g2", force=True)).moves == (Move("r1", "g1", "g2"),)

    async def is_home() -> bool:
        return (await operations.view()).routers[0].preferred == "g2"

    await eventually(is_home, within_s=5)
    assert order(service, "r1") == ["g1", "g2"]
    await chassis.report("g2")
    await ordered(service, "r1", "g2", "g1")


async def test_move_to_the_gateway_that_has_taken_over_makes_it_the_preferred_one(
    service: ControllerService, chassis: Chassis
) -> None:
    await declare(service, r1="{failback_delay_s: 1}")
    await chassis.claim(BINDING.format("r1"), "g1")
    await chassis.report("g1", controller="not connected")
    operations = GatewayOperations(service)
    await eventually(lambda: set(service.gateways.observe()[0].healthy_since_s) == {"g2"}, within_s=5)
    await chassis.claim(BINDING.format("r1"), "g2")
    await ordered(service, "r1", "g2", "g1")

    assert (await operations.move("r1", "g2")).moves == ()

    async def is_preferred() -> bool:
        return (await operations.view()).routers[0].preferred == "g2"

    await eventually(is_preferred, within_s=5)


@pytest.mark.parametrize("facts", [{"held": True}, BUSY], ids=["starting", "busy"])
async def test_drain_waits_for_a_gateway_that_is_about_to_be_ready(
    service: ControllerService, chassis: Chassis, facts: dict[str, object]
) -> None:
    await declare(service, r1="{failback: manual}")
    await chassis.claim(BINDING.format("r1"), "g1")
    await chassis.report("g2", **facts)
    await eventually(lambda: set(service.gateways.observe()[0].healthy_since_s) == {"g1"}, within_s=5)
    drain = asyncio.create_task(GatewayOperations(service).drain("g1"))
    assert not (await asyncio.wait([drain], timeout=1))[0]
    await chassis.report("g2")
    assert (await drain).moves == (Move("r1", "g1", "g2"),)


async def test_transient_claim_is_not_recorded_as_a_change(service: ControllerService, chassis: Chassis) -> None:
    await declare(service, r1="{failback: manual}", r2="{failback: manual}")
    await chassis.claim(BINDING.format("r1"), "g1")
    await eventually(lambda: len(history(service)) == 1, within_s=5)
    await eventually(lambda: "g1" in service.gateways.observe()[0].healthy_since_s, within_s=5)
    for gateway in ("g2", "g1"):
        await chassis.claim(BINDING.format("r1"), gateway)
    await chassis.claim(BINDING.format("r2"), "g2")
    await eventually(lambda: ("r2", "", "g2", "placed") in history(service), within_s=10)
    assert [change for change in history(service) if change[0] == "r1"] == [("r1", "", "g1", "placed")]


async def test_unknown_gateway_health_causes_no_move(service: ControllerService, chassis: Chassis) -> None:
    await declare(service, r1="{failback_delay_s: 1}")
    await chassis.claim(BINDING.format("r1"), "g1")
    await chassis.report("g2", **silent_controller(Activity.SLEEPS))
    operations = GatewayOperations(service)
    await eventually(lambda: set(service.gateways.observe()[0].healthy_since_s) == {"g1"}, within_s=5)
    with pytest.raises(Refused) as refused:
        await operations.drain("g1")
    assert refused.value.code == "last_gateway"
    assert (await operations.drain("g1", force=True)).moves == ()
    await eventually(lambda: service.store.state.drained == {"g1"}, within_s=5)
    assert order(service, "r1") == ["g1", "g2"]
    await chassis.report("g2")
    await ordered(service, "r1", "g2", "g1")


@pytest.mark.parametrize("turns", [True, False])
async def test_handover_holds_the_old_gateway_and_the_senders_until_each_step_is_confirmed(
    service: ControllerService, chassis: Chassis, monkeypatch: pytest.MonkeyPatch, turns: bool
) -> None:
    monkeypatch.setattr(planned_move, "PAUSE_TIMEOUT_S", 30.0)
    monkeypatch.setattr(planned_move, "CLAIM_TIMEOUT_S", 30.0)
    monkeypatch.setattr(planned_move, "SWITCH_TIMEOUT_S", 30.0 if turns else 0.2)
    monkeypatch.setattr(planned_move, "SUPPRESS_TIMEOUT_S", 30.0)
    await begin_nb(service)
    await chassis.register("h1")
    await chassis.report("h1")
    await chassis.refer("r1", "h1", "g2")
    await declare(service, r1="{failback: manual}")
    await chassis.claim(BINDING.format("r1"), "g1")
    await eventually(lambda: len(service.gateways.observe()[0].healthy_since_s) == 2, within_s=15)
    await eventually(lambda: service.gateways.senders(["r1"]) == {"h1", "g2"}, within_s=15)
    await GatewayOperations(service).move("r1", "g2")
    asked = service.store.state.handovers
    await eventually(lambda: sorted(name for name, _ in asked) == ["g1", "h1"], within_s=15)
    assert order(service, "r1") == ["g1", "g2"], "NB must change only after both are held"
    gateway, host = sorted(asked)
    await say(service, "held", gateway, host)
    await ordered(service, "r1", "g2", "g1")
    await chassis.claim(BINDING.format("r1"), "g2")
    await eventually(
        lambda: service.sb.carriers() == {BINDING.format("r1"): "g2", BINDING.format("r2"): None}, within_s=15
    )
    look = Transaction("as northd")
    look.select("NB_Global", columns=("nb_cfg",))

    async def number() -> int:
        return int((await service.nb.client.transact(look, timeout_s=10)).rows(0)[0]["nb_cfg"])

    async def is_raised() -> bool:
        return await number() > 7

    await eventually(is_raised, within_s=15)
    assert set(asked) == {gateway, host}, "g2 has claimed the router but not confirmed its flows"
    await chassis.confirm("g2", await number())
    await eventually(lambda: set(asked) <= {gateway}, within_s=15)
    if turns:
        assert set(asked) == {gateway}, "h1 has not confirmed that it sends to g2"
        await chassis.confirm("h1", await number())
    look_closer = Transaction("as its agent")
    look_closer.select("Handover", columns=("gateway", "silence"))

    async def is_asked_for_silence() -> bool:
        rows = (await service.store.client.transact(look_closer, timeout_s=10)).rows(0)
        return [(row["gateway"], row["silence"]) for row in rows] == [("g1", {service.gateways.macs()["r1"]})]

    await eventually(is_asked_for_silence, within_s=15)
    assert set(asked) == {gateway}, "g1 has not confirmed that it stopped announcing"
    await say(service, "silent", gateway)
    await eventually(lambda: not asked, within_s=15)


async def test_senders_are_resumed_when_the_pause_of_the_old_gateway_has_ended(
    service: ControllerService, chassis: Chassis, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(planned_move, "PAUSE_TIMEOUT_S", 30.0)
    monkeypatch.setattr(planned_move, "CLAIM_TIMEOUT_S", 60.0)
    await begin_nb(service)
    await chassis.register("h1")
    await chassis.report("h1")
    await chassis.refer("r1", "h1")
    await declare(service, r1="{failback: manual}")
    await chassis.claim(BINDING.format("r1"), "g1")
    await eventually(lambda: len(service.gateways.observe()[0].healthy_since_s) == 2, within_s=15)
    await eventually(lambda: service.gateways.senders(["r1"]) == {"h1"}, within_s=15)
    await GatewayOperations(service).move("r1", "g2")
    asked = service.store.state.handovers
    await eventually(lambda: len(asked) == 2, within_s=15)
    gateway, host = sorted(asked)
    await say(service, "held", gateway, host)
    await ordered(service, "r1", "g2", "g1")
    await say(service, "silent", host)
    with pytest.raises(TimeoutError):
        await service.store.wait_for(lambda: len(asked) < 2, timeout_s=1)
    await say(service, "silent", gateway)
    await eventually(lambda: not asked, within_s=15)


async def test_old_gateway_that_is_still_computing_an_earlier_change_is_paused_too(
    service: ControllerService, chassis: Chassis, monkeypatch: pytest.MonkeyPatch
) -> None:
    await begin_nb(service)
    await declare(service, r1="{failback: manual}")
    await chassis.claim(BINDING.format("r1"), "g1")
    await eventually(lambda: len(service.gateways.observe()[0].healthy_since_s) == 2, within_s=15)
    monkeypatch.setattr(readiness, "BEHIND_S", 0.1)
    await chassis.confirm("g1", 0)
    await chassis.report("g1", **BUSY)
    await eventually(lambda: service.gateways.observe()[0].healthy_since_s.keys() == {"g2"}, within_s=15)
    await GatewayOperations(service).move("r1", "g2")
    earlier_numbers = itertools.cycle((-1, 0))

    async def is_paused() -> bool:
        await chassis.confirm("g1", next(earlier_numbers))
        return [name for name, _ in service.store.state.handovers] == ["g1"]

    await eventually(is_paused, within_s=5)


async def test_busy_sender_is_paused_and_does_not_refuse_a_drain(service: ControllerService, chassis: Chassis) -> None:
    await begin_nb(service)
    await chassis.register("h1")
    await chassis.report("h1", **BUSY)
    await chassis.refer("r1", "h1")
    await declare(service, r1="{failback: manual}")
    await chassis.claim(BINDING.format("r1"), "g1")
    await eventually(lambda: len(service.gateways.observe()[0].healthy_since_s) == 2, within_s=15)
    await eventually(lambda: service.gateways.senders(["r1"]) == {"h1"}, within_s=15)
    assert (await GatewayOperations(service).drain("g1")).moves == (Move("r1", "g1", "g2"),)
    await eventually(lambda: sorted(name for name, _ in service.store.state.handovers) == ["g1", "h1"], within_s=15)


async def test_gateway_is_not_paused_before_it_has_installed_the_routers_of_a_failover(
    service: ControllerService, chassis: Chassis, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(planned_move, "RECOMPUTE_TIMEOUT_S", 60.0)
    await begin_nb(service)
    await declare(service, r1="{failback: manual}")
    await chassis.claim(BINDING.format("r1"), "g1")
    await eventually(lambda: len(history(service)) == 1, within_s=15)
    await chassis.register("h1")
    for name in ("g2", "h1"):
        await chassis.report(name, bfd=[{"chassis": "g1", "state": "down"}])
    await eventually(lambda: service.gateways.state.orders.dead == {"g1"}, within_s=15)
    await chassis.claim(BINDING.format("r1"), "g2")
    await ordered(service, "r1", "g2", "g1")
    await chassis.report("g2", "h1")
    await eventually(lambda: len(service.gateways.observe()[0].healthy_since_s) == 2, within_s=15)
    await GatewayOperations(service).move("r1", "g1")
    asked = service.store.state.handovers
    with pytest.raises(TimeoutError):
        await service.store.wait_for(lambda: bool(asked), timeout_s=3)
    for name in ("g1", "g2"):
        await chassis.confirm(name, AHEAD)
    await eventually(lambda: [name for name, _ in asked] == ["g2"], within_s=15)


async def test_next_controller_deletes_the_requests_of_an_interrupted_move(dbs: Databases) -> None:
    async with dbs.candidate("c1") as first:
        await first.store.ready(10)
        await declare(first, r1="{}")
        txn = Transaction("as a controller that is restarted during a move")
        txn.insert("Handover", {"gateway": "g1", "request": 1, "held": True}, uuid=handover_uuid("g1", 1))
        await first.store.client.transact(txn, timeout_s=10)
        await eventually(lambda: first.store.state.handovers, within_s=5)
    async with dbs.candidate("c2") as second:
        await second.store.ready(10)
        await eventually(lambda: second.store.revision and not second.store.state.handovers, within_s=5)


@contextlib.asynccontextmanager
async def active_routers(
    dbs: Databases, service: ControllerService, monkeypatch: pytest.MonkeyPatch, *, routers: int, at_once: int
) -> AsyncIterator[tuple[Chassis, list[str]]]:
    """Yield two gateways with this many routers, and the routers on g1. A drain moves `at_once` of them at a time."""
    monkeypatch.setattr(waiting_moves, "BATCH_SIZE", at_once)
    monkeypatch.setattr(planned_move, "PAUSE_TIMEOUT_S", 0.1)
    monkeypatch.setattr(planned_move, "CLAIM_TIMEOUT_S", 60.0)
    names = [f"r{number:02}" for number in range(routers)]
    async with Chassis(dbs, *map(BINDING.format, names)) as chassis:
        await chassis.register("g1", "g2")
        await chassis.report("g1", "g2")
        await begin_nb(service)
        await chassis.confirm("g2", AHEAD)
        await declare(service, **dict.fromkeys(names, "{failback: manual}"))
        at = {name: order(service, name)[0] for name in names}
        for name in names:
            await chassis.claim(BINDING.format(name), at[name])
        await eventually(lambda: len(service.gateways.observe()[0].healthy_since_s) == 2, within_s=15)
        await eventually(lambda: len(history(service)) == len(names), within_s=15)
        yield chassis, [name for name in names if at[name] == "g1"]


async def test_many_planned_moves_are_done_in_groups(
    dbs: Databases, service: ControllerService, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with active_routers(dbs, service, monkeypatch, routers=20, at_once=8) as (chassis, leaving):
        await GatewayOperations(service).drain("g1")
        moving, groups = set(leaving), list[int]()
        while moving:
            moved = await eventually(lambda: {name for name in moving if order(service, name)[0] == "g2"}, within_s=15)  # noqa: B023
            for name in moved:
                await chassis.claim(BINDING.format(name), "g2")
            groups.append(len(moved))
            moving -= moved
        assert groups == [8, 2]


@pytest.mark.long
async def test_new_declarations_do_not_wait_for_moves_of_other_routers(
    dbs: Databases, service: ControllerService, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def moves(name: str) -> None:
        await eventually(lambda: order(service, name)[0] == "g2", within_s=15)

    def is_written() -> bool:
        return service.nb.last_control.revision == service.store.revision

    async with active_routers(dbs, service, monkeypatch, routers=8, at_once=1) as (chassis, leaving):
        await GatewayOperations(service).drain("g1")
        first, second, third, last = leaving
        await moves(first)
        await service.store.apply(documents("{kind: Network, name: web, spec: {cidr: 10.1.0.0/24}}"))
        await chassis.claim(BINDING.format(first), "g2")
        await eventually(is_written, within_s=15)
        assert order(service, last)[0] == "g1"

        await service.store.apply(documents(ROUTER.format(name=last, gateways="{failback_delay_s: 600}")))
        await chassis.claim(BINDING.format(second), "g2")
        await moves(third)
        assert not is_written(), "NB does not have the last router's new spec yet"
        await chassis.claim(BINDING.format(third), "g2")
        await eventually(is_written, within_s=15)
        assert order(service, last)[0] == "g2"


async def test_history_includes_the_outage_that_agents_report(service: ControllerService, chassis: Chassis) -> None:
    await declare(service, r1="{failback: manual}")
    mac = service.gateways.macs()["r1"]
    await chassis.claim(BINDING.format("r1"), "g1")
    await eventually(lambda: len(history(service)) == 1, within_s=10)
    await chassis.claim(BINDING.format("r1"), "g2")
    claim = {"taken_ms": int(1000 * time.time()), "state": "answered", "answered_ms": 9, "lost": {"g1": 12}}
    await chassis.report("g2", outside={"claims": {mac: claim}, "released": {}})

    def latest() -> dict[str, object]:
        changes = sorted(service.store.state.gateway_changes.values(), key=lambda change: change.at_ms)
        return changes[-1].to_json()

    await eventually(lambda: latest()["outside"] == "answered", within_s=15)
    detect_ms = service.gateways.detect_ms
    recorded = latest()
    assert (recorded["cause"], recorded["detected_ms"], recorded["outage_ms"]) == (
        "failover",
        detect_ms,
        detect_ms + 12 + 9,
    )
    # A restarted agent has forgotten the change, but the history keeps it.
    await chassis.report("g2", outside={"claims": {}, "released": {}})
    await chassis.claim(BINDING.format("r1"), "g1")
    await chassis.report("g1", outside={"claims": {mac: {"taken_ms": claim["taken_ms"], "state": "waiting"}}})
    await eventually(lambda: latest()["outside"] == "waiting", within_s=15)
    assert recorded in [change.to_json() for change in service.store.state.gateway_changes.values()]
