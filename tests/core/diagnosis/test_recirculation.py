"""`check` reports the recirculation limit only where gateway routers, NAT and the userspace datapath meet."""

import pytest
from tests.core.samples import BLUE, FIP1, PUBLIC, R1, VM1, declared

from ovenbird.model.objects.kinds import Router
from ovenbird.plan.capabilities import BASELINE, NB_SCHEMAS, Capabilities
from ovenbird.plan.diagnosis.datapath_limits import recirculation_findings
from ovenbird.plan.objects.inventory import Inventory


@pytest.mark.parametrize(
    ("mode", "others", "gateways", "is_reported"),
    [
        ("gateway-router", [FIP1], ["g1"], True),
        ("active-active", [FIP1], ["g1"], True),
        ("active-standby", [FIP1], ["g1"], False),
        ("active-active", [], ["g1"], False),
        ("active-active", [FIP1], [], False),
    ],
)
def test_recirculation_limit(mode, others, gateways, is_reported) -> None:
    router = declared("r1", Router.model_validate({"external": {"network": "public"}, "gateways": {"mode": mode}}))
    found = list(recirculation_findings(Inventory([PUBLIC, router, BLUE, VM1, *others]), BASELINE, gateways, {"g1"}))
    assert [(each.subject, "Router/r1" in each.message) for each in found] == [("g1", True)] * is_reported


@pytest.mark.parametrize(("workload_host", "findings"), [("g1", 1), ("n1", 0)])
def test_newer_ovn_reaches_the_limit_with_workloads_on_a_gateway(workload_host, findings) -> None:
    view, newer = Inventory([PUBLIC, R1, BLUE, VM1, FIP1]), Capabilities(NB_SCHEMAS["25.03"])
    assert len(list(recirculation_findings(view, newer, ["g1"], {workload_host}))) == findings
