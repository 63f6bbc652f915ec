"""Builds a lab's cluster with the commands that users run: `ovenbird init`, `host add`, `join` and `apply`.

Nodes have no systemd, so the lab starts the agents. Every step can be repeated after an interruption.
"""

import json
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from ovenbird.client.client import Client
from ovenbird.model.cluster import Cluster, GatewaySettings, Host, Timers
from ovenbird.model.errors import Down, OvenbirdError, Timeout
from ovenbird.model.layout import Layout
from ovenbird.model.manifests.cluster_file import parse_cluster, render_cluster
from ovenbird.model.manifests.declared_cluster import cluster_from_objects, objects_from_cluster
from ovenbird.model.objects.kinds import Key, Spec
from ovenbird.pki.key_files import write_secret
from ovenbird.process.waiting import attempts
from ovenbird_lab.lab.node import Node, ovenbird_command, require_agent, start_agent

STEP_TIMEOUT_S = 120.0
"""Long enough for Pacemaker to form its cluster and promote the first databases on a busy machine."""
POLL_S = 0.1
MAX_PARALLEL_JOINS = 8


def is_member(node: Node) -> bool:
    """Whether `init` or `join` has completed on a running node, and the node has not left the cluster since."""
    return _cluster_file(node).exists()


def init(node: Node, cluster: Cluster) -> None:
    """Create the cluster on its first node, unless it exists, and start the node's agent."""
    host = _host(cluster, node)
    if not is_member(node):
        addresses = ["--address", host.address]
        if cluster.is_active_backup:
            addresses = ["--host-address", host.address, "--address", cluster.address]
            addresses += ["--databases", cluster.databases, "--accept-risk", "split-brain"]
        _run(node, "init", "--cluster", cluster.name, "--roles", roles_option(host), *addresses, *network_options(host))
    start_agent(node)


def await_api(centrals: Sequence[Node]) -> Node:
    """Return the first of these members whose API knows the cluster's hosts. Raises `Down` or `Timeout`."""
    if not centrals:
        raise Down(
            "no running central node is a member of the cluster, so no node can join it",
            code="no_central_member",
            hint="restore a backup (`ovenbird docs disaster-recovery`), or create the lab again",
        )
    for _ in attempts(STEP_TIMEOUT_S, POLL_S):
        for node in centrals:
            require_agent(node)
            with suppress(OvenbirdError):
                api = Client([node.path(str(Layout().api_socket))])
                if api.get("/v1/objects", query={"kind": "Host"})["objects"]:
                    return node
    raise _timeout("no central node serves the API", centrals[0])


def join(nodes: Sequence[Node], central: Node, cluster: Cluster, joined: Callable[[Node], None]) -> None:
    """Join the nodes that are not members, all at once, with tokens from `central`."""

    def join_one(node: Node) -> None:
        host = _host(cluster, node)
        token = json.loads(_run(central, "host", "add", host.name, "--roles", roles_option(host), "-o", "json"))[
            "token"
        ]
        _run(node, "join", token, "--address", host.address, *network_options(host))
        joined(node)

    with ThreadPoolExecutor(max_workers=MAX_PARALLEL_JOINS) as pool:
        list(pool.map(join_one, [node for node in nodes if not is_member(node)]))


def apply_settings(nodes: Sequence[Node], central: Node, cluster: Cluster, *, is_new: bool) -> None:
    """Declare the settings that `init` and `join` have no options for: those of the nodes, and of a new cluster."""
    if is_new:  # `init` has chosen it for the datapath
        cluster = replace(cluster, connection_replication=_known_cluster(central).connection_replication)
    names = {node.name for node in nodes}
    hosts = tuple(replace(host, zone="", weight=1, bgp=None) if host.name in names else host for host in cluster.hosts)
    plain = replace(cluster, hosts=hosts)
    if is_new:
        usual_ms = Cluster(name=cluster.name, hosts=()).election_timer_ms
        plain = replace(
            plain, election_timer_ms=usual_ms, timers=Timers.NORMAL, own_bfd=None, gateways=GatewaySettings()
        )
    declared = objects_from_cluster(plain)
    changed = {key: spec for key, spec in objects_from_cluster(cluster).items() if spec != declared[key]}
    documents = [
        json.dumps({"kind": key.kind, "name": key.name, "spec": spec.model_dump(mode="json", exclude_defaults=True)})
        for key, spec in changed.items()
    ]
    if documents:
        _run(central, "apply", "-f", "-", stdin="\n---\n".join(documents))
    if is_new:
        _update_configuration([node for node in nodes if node.agent is None], changed)


def _update_configuration(nodes: Sequence[Node], changed: Mapping[Key, Spec]) -> None:
    """Give nodes the configuration that their agents would fetch, which spares each a restart while it starts.

    The node that joined last knows all hosts.
    """
    if not nodes:
        return
    latest = max(map(_known_cluster, nodes), key=lambda each: len(each.hosts))
    specs = {key: changed.get(key, spec) for key, spec in objects_from_cluster(latest).items()}
    hosts = {key.name: spec for key, spec in specs.items() if key.kind == "Host"}
    text = render_cluster(cluster_from_objects(latest.name, specs[Key("Cluster", latest.name)], hosts).cluster)
    for node in nodes:
        write_secret(_cluster_file(node), text)


def _cluster_file(node: Node) -> Path:
    return node.path(str(Layout().cached_cluster_file))


def _known_cluster(node: Node) -> Cluster:
    return parse_cluster(_cluster_file(node).read_text()).cluster


def await_configuration(nodes: Sequence[Node]) -> None:
    """Wait until the nodes have the same cluster configuration as the first.

    A node gets the configuration of the moment that it joins, and its agent restarts when it learns of later changes.
    """
    for _ in attempts(STEP_TIMEOUT_S, POLL_S):
        for node in nodes:
            require_agent(node)
        known = {node: _cluster_file(node).read_text() for node in nodes}
        behind = [node for node, text in known.items() if _is_behind(node.name, text, known[nodes[0]])]
        if not behind:
            return
    raise _timeout(f"{behind[0].name} does not have the current cluster configuration", behind[0])


def _is_behind(name: str, text: str, current_text: str) -> bool:
    """Whether a node's configuration lacks a change. A compute host does not monitor the other compute hosts."""
    if text == current_text:
        return False
    own, current = parse_cluster(text).cluster, parse_cluster(current_text).cluster
    host = current.host(name)
    if host is None or not host.is_compute_only:
        return True
    return (own.fixed_part(name), own.centrals) != (current.fixed_part(name), current.centrals)


def _run(node: Node, *words: str, stdin: str = "") -> str:
    """Run an `ovenbird` command on a node and return its output. Raises `OvenbirdError` with its error message."""
    # The `init` or `join` of an interrupted `lab up` may still be running.
    lock = ["flock", "/run/lock/lab-join"] if words[0] in ("init", "join") else []
    done = node.run([*lock, *ovenbird_command(), *words], timeout_s=STEP_TIMEOUT_S, stdin=stdin)
    if not done.ok:
        command = " ".join(words[: 2 if words[0] == "host" else 1])  # without the token
        raise OvenbirdError(
            f"`ovenbird {command}` failed on {node.name}",
            code="command_failed",
            subject=node.name,
            evidence=done.stderr.strip(),
            hint="`ovenbird lab up` continues from this step",
        )
    return done.stdout


def _host(cluster: Cluster, node: Node) -> Host:
    host = cluster.host(node.name)
    assert host is not None
    return host


def roles_option(host: Host) -> str:
    """Return the value of `--roles` for a host."""
    return ",".join(sorted(role.value for role in host.roles))


def network_options(host: Host) -> list[str]:
    """Return the options for a host's uplinks and tunnel address."""
    uplinks = [f"--uplink={physnet}={interface}" for physnet, interface in host.uplinks.items()]
    return uplinks + ([f"--tunnel-address={host.tunnel_address}"] if host.tunnel_address else [])


def _timeout(what: str, node: Node) -> Timeout:
    return Timeout(
        f"{what} after {STEP_TIMEOUT_S:g} s",
        code="lab_not_ready",
        subject=node.name,
        hint=f"see `ovenbird lab logs {node.name} agent`; `ovenbird lab up` continues from this step",
    )
