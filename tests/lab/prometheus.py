"""Debian's Prometheus on a host of a lab, set up as docs/watch.md says, with pauses that a test can wait for."""

from __future__ import annotations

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


def configure(lab: Lab, watcher: Node, hastened: Callable[[str], str]) -> None:
    """Lay out the steps' files with the lab's addresses; `hastened` shortens the times in the text of the alerts."""
    directory = watcher.path("/etc/prometheus")
    directory.mkdir(exist_ok=True)
    for node in lab.nodes.values():
        node.path("/etc/ovenbird/monitor-token").write_text("secret\n", encoding="ascii")
    (directory / "ovenbird-token").write_text("secret\n", encoding="ascii")
    (directory / "ovenbird-ca.pem").write_text(watcher.path("/etc/ovenbird/tls/ca.pem").read_text())
    targets = json.dumps([f"{host.address}:6660" for host in lab.spec.cluster().hosts])
    written = (EXAMPLES / "prometheus.yaml").read_text(encoding="utf-8")
    written = re.sub(r"targets: \[.*\]", f"targets: {targets}", written)
    (directory / "prometheus.yml").write_text(re.sub(r"_interval: \d+s", "_interval: 2s", written), encoding="utf-8")
    alerts = (EXAMPLES / "alerts.yaml").read_text(encoding="utf-8")
    (directory / "ovenbird-alerts.yaml").write_text(hastened(alerts), encoding="utf-8")


@contextlib.contextmanager
def prometheus(node: Node, log: Path) -> Iterator[None]:
    """Run Prometheus, which remembers nothing of an earlier run."""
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
    """Return the labels of what Prometheus has."""
    done = node.run(["promtool", "query", "instant", "--format=json", SERVER, expression], timeout_s=10)
    return [one["metric"] for one in json.loads(done.stdout)] if done.status == 0 else []


def scrape_errors(node: Node) -> list[str]:
    """Return why Prometheus has nothing of some that it asks."""
    ask = "import sys, urllib.request; print(urllib.request.urlopen(sys.argv[1], timeout=5).read().decode())"
    done = node.run([sys.executable, "-c", ask, f"{SERVER}/api/v1/targets"], timeout_s=10).checked(subject="targets")
    return [one["lastError"] for one in json.loads(done.stdout)["data"]["activeTargets"] if one["lastError"]]


def firing(node: Node) -> set[str]:
    """Return the alerts that fire, each with the host that it names."""
    alerts = query_labels(node, 'ALERTS{alertstate="firing"}')
    return {" ".join(filter(None, (one["alertname"], one.get("host", "")))) for one in alerts}
