"""Changes the settings of a lab's cluster, which restarts its agents."""

import contextlib
import json
from collections.abc import Iterator
from typing import Any

from ovenbird.agent.main import AGENT_STARTED
from ovenbird.model.errors import Timeout
from ovenbird.process.waiting import attempts
from ovenbird_lab.drill.load.testbed import document
from ovenbird_lab.drill.run.lab_api import LabApi
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.readiness import wait_ready

RESTART_S, POLL_S = 120.0, 0.2


def configure(lab: Lab, **fields: object) -> None:
    """Change fields of the Cluster object, and wait until every agent has restarted with them. Raises Timeout."""
    cluster = _cluster(lab)
    current = {"connection_replication": "planned"} | cluster["spec"]
    if current | fields == current:
        return
    before, text = _agent_starts(lab), json.dumps(document("Cluster", cluster["name"], cluster["spec"] | fields))
    LabApi(lab).post("/v1/apply", {"documents": [{"file": "drill", "text": text}]})
    for _ in attempts(RESTART_S, POLL_S):
        if all(map(int.__gt__, _agent_starts(lab), before, strict=True)):
            return
    raise Timeout(f"the agents did not restart with the new settings within {RESTART_S:g} s", subject=lab.name)


@contextlib.contextmanager
def moving_on_loss(lab: Lab) -> Iterator[None]:
    """Set `gateways.move_on_loss` while the block is open."""

    def use(settings: dict[str, object]) -> None:
        configure(lab, gateways=settings)
        wait_ready(lab, timeout_s=RESTART_S, progress=lambda _line: None)

    before = _cluster(lab)["spec"].get("gateways", {})
    use(before | {"move_on_loss": True})
    try:
        yield
    finally:
        use(before)


def _cluster(lab: Lab) -> Any:
    (cluster,) = LabApi(lab).get("/v1/objects", query={"kind": "Cluster"})["objects"]
    return cluster


def _agent_starts(lab: Lab) -> list[int]:
    logs = (node.disk("/var/log/ovenbird/agent.log") for node in lab.nodes.values())
    return [log.read_text().count(AGENT_STARTED) for log in logs]
