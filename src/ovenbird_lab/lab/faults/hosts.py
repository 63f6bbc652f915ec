"""Faults that change a host: its central role, its address or its disk."""

import shutil
from contextlib import suppress
from dataclasses import dataclass, replace
from ipaddress import ip_network
from typing import ClassVar

from ovenbird.client.client import Client
from ovenbird.model.cluster import Cluster, Database, Role
from ovenbird.model.errors import OvenbirdError, Timeout
from ovenbird.model.layout import Layout
from ovenbird.process.waiting import retry
from ovenbird_lab.lab.faults.fault import Fault
from ovenbird_lab.lab.faults.wires import PowerOff
from ovenbird_lab.lab.members import (
    MEMBERS_S,
    POLL_S,
    apply_cluster_file,
    apply_hosts,
    await_members,
    central_members,
    online_members,
)


@dataclass(kw_only=True)
class CentralRole(Fault):
    """Give nodes the central role so that they join the databases; healing removes them again.

    This is not a failure. It is recorded as a fault so that healing the lab also removes the role.
    """

    kind: ClassVar[str] = "central-role"
    verify_timeout_s: ClassVar[float] = MEMBERS_S  # a member that is busy for a second is not listed as online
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


@dataclass(kw_only=True)
class NewAddress(Fault):
    """Power-cycle a central node with a new underlay address; healing restores the old one."""

    kind: ClassVar[str] = "new-address"
    verify_timeout_s: ClassVar[float] = MEMBERS_S
    stored: ClassVar[tuple[str, ...]] = ("node",)
    node: str

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return f"address change of {self.node}"

    def available(self) -> str | None:
        """Refuse unless the other central nodes keep quorum in the meantime."""
        spec, state = self.lab.node(self.node).spec, self.lab.file.require()
        if spec is None or spec.roles != {Role.CENTRAL}:
            return "it applies only to nodes whose only role is central"
        if self.lab.spec.is_active_backup or len(self.lab.spec.cluster().centrals) < 3:
            return "it requires Raft databases on at least three nodes, so that the others keep quorum"
        if state.faults:
            return "another fault is active; run `ovenbird lab fault heal` first"
        return None if self._free_address() else f"{self.lab.spec.underlay} has no free address"

    def act(self) -> None:
        """Change the address and wait until the node's members are online."""
        self._move({self.node: self._free_address()})

    def took_effect(self) -> bool:
        """Return whether the address has changed and all configured members are online."""
        return self.lab.current != self.lab.spec and self._all_members_up()

    def undo(self) -> None:
        """Restore the original address."""
        self._move({})

    def _move(self, moved: dict[str, str]) -> None:
        self.lab.power_off(self.node)
        with self.lab.file.change() as state:
            state.moved = moved
        if self.lab.spec.declared:
            self.lab.power_on(self.node)
            apply_hosts(self.lab, {self.node: {"address": self.lab.node(self.node).address}})
        else:
            apply_cluster_file(self.lab, self.lab.current.cluster(), self.lab.nodes.values())
            self.lab.power_on(self.node)
        await_members(self.lab, f"{self.node} did not rejoin the databases", self._all_members_up)

    def _all_members_up(self) -> bool:
        return online_members(self.lab) == [{host.name for host in self.lab.spec.cluster().centrals}] * len(Database)

    def _free_address(self) -> str:
        spec = self.lab.spec
        taken = {node.address for node in spec.nodes} | {each.address.partition("/")[0] for each in spec.outside}
        return next((str(each) for each in ip_network(spec.underlay).hosts() if str(each) not in taken), "")


QUORUM_S = 15.0
"""How long the other central nodes may take to elect leaders."""


@dataclass(kw_only=True)
class DiskReplaced(PowerOff):
    """Power off a node and erase its data; healing reinstalls it (docs/troubleshooting/disaster-recovery.md).

    With a cluster file, the node keeps that file and its keys, and needs no `join`.
    """

    kind: ClassVar[str] = "disk-replaced"

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return f"power off and disk replacement of {self.node}"

    def act(self) -> None:
        """Kill the node's init, then erase the disk."""
        super().act()
        self.lab.replace_disk(self.node)
        if self.lab.spec.declared:
            shutil.rmtree(self.lab.node(self.node).disk(str(Layout().cluster_file.parent)), ignore_errors=True)

    def undo(self) -> None:
        """Boot the node and join it. Without a quorum, it stays a bare host until a restore or `ovenbird lab up`."""
        super().undo()
        if self.lab.spec.declared and self._has_quorum():
            self.lab.join(self.node)

    def _has_quorum(self) -> bool:
        if not central_members(self.lab):
            return False
        if self.lab.spec.is_active_backup:  # the join waits for the promotion
            return True
        with suppress(Timeout):
            await_members(self.lab, "no quorum", lambda: bool(online_members(self.lab)), timeout_s=QUORUM_S)
            return True
        return False
