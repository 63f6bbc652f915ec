"""A cluster of the last release is upgraded host by host, and keeps its clients, operations and removed hosts."""

import json
import shutil
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from tests.daemons.hosts.upgrade_support import source_of
from tests.lab.access.clients_support import certify, writes
from tests.lab.hosts.join_support import asked, ovenbird
from tests.lab.hosts.upgrade_support import install
from tests.lab.labs import Topology
from tests.releases import LAST_RELEASE
from tests.waiting import eventually_sync

from ovenbird.model.cluster import Database
from ovenbird.process.daemons.schemas import packaged_version
from ovenbird_lab.lab import node as lab_node
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node

pytestmark = [pytest.mark.lab, pytest.mark.timeout(900), pytest.mark.destructive]

NODES = """
nodes:
  - {name: c1, roles: [central]}
  - {name: c2, roles: [central]}
  - {name: c3, roles: [central]}
  - {name: n1, roles: [compute]}
  - {name: n2, roles: [compute]}
  - {name: n3, roles: [compute]}
"""
FLAGS = {":access", ":uuid", ":shared-hosts"}
wait = partial(eventually_sync, within_s=60, every_s=0.5)


def select(node: Node, table: str) -> list[dict[str, Any]]:
    query = json.dumps(["Ovenbird", {"op": "select", "table": table, "where": []}])
    words = ["ovsdb-client", "--timeout=5", "query", "unix:/run/ovenbird/db.sock", query]
    done = node.run(words)
    assert done.ok, done.stderr  # a schema conversion disconnects ovsdb-client; `wait` then polls again
    return json.loads(done.stdout)[0].get("rows", [])


def in_map(node: Node) -> dict[str, str]:
    (row,) = select(node, "Cluster")
    return {key: text for key, text in row["marks"][1] if key not in FLAGS}


def in_rows(node: Node) -> dict[str, str]:
    return {row["key"]: row["value"] for row in select(node, "Record")}


def lasting(marks: dict[str, str]) -> dict[str, str]:
    return {key: text for key, text in marks.items() if key.startswith((":join:c", ":join:n1", ":left:n3", ":client:"))}


def declare_everywhere(lab: Lab, when: str) -> None:
    for name in ("c1", "c2", "c3"):
        text = f"{{kind: Network, name: {name}-{when}, spec: {{cidr: 192.168.1.0/24}}}}"
        apply = partial(lab.node(name).run, ["ovenbird", "apply", "-f", "-"], stdin=text, timeout_s=120)
        wait(lambda apply=apply: apply().ok)


def remove(central: Node, host: Node) -> None:
    """Remove a host, and wait until it has noticed."""
    wait(lambda: ovenbird(central, "host", "remove", host.name).ok)
    wait(lambda: "ovn-controller" not in host.pids())


@pytest.mark.topology(Topology.of(NODES, agents=False))
def test_rolling_upgrade_keeps_the_marks(lab: Lab, tmp_path: Path) -> None:
    old = Path("/run") / source_of(LAST_RELEASE, tmp_path).name
    for node in lab.nodes.values():
        shutil.copytree(tmp_path / old.name, node.path(str(old)))
    c1, c2, c3, n1, n2, n3 = lab.nodes.values()
    environment = {**lab_node.environment(), "PYTHONPATH": str(old)}
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(lab_node, "environment", lambda: environment)
        lab.start_cluster()
        assert asked(c1, "upgrade", "status")["schemas"]["ovenbird"] == "1.9.0"
        remote = certify(c1, n1, "add", "cms", "--from", n1.address)
        wait(lambda: ovenbird(c1, "cert", "renew", "n1").ok)
        remove(c1, n3)
    wait(lambda: any(json.loads(text)["signatures"] for key, text in in_rows(c1).items() if key.startswith(":left:")))
    before, operations = lasting(in_rows(c1)), asked(c1, "operation", "list")["operations"]
    assert len(before) == 6

    install(n1)  # a newer agent with older central hosts
    wait(lambda: ovenbird(c1, "cert", "renew", "n1").ok)
    for central in (c1, c2, c3):
        install(central)
        declare_everywhere(lab, f"after-{central.name}")
    wait(lambda: asked(c1, "upgrade", "status")["schemas"]["ovenbird"] == packaged_version(Database.OVENBIRD))
    assert wait(lambda: lasting(in_rows(c1))) == before
    assert [each["id"] for each in asked(c2, "operation", "list")["operations"]] == [each["id"] for each in operations]

    for host in ("n1", "n2"):
        wait(lambda host=host: ovenbird(c1, "cert", "renew", host).ok)
    remove(c1, n2)
    wait(lambda: in_map(c1) == {})
    for central in (c1, c2, c3):  # the copy from which its port filter is built
        assert "cms" in central.path("/var/lib/ovenbird/clients.json").read_text()
    assert writes(n1, remote, "upgraded")

    wait(lambda: ovenbird(c1, "status").ok)
    remove(c1, n1)
    assert in_map(c1) == {}
    logs = [log for central in (c1, c2, c3) for log in central.path("/var/log").glob("o*/*.log")]
    assert logs
    assert [log for log in logs if "Segmentation fault" in log.read_text(errors="replace")] == []
