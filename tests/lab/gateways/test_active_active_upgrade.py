"""What an upgrade does to the active-active routers that consist of gateway routers, and to a standby."""

import shutil
from functools import partial
from pathlib import Path

import pytest
from tests.daemons.hosts.upgrade_support import source_of
from tests.interfaces.command import ovenbird
from tests.lab.cluster.site import ping
from tests.lab.gateways.replication_support import lost
from tests.lab.gateways.takeover_support import events
from tests.lab.hosts.upgrade_support import install
from tests.lab.labs import Topology, await_healthy
from tests.releases import LAST_RELEASE
from tests.waiting import eventually_sync

from ovenbird.host.gateways.takeover.standby import PREPARED
from ovenbird.host.replication.installer import STREAM_ENDED
from ovenbird_lab.drill.connections.run import DRAIN, run_event
from ovenbird_lab.drill.connections.site import (
    COMPUTE,
    LAB_FILE,
    ROUTER,
    UPSTREAM,
    UPSTREAM6,
    WORKLOADS,
    Site,
    open_cases,
    prepared_site,
)
from ovenbird_lab.drill.load.testbed import document
from ovenbird_lab.lab import node as lab_node
from ovenbird_lab.lab.lab import Lab

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(900),
    pytest.mark.destructive,
    pytest.mark.topology(Topology.of(LAB_FILE, agents=False)),
]

TABLES = ("Logical_Router", "Logical_Router_Port", "Logical_Router_Static_Route", "Logical_Router_Policy", "NAT")
COUNT = 100


def router_rows(site: Site) -> set[str]:
    listings = (site.lab.node("c1").run(["ovn-nbctl", "--format=csv", "list", table]).checked() for table in TABLES)
    return {line for listing in listings for line in listing.stdout.splitlines()}


def with_failover(site: Site, failover: str) -> dict[str, object]:
    spec = site.api.get(f"/v1/objects/Router/{ROUTER}")["spec"]
    return document("Router", ROUTER, spec | {"gateways": spec["gateways"] | {"failover": failover}})


def await_traffic(site: Site) -> None:
    """The two workloads have consecutive addresses, so each uses another gateway port."""
    for workload in map(site.lab.node(COMPUTE).workload, WORKLOADS):
        for address in (UPSTREAM, UPSTREAM6):
            eventually_sync(partial(ping, workload, address), within_s=30)


def site_of_last_release(lab: Lab, tmp_path: Path, mode: str) -> Site:
    old = Path("/run") / source_of(LAST_RELEASE, tmp_path).name
    for node in lab.nodes.values():
        shutil.copytree(tmp_path / old.name, node.path(str(old)))
    environment = {**lab_node.environment(), "PYTHONPATH": str(old)}
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(lab_node, "environment", lambda: environment)
        lab.start_cluster()
    await_healthy(lab)
    return prepared_site(lab, mode)


def test_upgrade_names_the_router_and_converts_it_with_its_addresses_and_gateways(lab: Lab, tmp_path: Path) -> None:
    site = site_of_last_release(lab, tmp_path, "active-active")
    site.spread()
    site.apply(with_failover(site, "controller"))
    eventually_sync(lambda: any("r1_watch" in row for row in router_rows(site)), within_s=20)
    site.wait_healthy()
    await_traffic(site)
    placement, assigned = site.placement(), site.api.get(f"/v1/objects/Router/{ROUTER}")["assigned"]

    with site.endpoints() as endpoints:
        open_cases(endpoints, COUNT)  # some of them receive data all the time
        for host in ("g1", "g2", COMPUTE):
            install(lab.node(host))
            site.wait_healthy()
        assert lost(endpoints) == {}
    lab.node("c1").run(["ovenbird", "pause", "--reason", "to read the plan"]).checked()
    install(lab.node("c1"))
    plan = partial(ovenbird, "upgrade", "plan", server=lab.central_sockets()[0])
    eventually_sync(lambda: f"the active-active routers {ROUTER} lose their connections" in plan().out, within_s=30)

    lab.node("c1").run(["ovenbird", "resume"]).checked()
    eventually_sync(lambda: not any("r1_watch" in row for row in router_rows(site)), within_s=20)
    site.wait_healthy()
    await_traffic(site)
    assert "lose their connections" not in plan().out
    assert site.api.get(f"/v1/objects/Router/{ROUTER}")["assigned"] == assigned | {"bfd_failover": True}
    assert site.placement() == placement
    outcomes = run_event(site, DRAIN, "planned", connections=COUNT, idle_s=0)
    assert [failure for outcome in outcomes for failure in outcome.failures()] == []


def test_upgraded_standby_does_not_ask_an_older_gateway_for_its_flows(lab: Lab, tmp_path: Path) -> None:
    """That gateway would close the replication stream from the standby each time."""
    active = site_of_last_release(lab, tmp_path, "active-standby").active()
    (standby,) = map(lab.node, {"g1", "g2"} - {active})
    install(standby)
    eventually_sync(lambda: any(each["left_to_ovn"] for each in events(standby, PREPARED)), within_s=10)
    assert [each for each in events(lab.node(active), STREAM_ENDED) if "invalid message" in each["error"]] == []
    install(lab.node(active))
    eventually_sync(lambda: events(standby, PREPARED)[-1]["ports"], within_s=10)
