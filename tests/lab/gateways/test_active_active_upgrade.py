"""What an upgrade does to the active-active routers of earlier versions."""

import json
import shutil
from functools import partial
from pathlib import Path

import pytest
from tests.daemons.hosts.upgrade_support import source_of
from tests.interfaces.command import ovenbird
from tests.lab.cluster.site import ping
from tests.lab.gateways.replication_support import lost
from tests.lab.hosts.upgrade_support import install
from tests.lab.labs import Topology, await_healthy
from tests.waiting import eventually_sync

from ovenbird.model.errors import Refused
from ovenbird_lab.drill.connections.run import DRAIN, run_event
from ovenbird_lab.drill.connections.site import (
    BALANCER,
    COMPUTE,
    LAB_FILE,
    OUTSIDE,
    ROUTER,
    UPSTREAM,
    UPSTREAM6,
    WORKLOADS,
    Site,
    open_cases,
    prepared_site,
)
from ovenbird_lab.drill.connections.traffic import PORT
from ovenbird_lab.drill.load.testbed import document
from ovenbird_lab.lab import node as lab_node
from ovenbird_lab.lab.lab import Lab

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(900),
    pytest.mark.destructive,
    pytest.mark.topology(Topology.of(LAB_FILE, agents=False)),
]

WITH_GATEWAY_ROUTERS, WITH_POLICY_BY_PORT = "2bf283df", "d29fab43"
INTERNAL = "192.168.1.80"
TABLES = ("Logical_Router", "Logical_Router_Port", "Logical_Router_Static_Route", "Logical_Router_Policy", "NAT")
COUNT = 100


def router_rows(site: Site) -> set[str]:
    listings = (site.lab.node("c1").run(["ovn-nbctl", "--format=csv", "list", table]).checked() for table in TABLES)
    aging = 'mac_binding_age_threshold=""30""'  # an upgrade removes it
    lines = (line for listing in listings for line in listing.stdout.splitlines())
    return {line.replace(f", {aging}", "").replace(f'"{{{aging}}}"', "{}") for line in lines}


def switch_ports(site: Site) -> list[str]:
    return site.lab.node("c1").run(["ovn-nbctl", "lsp-list", f"{ROUTER}_transit"]).checked().stdout.splitlines()


def unconverted(site: Site) -> list[str]:
    findings = site.api.get("/v1/check")["findings"]
    return [finding["subject"] for finding in findings if finding["rule"] == "router.controller_failover"]


def with_failover(site: Site, failover: str) -> dict[str, object]:
    spec = site.api.get(f"/v1/objects/Router/{ROUTER}")["spec"]
    return document("Router", ROUTER, spec | {"gateways": spec["gateways"] | {"failover": failover}})


def upgrade(site: Site, host: str) -> None:
    install(site.lab.node(host), None)
    query = json.dumps(["Ovenbird", {"op": "select", "table": "Node", "where": [["name", "==", host]]}])
    read_report = partial(site.lab.node("c1").run, ["ovsdb-client", "query", "unix:/run/ovenbird/db.sock", query])
    eventually_sync(lambda: "reads_router_failover" in read_report().stdout, within_s=60, every_s=0.5)
    site.wait_healthy()


def declare_second_router(site: Site) -> bool:
    """Create and delete another router, and return whether it would fail over by BFD."""
    site.apply(document("Router", "second", {"external": {"network": "public"}, "gateways": {"mode": "active-active"}}))
    assigned = site.api.get("/v1/objects/Router/second")["assigned"]
    site.api.post("/v1/delete", {"objects": [{"kind": "Router", "name": "second"}]})
    return assigned.get("bfd_failover", False)


def await_traffic(site: Site) -> None:
    """The two workloads have consecutive addresses, so each uses another gateway port."""
    for workload in map(site.lab.node(COMPUTE).workload, WORKLOADS):
        for address in (UPSTREAM, UPSTREAM6):
            eventually_sync(partial(ping, workload, address), within_s=30)


def site_with_version(lab: Lab, commit: str, tmp_path: Path) -> Site:
    old = Path("/run") / source_of(commit, tmp_path).name
    for node in lab.nodes.values():
        shutil.copytree(tmp_path / old.name, node.path(str(old)))
    environment = {**lab_node.environment(), "PYTHONPATH": str(old)}
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(lab_node, "environment", lambda: environment)
        lab.start_cluster()
    await_healthy(lab)
    site = prepared_site(lab, "active-active")
    site.spread()
    return site


def test_upgrade_announces_the_rerouting_and_keeps_the_load_balancers(lab: Lab, tmp_path: Path) -> None:
    site = site_with_version(lab, WITH_POLICY_BY_PORT, tmp_path)
    listeners = [{"port": PORT, "targets": [{"port": name} for name in site.targets]}]
    site.apply(document("LoadBalancer", "internal", {"network": "blue", "address": INTERNAL, "ports": listeners}))
    site.api.post("/v1/wait", {"timeout_s": 30}, timeout_s=40)
    plan = partial(ovenbird, "upgrade", "plan", server=lab.central_sockets()[0])
    assert f"outbound connections of the active-active routers {ROUTER} break once" in plan().out

    with site.endpoints() as endpoints:
        endpoints["vm1"].open("internal", INTERNAL, 20, first_port=20_000)
        endpoints[OUTSIDE].open("external", BALANCER, 20, first_port=21_000)
        endpoints[OUTSIDE].open("external-udp", BALANCER, 20, first_port=22_000, protocol="udp")
        for host in ("c1", "g1", "g2", COMPUTE):
            upgrade(site, host)
        eventually_sync(lambda: any("__neighbors" in line for line in switch_ports(site)), within_s=20)
        site.api.post("/v1/wait", {"timeout_s": 30}, timeout_s=40)
        assert lost(endpoints) == {}
    assert "break once" not in plan().out
    assert not any("tcp.src[" in row for row in router_rows(site))
    await_traffic(site)


def test_upgrade_keeps_rows_and_connections_until_the_router_is_converted(lab: Lab, tmp_path: Path) -> None:
    site = site_with_version(lab, WITH_GATEWAY_ROUTERS, tmp_path)
    rows, placement = router_rows(site), site.placement()
    assert any("r1_watch" in row for row in rows)

    with site.endpoints() as endpoints:
        open_cases(endpoints, COUNT)  # some of them receive data all the time
        for host in ("c1", "g1", "g2"):
            upgrade(site, host)
        with pytest.raises(Refused, match=f"newer version of Ovenbird on {COMPUTE}"):
            site.apply(with_failover(site, "bfd"))
        assert not declare_second_router(site)
        upgrade(site, COMPUTE)
        assert declare_second_router(site)
        assert lost(endpoints) == {}
    eventually_sync(lambda: router_rows(site) == rows, within_s=20)
    assert (site.placement(), unconverted(site)) == (placement, [f"Router/{ROUTER}"])

    site.apply(with_failover(site, "bfd"))
    eventually_sync(lambda: not any("r1_watch" in row for row in router_rows(site)), within_s=20)
    site.wait_healthy()
    await_traffic(site)
    assert (site.placement(), unconverted(site)) == (placement, [])
    outcomes = run_event(site, DRAIN, "planned", connections=COUNT, idle_s=0)
    assert [failure for outcome in outcomes for failure in outcome.failures()] == []

    site.apply(with_failover(site, "controller"))
    eventually_sync(lambda: router_rows(site) == rows, within_s=20)
    site.wait_healthy()
    await_traffic(site)
