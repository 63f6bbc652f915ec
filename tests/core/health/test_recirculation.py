"""`check` reports the recirculation limit only where gateway routers, NAT and the userspace datapath meet."""

from __future__ import annotations

import pytest
from tests.core.samples import BLUE, FIP1, PUBLIC, VM1, declared

from ovenbird.model.objects import Router
from ovenbird.plan.declared.inventory import Inventory
from ovenbird.plan.health.recirculation import recirculation_findings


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
    found = list(recirculation_findings(Inventory([PUBLIC, router, BLUE, VM1, *others]), gateways))
    assert [(each.subject, "Router/r1" in each.message) for each in found] == [("g1", True)] * is_reported
