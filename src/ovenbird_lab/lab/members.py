"""Changes who keeps a lab's databases, as operators do with cluster files, and sees whose members live."""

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
"""How long it may take until every database counts as many members as it should."""
POLL_S = 0.5
REQUEST_TIMEOUT_S = 10.0


def apply_cluster_file(lab: Lab, cluster: Cluster, nodes: Iterable[Node]) -> None:
    """Write the cluster file of the nodes that are on, and start their agents again, one after the other."""
    running = [node for node in nodes if node.is_up]
    for node in running:
        node.path(str(Layout().cluster_file)).write_text(render_cluster(cluster), encoding="utf-8")
    centrals = {host.name for host in cluster.centrals}
    for node in running:
        restart_agent(node)
        if node.name in centrals:
            await_members(lab, f"{node.name} does not answer", node.path(str(Layout().api_socket)).exists)


def await_members(lab: Lab, otherwise: str, is_so: Callable[[], bool]) -> None:
    """Return once it is so. Raises `Timeout` with the members that live."""
    deadline_s = time.monotonic() + MEMBERS_S
    while not is_so():
        if time.monotonic() > deadline_s:
            raise Timeout(otherwise, subject=lab.name, evidence=f"living: {online_members(lab)}")
        time.sleep(POLL_S)


def online_members(lab: Lab) -> list[set[str]]:
    """Return whose members of each database live, as told by a host that sees a majority; [] if there is none.

    "?" stands for any that is counted and does not live. A host that is cut off knows of nobody else.
    """
    with suppress(Unavailable):
        for answer in Client(lab.central_sockets()).get_each("/v1/hosts", timeout_s=REQUEST_TIMEOUT_S):
            databases = answer["databases"].values()
            if all(2 * each["living"] > each["counted"] for each in databases):
                return [
                    {one["host"] if one["life"] == "lives" else "?" for one in each["members"]} for each in databases
                ]
    return []
