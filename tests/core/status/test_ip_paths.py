"""What the status says about the gateways' IP probes."""

from dataclasses import replace

import pytest
from tests.core.status.test_health import healthy

from ovenbird.model.reports.facts import GatewayHealthReport, HostFacts
from ovenbird.model.reports.ip_paths import IpPath
from ovenbird.model.reports.loss import Loss
from ovenbird.plan.status.assessment import evaluate_health
from ovenbird.plan.status.observation import Report

PATH = "next hop of public"
WORKING = IpPath(target="192.0.2.254", is_active=True, is_answered=True, has_answered=True)
STOPPED = replace(WORKING, is_answered=False, is_silent=True)
NEVER = replace(STOPPED, has_answered=False)
LIMITED = replace(WORKING, is_answered=False, loss=Loss(60, 50, 70))


def findings(**paths_by_gateway):
    reports = {}
    for gateway, paths in paths_by_gateway.items():
        fitness = GatewayHealthReport(physnets={"ext": {}}, ip_paths=paths)
        reports[gateway] = Report(facts=HostFacts(fitness=fitness), host_now_s=0)
    health = evaluate_health(healthy(reports=reports))
    return [(finding.rule, finding.subject) for finding in (*health.reasons, *health.warnings)]


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        (WORKING, IpPath(), []),
        (STOPPED, WORKING, [("gateway.no_forwarding", "g1")]),
        (replace(STOPPED, is_active=False), WORKING, [("gateway.no_forwarding", "g1")]),
        (LIMITED, WORKING, [("gateway.no_forwarding", "g1")]),
        (STOPPED, STOPPED, [("network.no_reply", "public")]),
        (NEVER, IpPath(), [("network.not_verified", "public")]),
        (LIMITED, LIMITED, [("network.not_verified", "public")]),
    ],
)
def test_each_cause_is_one_finding(first, second, expected):
    assert findings(g1={PATH: first}, g2={PATH: second}) == expected
