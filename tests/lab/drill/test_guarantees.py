"""The table of guarantees: each gateway event on each uplink and layout. The results go to reports/guarantees."""

from functools import cache

import pytest
from tests.lab.drill.guarantees_support import RESULTS
from tests.lab.gateways.bgp_support import filtered
from tests.lab.labs import IN_GUEST, Topology
from tests.releases import OPENVSWITCH
from tests.waiting import eventually_sync

from ovenbird.host.wire.ip_probe import IDENTIFIER
from ovenbird.plan.capabilities import keeps_stale_megaflows
from ovenbird_lab.drill.guarantees import testbed
from ovenbird_lab.drill.guarantees.results import publish
from ovenbird_lab.drill.guarantees.run import run_case
from ovenbird_lab.drill.guarantees.site import Site
from ovenbird_lab.drill.guarantees.table import CONDITIONS, EVENTS, LAYOUTS, NO_DATABASES, NORMAL, OTHER_DRAINED, Case
from ovenbird_lab.lab.faults import IpDrop

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]
ROW_IN_CI = "bgp-dedicated", NORMAL


@cache
def lab_of(layout):
    spec = testbed.Testbed(layout).lab_spec("unnamed")
    return pytest.mark.topology(Topology(spec, prepare=lambda lab: Site(lab, layout).prepare()))


def cases_of(layout):
    for condition in CONDITIONS:
        marks = [lab_of(layout)]
        if (layout.name, condition) == ROW_IN_CI:
            marks.append(pytest.mark.ci)
        for event in EVENTS:
            case = Case(layout=layout, condition=condition, event=event)
            if case.applies:
                yield pytest.param(case, id=case.name.replace(" ", "-"), marks=marks)


@pytest.mark.parametrize("case", [case for layout in LAYOUTS.values() for case in cases_of(layout)])
def test_event_and_return_meet_their_expectation(lab, case):
    cells = run_case(Site(lab, case.layout), case)
    publish(cells, RESULTS)
    assert [f"{cell.case.name}: {failure}" for cell in cells for failure in cell.failures()] == []


@pytest.mark.skipif(IN_GUEST or not keeps_stale_megaflows(OPENVSWITCH), reason="this datapath keeps no stale megaflows")
@pytest.mark.parametrize("name", [pytest.param("plain-dedicated", marks=lab_of(LAYOUTS["plain-dedicated"]))])
def test_stale_megaflow_ends_when_a_router_moves(lab, name):
    """One arises only by chance, so the test changes a megaflow's actions without the revalidator's knowledge."""
    site = Site(lab, LAYOUTS[name])
    client, gateway = lab.node("n1").workload("client1"), lab.node("g1")

    def pings(count=1):
        return client.run(["ping", "-q", "-i0.2", f"-c{count}", "-W1", site.testbed.targets["snat"]]).ok

    site.settle()
    eventually_sync(lambda: pings(count=10), within_s=20)
    for line in gateway.run(["ovs-appctl", "dpctl/dump-flows", "-m"]).stdout.splitlines():
        if "in_port(eth1)" in line and "proto=1," in line:
            gateway.run(["ovs-appctl", "dpctl/mod-flow", line.partition(", packets:")[0], "drop"]).checked()
    assert not pings(count=5)
    site.api.post("/v1/gateways/move", {"router": "foreign", "to": "g2", "force": True})
    eventually_sync(pings, within_s=3)


@pytest.mark.destructive
@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=lab_of(LAYOUTS[name])) for name in ("vlan-dedicated", "bgp-dedicated")]
)
def test_only_gateway_with_routers_yields_if_ip_stops_but_not_if_only_its_probes_do(lab, name):
    """Without the databases and without a router on the standby, the only evidence is the traffic itself."""
    site = Site(lab, LAYOUTS[name])
    client, gateway = lab.node("n1").workload("client1"), lab.node("g1")

    def ping(*options):
        return client.run(["ping", "-q", "-i0.2", *options, site.testbed.targets["snat"]], timeout_s=60)

    site.settle()
    with site.under(OTHER_DRAINED):
        with site.under(NO_DATABASES):
            log_start = len(gateway.logs()["agent"].read_text())
            with filtered(lab.outside, "input", f"meta l4proto {{ icmp, icmpv6 }} @th,32,16 {IDENTIFIER} drop"):
                assert " 0% packet loss" in ping("-c60").stdout
            logged = gateway.logs()["agent"].read_text()[log_start:]
            assert '"silent": true' in logged
            assert "uplink.yielded" not in logged
            assert ping("-c15").ok
            drop = IpDrop(lab=lab, node="g1")
            drop.inject()
            assert not ping("-c1", "-W1").ok
            assert ping("-c1", "-w9").ok
            drop.heal()
        site.bring_back()
