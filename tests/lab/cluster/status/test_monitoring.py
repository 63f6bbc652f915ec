"""Prometheus monitors the cluster as in docs/how-to/monitoring.md: each fault raises its alerts, and no others."""

import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.interfaces.http.api_support import ask
from tests.lab.cluster.site import CENTRALS, FULL, GATEWAYS, RunningCluster
from tests.lab.prometheus import EXAMPLES, configure, firing, prometheus, query_labels, scrape_errors
from tests.waiting import eventually_sync

from ovenbird_lab.lab.faults import Partition
from ovenbird_lab.lab.node import Node

pytestmark = [pytest.mark.lab, pytest.mark.topology(FULL)]
EMPTY_WHEN_HEALTHY = {
    "max without (instance) (ovenbird_reasons)",
    "count by (peer) (max without (instance) (ovenbird_bfd_up) == 0)",
    "sum by (state) (max without (instance) (ovenbird_load_balancer_targets))",
    "max without (instance) (ovenbird_load_balancer_down) == 1",
}
"""The dashboard queries that return nothing while the cluster is healthy."""


def shortened(alerts: str) -> str:
    """Shorten the alerts' `for` durations to 4 s. The catch-all alert still waits longer than the others."""
    alerts = alerts.replace("for: 15m", "for: 60s")
    return re.sub(r"for: \d+[mh]", "for: 4s", alerts)


def dashboard_queries() -> Iterator[str]:
    """Yield the queries of all dashboard panels."""
    for panel in json.loads((EXAMPLES / "grafana.json").read_text())["panels"]:
        yield from (target["expr"] for target in panel["targets"])


def test_faults_raise_their_alerts_and_no_others(breakable: RunningCluster, tmp_path: Path) -> None:
    site, watcher = breakable, breakable.lab.node("n2")
    site.lab.node("c1").run(["ovenbird", "backup", "create"], timeout_s=60).checked(subject="backup")
    configure(site.lab, watcher, shortened)

    def all_healthy() -> bool:
        seen = query_labels(watcher, "ovenbird_verdict == 0")
        assert len(seen) == len(CENTRALS), (
            f"{scrape_errors(watcher)}, {query_labels(watcher, 'ovenbird_reasons')}, {site.status()['reasons']}"
        )
        return True

    with prometheus(watcher, tmp_path / "log"):
        eventually_sync(all_healthy, within_s=20)
        eventually_sync(
            lambda: {one["host"] for one in query_labels(watcher, "ovenbird_info")} == set(site.lab.nodes), within_s=20
        )
        leader = site.status()["databases"]["nb"]["leader"]
        lost = next(name for name in CENTRALS if name not in (leader, "c1"))
        standby = next(name for name in GATEWAYS if name != site.active("r1"))
        assert firing(watcher) == set()
        queries = list(dashboard_queries())
        eventually_sync(
            lambda: {query for query in queries if not query_labels(watcher, query)} == EMPTY_WHEN_HEALTHY,
            within_s=20,
        )
        sockets = site.lab.central_sockets()
        assert sorted(ask(each, "GET", "/health/northd/active")[0] for each in sockets) == [200, 503, 503]
        response = ask(sockets[0], "GET", "/health/gateway/r1")
        assert response == (200, {"ok": True, "reason": f"r1 is active on {site.active('r1')}"})

        site.lab.power_off(lost)
        assert site.cli("gateway", "drain", standby, "--wait").status == 0
        expected = {
            f"OvenbirdMemberDown {lost}",
            f"OvenbirdHostGone {lost}",
            f"OvenbirdGatewayDrained {standby}",
            "OvenbirdNoStandby",
        }
        eventually_sync(lambda: firing(watcher) >= expected, within_s=60, every_s=1)
        assert firing(watcher) == expected
        site.lab.power_on(lost)
        assert site.cli("gateway", "undrain", standby).status == 0
        assert site.cli("wait", "--for", "healthy", "--timeout", "60").status == 0
        eventually_sync(lambda: firing(watcher) == set(), within_s=20, every_s=1)


GET = """
import http.client, ssl, sys
address, path, token = sys.argv[1:]
trust = ssl.create_default_context(cafile="/etc/ovenbird/tls/ca.pem")
connection = http.client.HTTPSConnection(address, 6660, timeout=10, context=trust)
connection.request("GET", path, headers={"Authorization": f"Bearer {token}"})
answer = connection.getresponse()
print(answer.status, answer.read().decode())
"""


def got(node: Node, path: str, token: str = "secret") -> str:
    """Return the status and body of a GET request to a host's own address; "" if nothing listens."""
    assert node.spec is not None
    return node.run([sys.executable, "-c", GET, node.spec.address, path, token], timeout_s=20).stdout


def test_non_central_host_serves_its_own_metrics_even_when_isolated(breakable: RunningCluster) -> None:
    node = breakable.lab.node("n1")
    printed = node.run(["ovenbird", "metrics"], timeout_s=30).checked(subject="metrics").stdout
    assert 'ovenbird_daemon_up{daemon="ovn-controller",host="n1"} 1.0' in printed
    assert 'ovenbird_bfd_up{host="n1",peer="g1"} 1.0' in printed
    assert "ovenbird_process_resident_memory_bytes" in printed

    node.path("/etc/ovenbird/monitor-token").write_text("secret\n", encoding="ascii")
    eventually_sync(lambda: got(node, "/health/ready").startswith("200"), within_s=10)
    assert got(node, "/metrics", token="wrong").startswith("401")
    assert got(node, "/metrics", token="").startswith("401")
    assert got(node, "/v1/objects").startswith("404")

    Partition(lab=breakable.lab, nodes=("n1",)).inject()
    lost = 'ovenbird_host_connected{database="ovenbird",host="n1"} 0.0'
    eventually_sync(lambda: lost in got(node, "/metrics"), within_s=20, every_s=1)
    assert re.match("503 .*n1 cannot reach ovenbird", got(node, "/health/ready"))
    assert got(node, "/health/live").startswith("200")
