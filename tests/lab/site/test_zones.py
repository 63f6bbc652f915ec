"""A zone with the database leaders and two gateways loses power."""

import json
import time

import pytest
from tests.lab.cluster.site import RunningCluster
from tests.lab.gateways.replication_support import await_replicas, lost
from tests.lab.guest_events import shell
from tests.lab.labs import Topology
from tests.waiting import eventually_sync

from ovenbird_lab.drill.connections.site import UPSTREAM, open_cases, prepared_site
from ovenbird_lab.drill.load.load import Load, Stream
from ovenbird_lab.drill.load.testbed import document
from ovenbird_lab.drill.record.outage import largest
from ovenbird_lab.lab.lab import Lab

LAB_FILE = """
tunnel_network: 10.97.0.0/24
outside: [{address: 172.16.0.254/24}, {address: "2001:db8::fe/64"}]
nodes:
  - {name: c1, roles: [central, gateway], zone: a}
  - {name: g1, roles: [gateway], zone: a}
  - {name: g2, roles: [central, gateway], zone: b}
  - {name: n1, roles: [central, compute], zone: c}
"""
pytestmark = [pytest.mark.lab, pytest.mark.timeout(900), pytest.mark.topology(Topology.of(LAB_FILE))]


@pytest.fixture(scope="module")
def site(shared_lab: Lab):
    return prepared_site(shared_lab)


def test_check_predicts_the_loss_of_zones_and_hosts(site) -> None:
    cli = RunningCluster(site.lab).cli
    one = cli("check", "--without", "a", "-o", "json")
    assert (one.status, json.loads(one.out)["hosts"]) == (0, ["c1", "g1"])
    two = cli("check", "--without", "a", "--without", "g2")
    assert two.status == 4
    assert all(text in " ".join(two.out.split()) for text in ("too few for quorum", "no other gateway is up"))
    assert "no host or zone d" in cli("check", "--without", "a,d").err
    assert "zone." not in cli("check").out
    site.apply(document("Router", "zoned", {"external": {"network": "public"}, "gateways": {"zones": ["a"]}}))
    eventually_sync(lambda: "zone a: it has all gateways of zoned" in cli("check").out, within_s=20)
    RunningCluster(site.lab).delete(("Router", "zoned"))


@pytest.mark.destructive
def test_zone_costs_one_failover_and_no_connection(site, lab: Lab) -> None:
    """The worst case: the survivor's claim of the first router goes to a dead SB member, and the second fails later."""
    site.set_replication("continuous")
    site.apply(document("Router", "r2", {"external": {"network": "public"}, "gateways": {"failback": "manual"}}))
    for router, gateway in (("r1", "g1"), ("r2", "c1")):
        words = ("gateway", "move", router, "--to", gateway, "--wait")
        eventually_sync(lambda words=words: RunningCluster(lab).cli(*words).status == 0, within_s=60)
    for name in ("g2", "n1"):
        connect_to(lab, name, "c1")
    site.wait_healthy()
    limit_ms = RunningCluster(lab).outage_limit_ms()
    stream = Stream(name="snat", node="n1", workload="vm1", target=UPSTREAM)
    with site.endpoints() as endpoints, Load(lab, [stream], interval_ms=25) as load:
        open_cases(endpoints, 30)
        assert await_replicas(site, 30)["standby"] == "g2", RunningCluster(lab).cli("gateway", "list").out
        assert not load.wait_flowing(timeout_s=30)
        start_ns = time.time_ns()
        lab.power_off("c1")
        session = "ovs-vsctl get Interface ovn-c1-0 bfd_status:state"
        eventually_sync(lambda: "down" in shell(lab.node("g2"), session), within_s=10)
        lab.power_off("g1")
        off_ns = time.time_ns()
        eventually_sync(lambda: sum(at_ns > off_ns for _, at_ns in load.received("snat")) > 400, within_s=40)
        end_ns = time.time_ns()
        outage_ms = largest(load.stop()[0][0], start_ns, end_ns).ms
        print("outage_ms", outage_ms)  # noqa: T201
        assert lost(endpoints) == {}
    assert outage_ms < limit_ms


def connect_to(lab: Lab, host: str, member: str) -> None:
    """Reset an ovn-controller's connection to SB until it has chosen this member."""
    node = lab.node(host)

    def has_chosen() -> bool:
        (line,) = eventually_sync(
            lambda: shell(node, "ss -Htnp dport = 6642 | grep ovn-contr || true").splitlines(), within_s=20
        )
        local, remote = line.split()[3:5]
        if remote == f"{lab.node(member).address}:6642":
            return True
        shell(node, f"ss -K src {local}")
        return False

    eventually_sync(has_chosen, within_s=40, every_s=1)
