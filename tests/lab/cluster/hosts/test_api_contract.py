"""The responses of a full cluster, which have fields that a lone central host leaves empty, match their schemas."""

from contextlib import suppress
from typing import Any

import pytest
from tests.api_contract import IN_LAB, Contract
from tests.lab.cluster.site import FULL, OUTSIDE, RunningCluster
from tests.waiting import eventually_sync

from ovenbird.client.client import Client
from ovenbird.model.errors import Refused

pytestmark = [pytest.mark.lab, pytest.mark.topology(FULL)]

DECLARED = """
{kind: SecurityGroup, name: contract, spec: {in: [{protocol: icmp}]}}
---
kind: LoadBalancer
name: contract
spec: {network: public, health_check: {}, ports: [{port: 80, targets: [{port: vm1, target_port: 8080}]}]}
"""


class CheckedClient(Client):
    """A client that passes every successful response to its contract."""

    def __init__(self, site: RunningCluster) -> None:
        super().__init__(site.lab.central_sockets())
        self.contract = Contract()

    def request_one(self, server: Any, method: str, path: str, body: Any, *, timeout_s: float) -> dict[str, Any]:
        response = super().request_one(server, method, path, body, timeout_s=timeout_s)
        self.contract.check(method, path, 200, response)
        return response


def use_diagnosis(api: Client) -> None:
    api.post("/v1/wait", {})
    for path in (
        "objects/LoadBalancer/contract",
        "security-groups/contract/counters",
        "objects/Port/vm2",
        "ports/vm1/drops",
        "traffic?duration_s=1",
    ):
        api.get(f"/v1/{path}")
    for target in (OUTSIDE, "vm4"):
        api.get("/v1/trace", query={"from": "vm1", "to": target, "raw": "1"}, timeout_s=60)
    api.post("/v1/connectivity", {"ports": ["vm1", "vm3"]})
    api.post("/v1/hosts/logs", {})


def use_gateways(site: RunningCluster, api: Client) -> None:
    gateway, standby = site.active("r1"), site.standby("r1")
    api.post("/v1/gateways/move", {"router": "r1", "to": standby, "dry_run": True})
    api.post("/v1/gateways/rebalance", {"dry_run": True})
    assert api.post("/v1/gateways/drain", {"node": gateway})["moves"]
    try:
        eventually_sync(lambda: api.get("/v1/gateways/history")["changes"], within_s=20)
    finally:
        api.post("/v1/gateways/undrain", {"node": gateway})


def use_operations(site: RunningCluster, api: Client) -> None:
    leader = site.status()["databases"]["nb"]["leader"]
    api.post("/v1/certificates/renew", {"host": "g3"})
    api.post("/v1/hosts/restart", {"host": leader, "dry_run": True})
    api.post("/v1/hosts/move-leader", {"host": leader, "databases": ["nb"]})

    def may_upgrade() -> bool:
        with suppress(Refused):  # until the controller has reconnected to NB
            return bool(api.post("/v1/upgrade/hosts", {"host": "g3", "again": True, "dry_run": True}))
        return False

    eventually_sync(may_upgrade, within_s=20)
    started = api.post("/v1/upgrade/hosts", {"host": "g3", "again": True, "wait": False})["operation"]
    try:
        for path in ("status", "upgrade", "operations", f"operations/{started['id']}"):
            api.get(f"/v1/{path}")
        api.post(f"/v1/operations/{started['id']}/abort", {})
    finally:
        api.delete("/v1/upgrade/hosts/g3")


@pytest.mark.ci
def test_responses_match_their_schemas(breakable: RunningCluster) -> None:
    api = CheckedClient(breakable)
    breakable.apply(DECLARED)
    try:
        use_diagnosis(api)
        use_gateways(breakable, api)
        use_operations(breakable, api)
        for path in (
            "status",
            "page",
            "gateways",
            "attachments",
            "hosts",
            "certificates",
            "events",
            "objects/Router/r1",
        ):
            api.get(f"/v1/{path}")
    finally:
        breakable.delete(("LoadBalancer", "contract"), ("SecurityGroup", "contract"))
    assert not api.contract.mismatches, "\n".join(sorted(api.contract.mismatches))
    assert api.contract.succeeded >= IN_LAB
