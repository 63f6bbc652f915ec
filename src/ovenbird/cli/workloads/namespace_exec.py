"""Executes a command in a workload's network namespace, on this host or on a node of the selected lab."""

from __future__ import annotations

import os
import shlex
from pathlib import Path

from ovenbird.cli.shell.servers import Servers
from ovenbird.cli.status.workloads import workload_of
from ovenbird.model.errors import Refused, UserError

NAMESPACES = Path("/run/netns")


def exec_in_namespace(servers: Servers, port: str, command: list[str]) -> None:
    """Replace this process with a command in a port's namespace. Raises an error if that is not possible."""
    found = workload_of(servers.client(), port)
    if found is None:
        raise UserError(
            f"Port/{port} is not attached",
            code="not_found",
            hint=f"attach it with `ovenbird port attach {shlex.quote(port)} --node HOST`",
        )
    node, spec = str(found["node"]), found["spec"]
    if spec.get("type") != "namespace":
        raise Refused(
            f"Port/{port} is the interface {spec.get('interface')} on {node}, not a namespace",
            code="no_namespace",
            hint="use the console of the virtual machine or container behind that interface",
        )
    inside = ["ip", "netns", "exec", port, *command]
    if lab := servers.target_lab():
        from ovenbird_lab.lab.lab import Lab

        Lab.open(lab).node(node).exec(inside)
    if not _is_here(node, port):
        raise Refused(
            f"Port/{port} is on another host, {node}",
            code="elsewhere",
            hint=f"run this on that host: {shlex.join(inside)}",
        )
    if os.geteuid() != 0:
        raise UserError("entering a namespace requires root", hint=f"sudo {shlex.join(inside)}")
    os.execvp(inside[0], inside)


def _is_here(node: str, port: str) -> bool:
    from ovenbird.agent.identity import node_name
    from ovenbird.model.layout import Layout

    return node_name(Layout(Path("/"))) == node and (NAMESPACES / port).exists()
