"""During an orderly shutdown, a host hands over its routers and leaderships before it powers off."""

import json
import time

import pytest
from tests.lab.cluster.site import CENTRALS, FLOATING, FULL, OUTSIDE, ROUTERS, RunningCluster
from tests.waiting import eventually_sync

from ovenbird.model.layout import Layout
from ovenbird_lab.drill.load.load import Load, Stream
from ovenbird_lab.drill.record.outage import largest
from ovenbird_lab.lab.faults import PowerOff

pytestmark = [pytest.mark.lab, pytest.mark.topology(FULL)]

LAYOUT = Layout()
STREAMS = [
    Stream(name="snat", node="n1", workload="vm1", target=OUTSIDE),
    Stream(name="from-outside", node="outside", workload="", target=FLOATING),
]
BFD_MS = 600
"""The minimum outage of an unplanned gateway failure with `timers: normal`."""


def shut_down(site: RunningCluster, host: str) -> PowerOff:
    """Do what the package's units do at shutdown, and return the fault that cuts the power."""
    node = site.lab.node(host)
    node.run(["touch", str(LAYOUT.shutdown_request)], timeout_s=10).checked()
    eventually_sync(lambda: node.path(str(LAYOUT.handed_over)).exists(), within_s=20)
    return PowerOff(lab=site.lab, node=host)


def test_gateway_hands_over_its_routers_and_they_fail_back_automatically(breakable: RunningCluster) -> None:
    site = breakable
    gateway = site.active("r1")
    with Load(site.lab, STREAMS, interval_ms=20) as load:
        assert load.wait_flowing(timeout_s=60) == ()
        off = shut_down(site, gateway)
        assert gateway not in {site.active(router) for router in ROUTERS}
        off.inject()
        eventually_sync(lambda: site.status()["verdict"] == "degraded", within_s=30)
        end_ns = time.time_ns()
        records = load.stop()[0]
    for record in records:
        assert len(record.received) > 50
        assert largest(record, record.received[0][1], end_ns).ms < BFD_MS, record.name
    off.heal()
    eventually_sync(lambda: site.active("r1") == gateway, within_s=60)


def test_central_host_transfers_database_leadership_and_northd_before_it_powers_off(breakable: RunningCluster) -> None:
    site = breakable
    leader = site.status()["databases"]["nb"]["leader"]
    off = shut_down(site, leader)
    shown = site.status()
    assert {one["leader"] for one in shown["databases"].values()} <= set(CENTRALS) - {leader}
    eventually_sync(lambda: site.facts(leader)["northd"] == "standby", within_s=10)
    off.inject()
    done = site.cli("apply", "-f", "-", "-o", "json", given="kind: Network\nname: since\nspec: {cidr: 10.9.0.0/24}\n")
    assert done.status == 0, done.err
    assert json.loads(done.out)["changes"][0]["action"] == "create"
    site.delete(("Network", "since"))
