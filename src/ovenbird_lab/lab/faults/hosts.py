"""Temporarily adds central hosts as an operator would: with `ovenbird apply`, or by editing every cluster file.

This is not a failure. It is recorded as a fault so that healing the lab also removes the role.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import ClassVar

from ovenbird.client.client import Client
from ovenbird.model.cluster import Cluster, Database, Role
from ovenbird.model.errors import OvenbirdError
from ovenbird.process.waiting import retry
from ovenbird_lab.lab.faults.fault import Fault
from ovenbird_lab.lab.members import MEMBERS_S, POLL_S, apply_cluster_file, apply_hosts, await_members, online_members


@dataclass(kw_only=True)
class CentralRole(Fault):
    """Give nodes the central role so that they join the databases; healing removes them again."""

    kind: ClassVar[str] = "central-role"
    stored: ClassVar[tuple[str, ...]] = ("nodes",)
    nodes: tuple[str, ...]

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return f"central role for {', '.join(self.nodes)}"

    def available(self) -> str | None:
        """Refuse if a node already has the role, or if a node that must take part is off."""
        if self.lab.spec.is_active_backup:
            return "it requires Raft databases"
        if have := [host.name for host in self._original_cluster.centrals if host.name in self.nodes]:
            return f"{', '.join(have)} already has the role"
        needed = self.nodes if self.lab.spec.declared else self.lab.nodes
        off = [name for name in needed if not self.lab.node(name).is_up]
        return f"{', '.join(off)} is off, and would not get the new configuration" if off else None

    def act(self) -> None:
        """Configure the larger cluster, and wait until the new members are online."""
        hosts = tuple(
            replace(host, roles=host.roles | {Role.CENTRAL}) if host.name in self.nodes else host
            for host in self._original_cluster.hosts
        )
        self._configure(replace(self._original_cluster, hosts=hosts))
        await_members(self.lab, "the new members did not come online", self.took_effect)

    def took_effect(self) -> bool:
        """Return whether each of the nodes has an online member of every database."""
        found = online_members(self.lab)
        return bool(found) and all(set(self.nodes) <= each for each in found)

    def undo(self) -> None:
        """Restore the original configuration and wait until the extra members are removed."""
        self._configure(self._original_cluster)
        for host in self._original_cluster.hosts:
            if host.name in self.nodes and not self.lab.spec.declared:
                self._remove(host.address)
        own = [{host.name for host in self._original_cluster.centrals}] * len(Database)
        await_members(
            self.lab, "the databases did not return to their original members", lambda: online_members(self.lab) == own
        )

    @property
    def _original_cluster(self) -> Cluster:
        return self.lab.current.cluster()

    def _configure(self, cluster: Cluster) -> None:
        """Declare the nodes' roles, or write the cluster file on every running node (docs/reference/cluster-file.md).

        The leader must be in every host's cluster file, so hosts that gain the role are updated last, and hosts that
        lose it first.
        """
        if self.lab.spec.declared:
            roles = {host.name: sorted(role.value for role in host.roles) for host in cluster.hosts}
            apply_hosts(self.lab, {name: {"roles": roles[name]} for name in self.nodes})
            return
        order = sorted(
            self.lab.nodes.values(), key=lambda node: node.name in self.nodes, reverse=cluster == self._original_cluster
        )
        apply_cluster_file(self.lab, cluster, order)

    def _remove(self, address: str) -> None:
        """Remove a host as `ovenbird host remove` does, retrying until its preflight checks pass."""

        def remove() -> None:
            try:
                Client(self.lab.central_sockets()).post("/v1/hosts/remove", {"host": address})
            except OvenbirdError as error:
                if error.code != "not_found":
                    raise

        retry(remove, OvenbirdError, MEMBERS_S, POLL_S)
