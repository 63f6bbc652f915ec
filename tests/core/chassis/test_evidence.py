"""A host is healthy only with every measurement that its roles require."""

from dataclasses import replace

import pytest

from ovenbird.model.cluster import Host, Role
from ovenbird.model.reports.facts import (
    CheckResult,
    DaemonReport,
    GatewayHealthReport,
    HostFacts,
    SouthboundReport,
    State,
)
from ovenbird.plan.chassis.evidence import Grace, missing_evidence

OK, RUNS = CheckResult(State.OK), DaemonReport(pid=1, alive=True)
COMPUTE = Host(name="n1", address="10.0.0.1", roles=frozenset({Role.COMPUTE}), uplinks={"ext": "eth1"})
GATEWAY = replace(COMPUTE, roles=frozenset({Role.GATEWAY}))
COMPLETE = HostFacts(
    daemons={"ovs-vswitchd": RUNS, "ovn-controller": RUNS},
    controller="connected",
    switch={"flows": OK, "uplink of ext": OK},
    fitness=GatewayHealthReport(physnets={"ext": {"uplink": OK, "bridge": OK}}),
    southbound=SouthboundReport(works_alone=True),
)


@pytest.mark.parametrize(
    ("host", "changes", "missing"),
    [
        (COMPUTE, {}, set()),
        (GATEWAY, {}, set()),
        (COMPUTE, {"daemons": {"ovs-vswitchd": DaemonReport(pid=1)}}, {"ovs-vswitchd"}),
        (COMPUTE, {"controller": "unknown"}, {"ovn-controller"}),
        (COMPUTE, {"switch": {}}, {"flows", "uplink of ext"}),
        (COMPUTE, {"switch": {"flows": OK, "uplink of ext": CheckResult(State.BAD)}}, set()),
        (GATEWAY, {"fitness": GatewayHealthReport()}, {"uplink of ext", "bridge of ext"}),
        (GATEWAY, {"southbound": None}, {"failover without the central hosts"}),
    ],
)
def test_missing_evidence_depends_on_the_roles(host, changes, missing):
    assert missing_evidence(host, replace(COMPLETE, **changes)).keys() == missing


def test_the_grace_period_starts_again_after_a_measurement():
    grace, missing = Grace(15), {"flows": "why"}
    steps = [(missing, 0), (missing, 14), ({}, 15), (missing, 16), (missing, 30), (missing, 31)]
    assert [grace.overdue(*step) for step in steps] == [{}, {}, {}, {}, {}, missing]


ALONE = "failover without the central hosts"


@pytest.mark.parametrize(
    ("changes", "missing"),
    [
        ({"daemons": {"ovs-vswitchd": DaemonReport(pid=1)}}, {"ovs-vswitchd": "no response on its control socket"}),
        ({"daemons": {"ovs-vswitchd": DaemonReport(pid=1, activity="it computes")}}, {"ovs-vswitchd": "it computes"}),
        ({"daemons": {"ovn-northd": DaemonReport(pid=1)}, "switch": {}}, {}),
        ({"controller": "unknown"}, {"ovn-controller": "it does not report whether it is connected to SB"}),
        ({"switch": {}}, {"flows": "not measured yet"}),
        ({"southbound": None}, {ALONE: "not measured yet"}),
        ({"southbound": SouthboundReport(why="the relay is starting")}, {ALONE: "the relay is starting"}),
    ],
)
def test_status_says_why_evidence_is_missing(changes, missing):
    assert missing_evidence(GATEWAY, replace(COMPLETE, **changes)) == missing
