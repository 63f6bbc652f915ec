"""Changes the hosts of a lab as an operator would, and lists the online members of its databases."""

import json
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from typing import Any

from ovenbird.client.client import Client
from ovenbird.model.cluster import Cluster, Database, Role
from ovenbird.model.errors import OvenbirdError, Timeout, Unavailable
from ovenbird.model.layout import Layout
from ovenbird.model.manifests.cluster_file import render_cluster
from ovenbird.process.waiting import attempts, retry
from ovenbird_lab.lab import joining
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node, ovenbird_command, restart_agent

MEMBERS_S = 60.0
"""How long every database may take to reach the expected membership."""
POLL_S = 0.5
REQUEST_TIMEOUT_S = 10.0


def central_members(lab: Lab) -> list[Node]:
    """Return the running central nodes that have a cluster configuration."""
    centrals = (node for node in lab.nodes.values() if node.spec and Role.CENTRAL in node.spec.roles and node.is_up)
    return [node for node in centrals if not lab.spec.declared or joining.is_member(node)]


def run_command(node: Node, *words: str, stdin: str = "") -> str:
    """Run an `ovenbird` command on a node and return its output. Raises `OvenbirdError` if it fails."""
    done = node.run([*ovenbird_command(), *words], timeout_s=joining.STEP_TIMEOUT_S, stdin=stdin)
    return done.checked(subject=node.name).stdout


def apply_hosts(lab: Lab, changes: Mapping[str, Mapping[str, Any]]) -> None:
    """Set fields of Host objects with `get` and `apply`, on a central node that neither they nor a fault affect.

    The change is repeated while it is refused, because another member may still be joining or leaving.
    """
    faults = lab.file.require().faults
    affected = {*changes, *(name for fault in faults for name in (fault.get("node"), *fault.get("nodes", ())))}
    centrals = sorted(central_members(lab), key=lambda node: node.name in affected)

    def apply() -> None:
        central = joining.await_api(centrals[:1])
        hosts = json.loads(run_command(central, "get", "hosts", "-o", "json"))["objects"]
        documents = [
            json.dumps({"kind": "Host", "name": host["name"], "spec": {**host["spec"], **changes[host["name"]]}})
            for host in hosts
            if host["name"] in changes
        ]
        run_command(central, "apply", "-f", "-", stdin="\n---\n".join(documents))

    retry(apply, OvenbirdError, MEMBERS_S if centrals else 0.0, POLL_S)


def apply_cluster_file(lab: Lab, cluster: Cluster, nodes: Iterable[Node]) -> None:
    """Write the cluster file on the running nodes and restart their agents one at a time."""
    running = [node for node in nodes if node.is_up]
    for node in running:
        node.path(str(Layout().cluster_file)).write_text(render_cluster(cluster))
    centrals = {host.name for host in cluster.centrals}
    for node in running:
        restart_agent(node)
        if node.name in centrals:
            await_members(lab, f"the API of {node.name} did not come up", node.path(str(Layout().api_socket)).exists)


def await_members(lab: Lab, message: str, condition: Callable[[], bool], *, timeout_s: float = MEMBERS_S) -> None:
    """Wait until `condition` is true. Raises `Timeout` with `message` and the online members."""
    if not any(condition() for _ in attempts(timeout_s, POLL_S)):
        raise Timeout(message, subject=lab.name, evidence=f"online members: {online_members(lab)}")


def online_members(lab: Lab) -> list[set[str]]:
    """Return the hosts with an online member of each database, as reported by a host with quorum, or [] if none has.

    A member that is configured but not online appears as "?". A partitioned host cannot see the others, so its report
    is ignored. So is that of a host that omits a database, because its own member did not respond.
    """
    with suppress(Unavailable):
        for response in Client(lab.central_sockets()).get_each("/v1/hosts", timeout_s=REQUEST_TIMEOUT_S):
            databases = response["databases"].values()
            if len(databases) == len(Database) and all(2 * each["living"] > each["counted"] for each in databases):
                return [
                    {one["host"] if one["life"] == "lives" else "?" for one in each["members"]} for each in databases
                ]
    return []
