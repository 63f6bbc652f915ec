"""The gateway ports of an active-active router fail over by BFD, and keep their connections."""

import contextlib
import re
from functools import partial
from ipaddress import ip_address

import pytest
from tests.lab.cluster.site import own_address6, ping
from tests.lab.gateways.replication_support import established, lost
from tests.lab.gateways.replication_support import site as site  # noqa: PLC0414 - a fixture
from tests.lab.labs import Topology
from tests.waiting import eventually_sync

from ovenbird.model.layout import Layout
from ovenbird_lab.drill.connections.run import DRAIN, FAILBACK, run_event
from ovenbird_lab.drill.connections.site import (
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
from ovenbird_lab.drill.connections.traffic import PORT, Endpoint
from ovenbird_lab.drill.load.testbed import attach, document, wait_attached
from ovenbird_lab.lab.lab import Lab

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400), pytest.mark.topology(Topology.of(LAB_FILE))]

COUNT = 100
SERVED = {"served1": ("172.16.0.151", "2001:db8::151"), "served4": ("172.16.0.152", "2001:db8::152")}
"""The floating IPs of two workloads, whose names select different gateway ports."""


@pytest.fixture(scope="module")
def running(shared_lab: Lab) -> Site:
    site = prepared_site(shared_lab, "active-active")
    for name, (address, address6) in SERVED.items():
        floating_ip = {"network": "public", "port": name, "address": address, "address6": address6}
        site.apply(document("Port", name, {"network": "blue"}), document("FloatingIP", name, floating_ip))
        attach(site.api, name, COMPUTE)
    wait_attached(site.api, list(SERVED), 60)
    return site


def await_replicas(site: Site, count: int) -> None:
    def are_complete() -> bool:
        ports = site.replication_by_port()
        assert all(port.get("replicated") == port.get("connections", -1) > 0 for port in ports), ports
        assert sum(port["replicated"] for port in ports) >= count, ports
        return True

    eventually_sync(are_complete, within_s=40, every_s=0.5)


def test_connections_survive_a_drain_and_the_failback_but_not_without_replication(site: Site) -> None:
    outcomes = run_event(site, DRAIN, "planned", connections=COUNT, idle_s=0)
    outcomes += run_event(site, DRAIN, "off", connections=COUNT, idle_s=0)
    assert [outcome.event for outcome in outcomes] == [DRAIN, FAILBACK, DRAIN]
    assert [text for outcome in outcomes for text in (*outcome.failures(), *outcome.doubts())] == []
    assert outcomes[2].cases["snat-receiving"].survived == COUNT // 10, "those on the other gateway need no replication"


def test_connections_survive_a_power_loss_the_return_and_a_drain(site: Site) -> None:
    site.set_replication("continuous")
    site.spread()
    first, other = site.active(), site.standby()
    with site.endpoints() as endpoints, contextlib.ExitStack() as stack:
        open_cases(endpoints, COUNT)
        for number, (name, (address, _)) in enumerate(SERVED.items()):
            endpoints[name] = stack.enter_context(contextlib.closing(Endpoint(site.lab.node(COMPUTE).workload(name))))
            endpoints[OUTSIDE].open(f"floating-ip-{name}", address, 10, first_port=30_000 + 10 * number)
        await_replicas(site, COUNT + 10 * len(SERVED))
        site.lab.power_off(first)
        eventually_sync(lambda: set(site.placement().values()) == {other}, within_s=30)
        assert lost(endpoints) == {}
        site.lab.power_on(first)
        site.wait_healthy()
        site.move("move", router=site.first_port(), to=first)
        site.wait_handed_over()
        assert lost(endpoints) == {}
        site.move("drain", node=first)
        site.wait_handed_over()
        assert lost(endpoints) == {}


def test_failover_without_central_hosts_keeps_connections_and_floating_ips(site: Site) -> None:
    site.set_replication("continuous")
    site.spread()
    first, other = site.active(), site.standby()
    with site.endpoints() as endpoints:
        site.lab.power_off("c1")
        eventually_sync(site.lab.node(other).path(f"{Layout().southbound_copy}.sock").exists, within_s=30, every_s=0.5)
        open_cases(endpoints, COUNT)
        eventually_sync(lambda: established(site, other) == established(site, first), within_s=30, every_s=0.5)
        site.lab.power_off(first)
        for address in (address for addresses in SERVED.values() for address in addresses):
            eventually_sync(partial(ping, site.lab.outside, address), within_s=30)
        assert lost(endpoints) == {}


def test_workloads_reach_the_floating_ips_of_both_gateway_ports(site: Site) -> None:
    site.spread()
    compute = site.lab.node(COMPUTE)
    nat = [site.lab.node("c1").run(["ovn-nbctl", "lr-nat-list", f"{port}_gw"]).stdout for port in site.placement()]
    assert [rows.count("dnat_and_snat") for rows in nat] == [2, 2]
    for name in SERVED:
        own_address6(compute.workload(name))
    for name in (*WORKLOADS, *SERVED):
        for address in (address for addresses in SERVED.values() for address in addresses):
            eventually_sync(partial(ping, compute.workload(name), address), within_s=20)


def test_snat_address_depends_only_on_the_two_addresses(site: Site) -> None:
    """No host, kernel or version may choose another gateway port, because that breaks established connections."""
    router = site.api.get(f"/v1/objects/Router/{ROUTER}")
    snat = {UPSTREAM: [router["assigned"]["address"], *router["assigned"]["others"]], UPSTREAM6: router["addresses6"]}
    expected = {}
    with site.endpoints() as endpoints:
        for number, name in enumerate(WORKLOADS):
            own = site.api.get(f"/v1/objects/Port/{name}")
            for source, target in ((own["assigned"]["address"], UPSTREAM), (own["addresses6"][0], UPSTREAM6)):
                first_port = 20_000 + 100 * number + 50 * (target == UPSTREAM6)
                endpoints[name].open("tcp", target, 32, first_port=first_port)
                endpoints[name].open("udp", target, 4, first_port=first_port + 32, protocol="udp")
                by_address = (int(ip_address(source)) % 8 + int(ip_address(target)) % 8) % 2
                expected |= dict.fromkeys(range(first_port, first_port + 36), snat[target][by_address])
        seen = {}
        for gateway in set(site.placement().values()):
            dump = site.lab.node(gateway).run(["ovs-appctl", "dpctl/dump-conntrack"]).stdout
            replies = re.findall(rf"reply=\(src=[^,]+,dst=([^,]+),sport={PORT},dport=(\d+)\)", dump)
            seen |= {int(port): address for address, port in replies if address in (*snat[UPSTREAM], *snat[UPSTREAM6])}
    assert {port: seen.get(port) for port in expected} == expected
