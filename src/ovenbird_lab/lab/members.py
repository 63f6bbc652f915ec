"""Changes the database membership of a lab through cluster files, as an operator would, and lists online members."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable
from contextlib import suppress

from ovenbird.client.client import Client
from ovenbird.model.cluster import Cluster
from ovenbird.model.cluster_file import render_cluster
from ovenbird.model.errors import Timeout, Unavailable
from ovenbird.model.layout import Layout
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node, restart_agent

MEMBERS_S = 60.0
"""How long every database may take to reach the expected membership."""
POLL_S = 0.5
REQUEST_TIMEOUT_S = 10.0


def apply_cluster_file(lab: Lab, cluster: Cluster, nodes: Iterable[Node]) -> None:
    """Write the cluster file on the running nodes and restart their agents one at a time."""
    running = [node for node in nodes if node.is_up]
    for node in running:
        node.path(str(Layout().cluster_file)).write_text(render_cluster(cluster), encoding="utf-8")
    centrals = {host.name for host in cluster.centrals}
    for node in running:
        restart_agent(node)
        if node.name in centrals:
            await_members(lab, f"the API of {node.name} did not come up", node.path(str(Layout().api_socket)).exists)


def await_members(lab: Lab, message: str, condition: Callable[[], bool]) -> None:
    """Wait until `condition` is true. Raises `Timeout` with `message` and the online members."""
    deadline_s = time.monotonic() + MEMBERS_S
    while not condition():
        if time.monotonic() > deadline_s:
            raise Timeout(message, subject=lab.name, evidence=f"online members: {online_members(lab)}")
        time.sleep(POLL_S)


def online_members(lab: Lab) -> list[set[str]]:
    """Return the hosts with an online member of each database, as reported by a host with quorum, or [] if none has.

    A member that is configured but not online appears as "?". A partitioned host cannot see the others, so its report
    is ignored.
    """
    with suppress(Unavailable):
        for response in Client(lab.central_sockets()).get_each("/v1/hosts", timeout_s=REQUEST_TIMEOUT_S):
            databases = response["databases"].values()
            if all(2 * each["living"] > each["counted"] for each in databases):
                return [
                    {one["host"] if one["life"] == "lives" else "?" for one in each["members"]} for each in databases
                ]
    return []
