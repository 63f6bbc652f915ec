"""What `test_certificates.py` shares with other tests."""

import json
import os
import re
import signal
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager

from tests.waiting import eventually_sync

from ovenbird.client.client import Client
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node

KEYS = "/etc/ovenbird/tls"
DECLARED = """
{kind: Network, name: blue, spec: {cidr: 192.168.1.0/24}}
---
{kind: Port, name: vm1, spec: {network: blue, address: 192.168.1.11}}
---
{kind: Port, name: vm2, spec: {network: blue, address: 192.168.1.12}}
"""


def apply(lab: Lab, text: str) -> None:
    api = Client([lab.node("c1").path("/run/ovenbird/api.sock")])
    api.post("/v1/apply", {"documents": [{"file": "test", "text": text}], "dry_run": False})


@contextmanager
def pinging(lab: Lab, other: str = "n1") -> Iterator[None]:
    """Ping from a workload on c1 to one on another host, and check on exit that no packet was lost."""
    apply(lab, DECLARED)
    api = Client([lab.node("c1").path("/run/ovenbird/api.sock")])
    for port, host in (("vm1", "c1"), ("vm2", other)):
        spec = {"type": "namespace", "address": "static"}
        api.post("/v1/attachments", {"port": port, "node": host, "spec": spec})
    workload = lab.node("c1").workload
    eventually_sync(lambda: workload("vm1").run(["ping", "-c1", "-W1", "192.168.1.12"]).ok, within_s=30)
    with tempfile.TemporaryFile("w+") as output:
        words = ["ping", "-i", "0.05", "-w", "100", "192.168.1.12"]
        pings = workload("vm1").popen(words, stdout=output, start_new_session=True)
        try:
            yield
        finally:
            os.killpg(pings.pid, signal.SIGINT)
            pings.wait(timeout=10)
        output.seek(0)
        answered = [int(number) for number in re.findall(r"icmp_seq=(\d+)", output.read())]
    assert sorted(answered) == list(range(1, len(answered) + 1)), (
        "no packet is lost, except possibly the last one in flight"
    )


def written(node: Node, address: str, port: int, database: str, *operations: dict) -> str:
    """Write to a database with a host's certificate. Return the error, or "" on success."""
    keys = [f"--private-key={KEYS}/host-key.pem", f"--certificate={KEYS}/host.pem", f"--ca-cert={KEYS}/ca.pem"]
    words = ["ovsdb-client", "--timeout=5", *keys, "transact", f"ssl:{address}:{port}"]
    done = node.run([*words, json.dumps([database, *operations])])
    answers = json.loads(done.stdout) if done.ok else [{"error": "not reached", "details": done.stderr}]
    return next((f"{one['error']}: {one['details']}" for one in answers if one and "error" in one), "")


def change(table: str, column: str, name: str, row: dict) -> dict:
    return {"op": "update", "table": table, "where": [[column, "==", name]], "row": row}
