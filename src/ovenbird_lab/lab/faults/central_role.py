"""More central hosts for a while, as operators give the role: in every cluster file, and the agents start again.

Nothing breaks by it. It is on record as a fault, so that whoever heals a lab also takes the role back.
"""

from __future__ import annotations

import time
from dataclasses import dataclass, replace
from typing import ClassVar

from ovenbird.client.client import Client
from ovenbird.model.cluster import Cluster, Database, Role
from ovenbird.model.errors import OvenbirdError
from ovenbird_lab.lab.faults.fault import Fault
from ovenbird_lab.lab.members import MEMBERS_S, POLL_S, apply_cluster_file, await_members, online_members


@dataclass(kw_only=True)
class CentralRole(Fault):
    """Give nodes the role central, so that they become members of the databases; healed, they leave again."""

    kind: ClassVar[str] = "central-role"
    stored: ClassVar[tuple[str, ...]] = ("nodes",)
    nodes: tuple[str, ...]

    def describe(self) -> str:
        """Return one line for people."""
        return f"role central for {', '.join(self.nodes)}"

    def available(self) -> str | None:
        """Say no when a node has the role, or is off."""
        if have := [host.name for host in self._original_cluster.centrals if host.name in self.nodes]:
            return f"{', '.join(have)} has it already"
        off = [node.name for node in self.lab.nodes.values() if not node.is_up]
        return f"{', '.join(off)} is off: all hosts must have the same cluster file" if off else None

    def act(self) -> None:
        """Describe the greater cluster everywhere, and wait until its members are there."""
        hosts = tuple(
            replace(host, roles=host.roles | {Role.CENTRAL}) if host.name in self.nodes else host
            for host in self._original_cluster.hosts
        )
        self._configure(replace(self._original_cluster, hosts=hosts))
        await_members(self.lab, "the new members do not live", self.took_effect)

    def took_effect(self) -> bool:
        """Whether each of them has a living member of every database."""
        found = online_members(self.lab)
        return bool(found) and all(set(self.nodes) <= each for each in found)

    def undo(self) -> None:
        """Describe the cluster as it was, and have the members that are too many removed, one after the other."""
        self._configure(self._original_cluster)
        for host in self._original_cluster.hosts:
            if host.name in self.nodes:
                self._remove(host.address)
        own = [{host.name for host in self._original_cluster.centrals}] * len(Database)
        await_members(self.lab, "the databases have other members", lambda: online_members(self.lab) == own)

    @property
    def _original_cluster(self) -> Cluster:
        return self.lab.current.cluster()

    def _configure(self, cluster: Cluster) -> None:
        """Write the cluster file of every node that is on, and start its agent again, as docs/databases.md says.

        Whoever leads must be on everybody's list: hosts that get the role are the last, those that lose it the first.
        """
        order = sorted(
            self.lab.nodes.values(), key=lambda node: node.name in self.nodes, reverse=cluster == self._original_cluster
        )
        apply_cluster_file(self.lab, cluster, order)

    def _remove(self, address: str) -> None:
        """Type `ovenbird host remove` until it is done: a refusal says what is not there yet."""
        deadline_s = time.monotonic() + MEMBERS_S
        while True:
            try:
                Client(self.lab.central_sockets()).post("/v1/hosts/remove", {"host": address})
                return
            except OvenbirdError as error:
                if error.code == "not_found":
                    return
                if time.monotonic() > deadline_s:
                    raise
            time.sleep(POLL_S)
