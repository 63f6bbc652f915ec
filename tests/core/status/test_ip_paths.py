"""What the status says about the gateways' IP probes."""

from dataclasses import replace

import pytest
from tests.core.status.health_support import healthy

from ovenbird.model.reports.facts import GatewayHealthReport, HostFacts
from ovenbird.model.reports.ip_paths import IpPath, describe_failure
from ovenbird.plan.status.assessment import evaluate_health
from ovenbird.plan.status.observation import GatewayHealthView, Report

PATH = "next hop of public"
WORKING = IpPath(target="192.0.2.254", is_active=True, is_answered=True, has_answered=True)
IGNORED = replace(WORKING, is_answered=False, is_silent=True)
STOPPED = replace(IGNORED, is_blocked=True)
NEVER = replace(STOPPED, has_answered=False)
AVOIDED = (GatewayHealthView(name="g1", physnet="ext", bad=(), unfit=describe_failure(STOPPED)),)


def findings(fitness_views, **paths_by_gateway):
    reports = {}
    for gateway, paths in paths_by_gateway.items():
        fitness = GatewayHealthReport(physnets={"ext": {}}, ip_paths=paths)
        reports[gateway] = Report(facts=HostFacts(fitness=fitness), host_now_s=0)
    health = evaluate_health(healthy(reports=reports, fitness=fitness_views))
    return [(finding.rule, finding.subject) for finding in (*health.reasons, *health.warnings)]


@pytest.mark.parametrize(
    ("first", "second", "avoided", "expected"),
    [
        (WORKING, IpPath(), (), []),
        (STOPPED, WORKING, AVOIDED, [("gateway.no_forwarding", "g1")]),
        (replace(STOPPED, is_active=False), WORKING, AVOIDED, [("gateway.no_forwarding", "g1")]),
        (replace(STOPPED, is_active=False), WORKING, (), []),
        (STOPPED, WORKING, (), [("network.no_reply", "public")]),
        (STOPPED, STOPPED, (), [("network.no_reply", "public")]),
        (NEVER, IpPath(), (), [("network.not_verified", "public")]),
        (IGNORED, IGNORED, (), [("network.not_verified", "public")]),
        (IGNORED, WORKING, (), [("network.not_verified", "public")]),
    ],
)
def test_each_cause_is_one_finding(first, second, avoided, expected):
    assert findings(avoided, g1={PATH: first}, g2={PATH: second}) == expected
