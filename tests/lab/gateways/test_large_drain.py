"""Drains a gateway with 500 routers. They move in groups, and each group costs the hosts a long recompute."""

import time

import pytest
from bench.failover import READY_S, await_traffic, declare, gather_routers, lab_file
from tests.lab.labs import Topology
from tests.waiting import eventually_sync

from ovenbird.client.client import Client
from ovenbird.host.chassis.ovn_controller.pause import NOT_PAUSED
from ovenbird.host.gateways.announcing.announcer import ANNOUNCED
from ovenbird_lab.drill.catalogue.many_routers import PLANNED_MS
from ovenbird_lab.drill.load.load import Load
from ovenbird_lab.drill.record.outage import largest

ROUTERS = 500
pytestmark = [
    pytest.mark.lab,
    pytest.mark.quiet,
    pytest.mark.topology(Topology.of(lab_file(ROUTERS))),
    pytest.mark.timeout(900),
]


@pytest.mark.destructive
def test_old_gateway_lets_go_of_each_group_before_the_next_one_moves(lab):
    gather_routers(lab)
    api = Client(lab.central_sockets())
    streams = declare(api, ROUTERS)
    old = gather_routers(lab)
    log = lab.node(old).logs()["agent"]

    def is_drained():
        return not any(one["carries"] for one in api.get("/v1/gateways")["gateways"] if one["name"] == old)

    with Load(lab, streams, 0, interval_ms=20) as load:
        await_traffic(lab, streams, 6)
        logged, start_ns = len(log.read_text()), time.time_ns()
        api.post("/v1/gateways/drain", {"node": old, "force": True})
        eventually_sync(is_drained, within_s=READY_S, every_s=2)
        await_traffic(lab, streams, 4)
        end_ns, records = time.time_ns(), load.stop()[0]
    gaps_ms = [round(largest(one, start_ns, end_ns).ms) for one in records]
    mishaps = [line for line in log.read_text()[logged:].splitlines() if ANNOUNCED in line or NOT_PAUSED in line]
    print("gaps_ms", gaps_ms, "took_s", (end_ns - start_ns) // 10**9)  # noqa: T201 - `pytest -rP` shows it
    assert mishaps == []
    assert max(gaps_ms) < PLANNED_MS
