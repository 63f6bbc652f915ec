"""Debian's Prometheus on a lab host, set up as in docs/how-to/monitoring.md but with shorter intervals."""

import contextlib
import json
import os
import re
import shutil
import signal
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node

EXAMPLES = Path(__file__).parents[2] / "examples"
SERVER = "http://127.0.0.1:9090"


def configure(lab: Lab, watcher: Node, shorten: Callable[[str], str]) -> None:
    """Write the example files with the lab's addresses. `shorten` shortens the durations in the alert rules."""
    directory = watcher.path("/etc/prometheus")
    directory.mkdir(exist_ok=True)
    for node in lab.nodes.values():
        node.path("/etc/ovenbird/monitor-token").write_text("secret\n", encoding="ascii")
    (directory / "ovenbird-token").write_text("secret\n", encoding="ascii")
    (directory / "ovenbird-ca.pem").write_text(watcher.path("/etc/ovenbird/tls/ca.pem").read_text())
    targets = json.dumps([f"{host.address}:6660" for host in lab.spec.cluster().hosts])
    written = (EXAMPLES / "prometheus.yaml").read_text()
    written = re.sub(r"targets: \[.*\]", f"targets: {targets}", written)
    (directory / "prometheus.yml").write_text(re.sub(r"_interval: \d+s", "_interval: 2s", written))
    alerts = (EXAMPLES / "alerts.yaml").read_text()
    (directory / "ovenbird-alerts.yaml").write_text(shorten(alerts))


@contextlib.contextmanager
def prometheus(node: Node, log: Path) -> Iterator[None]:
    """Run Prometheus with an empty database."""
    shutil.rmtree(node.path("/tmp/prometheus"), ignore_errors=True)
    argv = [
        "prometheus",
        "--config.file=/etc/prometheus/prometheus.yml",
        "--storage.tsdb.path=/tmp/prometheus",
        f"--web.listen-address={SERVER.removeprefix('http://')}",
    ]
    with log.open("wb") as output:
        process = node.popen(argv, stdout=output, stderr=output, start_new_session=True)
    try:
        yield
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait(timeout=10)


def query_labels(node: Node, expression: str) -> list[dict[str, str]]:
    """Return the label sets of an instant query's result."""
    done = node.run(["promtool", "query", "instant", "--format=json", SERVER, expression], timeout_s=10)
    return [one["metric"] for one in json.loads(done.stdout)] if done.status == 0 else []


def scrape_errors(node: Node) -> list[str]:
    """Return the last error of each target whose scrape fails."""
    ask = "import sys, urllib.request; print(urllib.request.urlopen(sys.argv[1], timeout=5).read().decode())"
    done = node.run([sys.executable, "-c", ask, f"{SERVER}/api/v1/targets"], timeout_s=10)
    if done.status != 0:
        return ["Prometheus does not respond"]
    return [one["lastError"] for one in json.loads(done.stdout)["data"]["activeTargets"] if one["lastError"]]


def firing(node: Node) -> set[str]:
    """Return the firing alerts, each with its host label."""
    alerts = query_labels(node, 'ALERTS{alertstate="firing"}')
    return {" ".join(filter(None, (one["alertname"], one.get("host", "")))) for one in alerts}
