"""Temporarily changes the address of a central node, as in docs/how-to/change-configuration.md."""

from __future__ import annotations

from dataclasses import dataclass
from ipaddress import ip_network
from typing import ClassVar

from ovenbird.model.cluster import Database, Role
from ovenbird_lab.lab.faults.fault import Fault
from ovenbird_lab.lab.members import apply_cluster_file, apply_hosts, await_members, online_members


@dataclass(kw_only=True)
class NewAddress(Fault):
    """Power-cycle a central node with a new underlay address; healing restores the old one."""

    kind: ClassVar[str] = "new-address"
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
