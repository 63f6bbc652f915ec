"""Safe drills on a live cluster, using a lab node that acts as a real host and is unaware of the lab."""

import json
import os
import signal
import subprocess
from dataclasses import dataclass
from typing import Any

import pytest
from tests.interfaces.command import PROGRAM
from tests.lab.labs import Topology
from tests.lab.verdicts import require_pass
from tests.waiting import eventually_sync

from ovenbird.client.client import Client
from ovenbird_lab.drill.report.runs import open_record
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node
from ovenbird_lab.lab.process import by_inner_pid

LAB_FILE = """
outside: [{address: 172.16.0.254/24}]
nodes:
  - {name: a1, roles: [central, gateway, compute]}
  - {name: a2, roles: [gateway, compute]}
"""
pytestmark = [pytest.mark.lab, pytest.mark.quiet, pytest.mark.topology(Topology.of(LAB_FILE))]
DECLARED = """
kind: ExternalNetwork
name: public
spec: {physnet: ext, cidr: 172.16.0.0/24, gateway: 172.16.0.254, pool: [172.16.0.100-172.16.0.199]}
---
kind: Router
name: r1
spec: {external: {network: public, address: 172.16.0.1}, gateways: {failback_delay_s: 2}}
---
kind: Network
name: blue
spec: {cidr: 192.168.1.0/24, router: r1}
---
kind: Port
name: vm1
spec: {network: blue, address: 192.168.1.11}
---
kind: Port
name: vm2
spec: {network: blue, address: 192.168.1.12}
"""
REPORTS = "/tmp/reports"


@dataclass
class Live:
    lab: Lab
    host: Node
    api: Client

    def drill(self, *words: str) -> tuple[int, dict[str, Any], str]:
        """Run `ovenbird drill` on the host, and return its exit status, its parsed JSON output and its stderr."""
        done = self.host.run([*PROGRAM, "drill", *words], timeout_s=150)
        return done.status, json.loads(done.stdout or "{}"), done.stderr

    def measured(self, *words: str) -> dict[str, Any]:
        """Run a drill once, and return its result if it has passed."""
        status, found, stderr = self.drill("run", *words, "--live", "--reports", REPORTS, "-o", "json")
        assert "outcome" in found, (found, stderr)
        require_pass(found["outcome"], found["reasons"], open_record(self.host.path(found["report"])))
        assert status == 0, stderr
        return found

    def declared(self) -> Any:
        """Return all declared objects and attachments."""
        return self.api.get("/v1/objects"), self.api.get("/v1/attachments")

    def gateway(self, name: str) -> dict[str, Any]:
        return next(one for one in self.api.get("/v1/gateways")["gateways"] if one["name"] == name)


@pytest.fixture(scope="module")
def running(shared_lab: Lab) -> Live:
    lab = shared_lab
    api = Client(lab.central_sockets())
    api.post("/v1/apply", {"documents": [{"file": "test", "text": DECLARED}], "dry_run": False})
    for port, node in (("vm1", "a1"), ("vm2", "a2")):
        spec = {"type": "namespace", "address": "static"}
        api.post("/v1/attachments", {"port": port, "node": node, "spec": spec})

    def attached() -> bool:
        attachments = api.get("/v1/attachments")["attachments"]
        return [(one["status"] or {}).get("state") for one in attachments] == ["attached", "attached"]

    eventually_sync(attached, within_s=120)
    return Live(lab, lab.node("a1"), api)


@pytest.fixture
def live(running: Live) -> Live:
    """The cluster, healthy, with the router on its preferred gateway."""

    def is_settled() -> bool:
        (router,) = running.api.get("/v1/gateways")["routers"]
        return router["active"] == router["home"] and running.api.get("/v1/status")["verdict"] == "healthy"

    eventually_sync(is_settled, within_s=120, every_s=0.2)
    return running


def test_noop_measures_the_local_workloads_and_changes_nothing(live: Live) -> None:
    before = live.declared()
    found = live.measured("noop")
    assert found["streams"].keys() == {"vm1-outside", "vm1-vm2"}
    assert all(one["sent"] > 500 for one in found["streams"].values())
    assert found["outage_ms"] > 0
    assert live.declared() == before


def test_ovn_controller_restart_causes_no_outage(live: Live) -> None:
    before = live.host.daemon("ovn-controller")
    found = live.measured("ovn-controller-restart", "--stream", "vm1=192.168.1.12")
    assert found["streams"].keys() == {"vm1-192.168.1.12"}
    assert found["back_in_service_ms"] > 0
    assert live.host.daemon("ovn-controller") != before


def test_drained_gateway_gets_its_router_back(live: Live) -> None:
    active_gateway = live.api.get("/v1/gateways")["routers"][0]["active"]
    found = live.measured("gateway-drain")
    moved = [moment["what"] for moment in found["timeline"] if moment["kind"] == "gateway.claimed"]
    assert moved[0] == moved[-1] == f"r1 is active on {active_gateway}"
    assert len(set(moved)) > 1
    assert live.gateway(active_gateway)["carries"] == ["r1"]
    assert not live.gateway(active_gateway)["drained"]


def test_gateway_is_undrained_when_the_drill_is_killed(live: Live) -> None:
    active_gateway = live.api.get("/v1/gateways")["routers"][0]["active"]
    words = [*PROGRAM, "drill", "run", "gateway-drain", "--live", "--reports", REPORTS]
    with live.host.popen(
        ["sh", "-c", 'echo $$; exec "$@"', "sh", *words], stdout=subprocess.PIPE, start_new_session=True
    ) as running:
        assert running.stdout is not None
        inner = int(running.stdout.readline())
        eventually_sync(lambda: live.gateway(active_gateway)["drained"], within_s=120, every_s=0.02)
        process = by_inner_pid(live.host.require_init(), inner)
        assert process is not None
        assert process.signal(signal.SIGKILL)
        eventually_sync(lambda: not live.gateway(active_gateway)["drained"], within_s=180)
        os.killpg(running.pid, signal.SIGKILL)
    eventually_sync(lambda: live.gateway(active_gateway)["carries"] == ["r1"], within_s=120)
    eventually_sync(lambda: live.api.get("/v1/status")["verdict"] == "healthy", within_s=120)


def test_unsafe_drills_are_refused_with_a_reason(live: Live) -> None:
    status, found, _stderr = live.drill("run", "gateway-crash", "--live", "-o", "json")
    assert (status, found["error"]["code"]) == (3, "not_safe_live")
    assert "kill -9" in found["error"]["message"]
    status, found, _stderr = live.drill("run", "noop", "--live", "--stream", "vm1=10.9.9.9", "-o", "json")
    assert (status, found["error"]["code"]) == (3, "silent_streams")
    status, found, _stderr = live.drill("run", "noop", "--live", "--stream", "vm9=10.9.9.9", "-o", "json")
    assert (status, found["error"]["subject"]) == (2, "vm9")
    live.api.post("/v1/gateways/drain", {"node": "a2"})
    try:
        status, found, _stderr = live.drill("run", "gateway-drain", "--live", "--gateway", "a2", "-o", "json")
        assert (status, found["error"]["code"]) == (3, "unsafe_now")
        assert "already drained" in found["error"]["message"]
    finally:
        live.api.post("/v1/gateways/undrain", {"node": "a2"})
