"""Drains a gateway with 500 routers. They move in groups, and each group costs the hosts a long recompute."""

import pytest
from bench.failover import DEDICATED, declare, drain, gather_routers, outage
from bench.sites import Site
from tests.lab.labs import Topology

from ovenbird.host.chassis.ovn_controller.pause import NOT_PAUSED
from ovenbird.host.gateways.announcing.announcer import ANNOUNCED
from ovenbird_lab.drill.catalogue.many_routers import PLANNED_MS

SITE = Site(routers=500, is_bare=True)
pytestmark = [
    pytest.mark.lab,
    pytest.mark.quiet,
    pytest.mark.topology(Topology.of(DEDICATED.lab_file(SITE))),
    pytest.mark.timeout(900),
]


@pytest.mark.destructive
def test_old_gateway_lets_go_of_each_group_before_the_next_one_moves(lab):
    streams = declare(lab, SITE)
    old = gather_routers(lab)
    log = lab.node(old).logs()["agent"]
    logged = []

    def begin():
        logged.append(len(log.read_text()))
        drain(lab, old)

    gap = outage(lab, streams, begin)
    mishaps = [line for line in log.read_text()[logged[0] :].splitlines() if ANNOUNCED in line or NOT_PAUSED in line]
    assert mishaps == []
    assert gap.ms < PLANNED_MS, gap
