"""The controller goes on deciding while it plans a large change. The databases are real, and the chassis simulated."""

# ruff: noqa: F811 - the tests use imported fixtures

import errno
import os
import signal
from dataclasses import dataclass
from pathlib import Path

import pytest
from tests.controller_bench import documents, network, port
from tests.daemons.gateways.drain_support import BINDING, ROUTER, begin_nb, chassis, declare, order, ordered, service  # noqa: F401
from tests.gateway_bench import AHEAD
from tests.waiting import eventually, eventually_sync

from ovenbird.controller.events import DRIFT_REPAIRED
from ovenbird.controller.gateways.operations import GatewayOperations
from ovenbird.controller.reconcile import new_ports, planner, reconcile
from ovenbird.model.cluster import Database
from ovenbird.plan.objects.rows import row_uuid

pytestmark = [pytest.mark.daemons, pytest.mark.databases(size=1, only=tuple(Database))]

PORTS = 30
LARGE = documents(network("blue", "10.0.0.0/24"), *(port(f"vm{n}", "blue") for n in range(PORTS)))
EDITED = documents(ROUTER.format(name="r1", gateways="{failback_delay_s: 600}"))


@dataclass
class Planners:
    """The child processes. None gets past the last port before `release`."""

    directory: Path

    def started(self):
        return len(list(self.directory.glob("planner-*")))

    def release(self):
        (self.directory / "released").touch()

    def kill(self):
        for file in self.directory.glob("planner-*"):
            os.kill(int(file.name.removeprefix("planner-")), signal.SIGKILL)

    def hold(self):
        (self.directory / f"planner-{os.getpid()}").touch()
        eventually_sync((self.directory / "released").exists, within_s=60)


@pytest.fixture
def planners(monkeypatch, tmp_path):
    found, parent, compile_object = Planners(tmp_path), os.getpid(), planner.compile_object

    def held(key, *rest):
        if os.getpid() != parent and key.name == f"vm{PORTS - 1}":
            found.hold()
        return compile_object(key, *rest)

    monkeypatch.setattr(reconcile, "LARGE_BATCH", PORTS)
    monkeypatch.setattr(planner, "compile_object", held)
    yield found
    found.release()


def uplink(state):
    return {"physnets": {"ext": {"uplink": {"state": state}, "bridge": {"state": "ok"}}}}


async def begin_large_change(service, chassis, planners, *more):
    await begin_nb(service)
    await chassis.report("g1", "g2", fitness=uplink("ok"))
    await declare(service, r1="{failback: manual}")
    await chassis.claim(BINDING.format("r1"), "g1")
    for gateway in ("g1", "g2"):
        await chassis.confirm(gateway, AHEAD)
    await eventually(lambda: len(service.gateways.observe()[0].healthy_since_s) == 2, within_s=10)
    assert order(service, "r1") == ["g1", "g2"]
    await service.store.apply([*LARGE, *more])
    await eventually(planners.started, within_s=10)


async def begin_drain(service):
    await GatewayOperations(service).drain("g1")
    await eventually(lambda: service.reconciler.first_gateway("r1") == "g2", within_s=10)


async def ports_in_nb(dbs):
    return sum(name.startswith("vm") for name in await dbs.workload_ports())


async def require_whole_change(dbs, service):
    await eventually(lambda: service.nb.last_control.revision == service.store.revision, within_s=15)
    assert await ports_in_nb(dbs) == PORTS
    assert not service.problems
    assert not service.events.counts[DRIFT_REPAIRED]


async def test_failover_is_written_ahead_of_a_large_change(dbs, service, chassis, planners):
    await begin_large_change(service, chassis, planners)
    await chassis.report("g1", fitness=uplink("bad"))
    await ordered(service, "r1", "g2", "g1")
    assert await ports_in_nb(dbs) == 0
    assert service.nb.last_control.revision < service.store.revision
    planners.release()
    await require_whole_change(dbs, service)
    assert order(service, "r1") == ["g2", "g1"]


async def test_edited_router_is_not_written_without_the_rest_of_its_change(dbs, service, chassis, planners):
    await begin_large_change(service, chassis, planners, *EDITED)
    await chassis.report("g1", fitness=uplink("bad"))
    await ordered(service, "r1", "g2", "g1")
    assert await ports_in_nb(dbs) == PORTS


async def test_router_whose_planned_move_becomes_a_failover_does_not_wait(dbs, service, chassis, planners):
    await begin_large_change(service, chassis, planners)
    await begin_drain(service)
    await chassis.report("g1", fitness=uplink("bad"))
    await ordered(service, "r1", "g2", "g1")
    assert await ports_in_nb(dbs) == 0


async def test_router_waits_for_its_planned_move_although_the_planner_is_killed(dbs, service, chassis, planners):
    await begin_large_change(service, chassis, planners, *EDITED)
    await begin_drain(service)
    seen = []
    service.nb.subscribe(lambda _: seen.append((order(service, "r1")[0], bool(service.store.state.handovers))))
    planners.kill()
    planners.release()
    await ordered(service, "r1", "g2", "g1")
    assert next(is_paused for first, is_paused in seen if first == "g2")


async def test_planned_move_neither_restarts_a_large_change_nor_is_lost_to_it(dbs, service, chassis, planners):
    await begin_large_change(service, chassis, planners)
    await begin_drain(service)
    planners.release()
    await require_whole_change(dbs, service)
    await ordered(service, "r1", "g2", "g1")
    assert planners.started() == 1


async def test_large_change_reaches_nb_although_routers_keep_failing_over(dbs, service, chassis, planners, monkeypatch):
    monkeypatch.setattr(reconcile, "MAX_RESTARTS", 1)
    await begin_large_change(service, chassis, planners)
    await chassis.report("g1", fitness=uplink("bad"))
    await require_whole_change(dbs, service)
    assert (planners.started(), order(service, "r1")) == (1, ["g2", "g1"])


async def test_large_change_reaches_nb_although_no_process_can_be_started(dbs, service, planners, monkeypatch):
    def refuse():
        raise OSError(errno.ENOMEM, "no memory")

    monkeypatch.setattr(os, "fork", refuse)
    await service.store.apply(LARGE)
    await require_whole_change(dbs, service)


async def test_new_ports_are_written_in_parts_and_each_with_its_security_groups(dbs, service, chassis, monkeypatch):
    monkeypatch.setattr(new_ports, "PART", PORTS // 3)
    await begin_nb(service)
    await chassis.report("g1", "g2", fitness=uplink("ok"))
    await declare(service, r1="{failback: manual}")
    seen, uuids = set(), {row_uuid("Logical_Switch_Port", f"vm{n}") for n in range(PORTS)}

    def note(_):
        ports = set(service.nb.index.rows("Logical_Switch_Port")) & uuids
        guarded = {uuid for uuid in ports if any(service.nb.index.lists(uuid))}
        seen.add((len(ports), ports <= guarded, service.nb.last_control.revision > before))

    before = service.store.revision
    service.nb.subscribe(note)
    guarded = (f"{{kind: Port, name: vm{n}, spec: {{network: blue, security_groups: [web]}}}}" for n in range(PORTS))
    await service.store.apply(documents(network("blue", "10.0.0.0/24"), "{kind: SecurityGroup, name: web}", *guarded))
    await require_whole_change(dbs, service)
    assert seen == {(0, True, False), (10, True, False), (20, True, False), (30, True, True)}
