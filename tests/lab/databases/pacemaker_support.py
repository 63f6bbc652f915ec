"""What `test_pacemaker.py` shares with other tests."""

import json
from typing import Any

from tests.waiting import eventually_sync

from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node
from ovenbird_lab.lab.readiness import get_status


def active(lab: Lab) -> str:
    """Return the active database host, or "" until the cluster is healthy."""
    status = next(filter(None, map(get_status, lab.central_sockets())), None)
    if status is None or status["verdict"] != "healthy":
        return ""
    return str(status["databases"]["nb"]["leader"] or "")


def active_and_standby(lab: Lab) -> tuple[Node, Node]:
    """Wait until a cluster of two hosts is healthy."""
    name = eventually_sync(lambda: active(lab), within_s=60, every_s=1)
    (standby,) = (node for node in lab.nodes.values() if node.name != name)
    return lab.nodes[name], standby


def losses(node: Node) -> list[dict[str, Any]]:
    listed = node.run(["ovenbird", "db", "lost", "-o", "json"])
    return json.loads(listed.stdout)["losses"] if listed.ok else []
