"""A central node gets another address for a while, by the steps of docs/databases.md."""

from __future__ import annotations

from dataclasses import dataclass
from ipaddress import ip_network
from typing import ClassVar

from ovenbird.model.cluster import Database, Role
from ovenbird_lab.lab.faults.fault import Fault
from ovenbird_lab.lab.members import apply_cluster_file, await_members, online_members


@dataclass(kw_only=True)
class NewAddress(Fault):
    """Switch a central node off, and on again with a free address of the underlay; healed, it moves back."""

    kind: ClassVar[str] = "new-address"
    stored: ClassVar[tuple[str, ...]] = ("node",)
    node: str

    def describe(self) -> str:
        """Return one line for people."""
        return f"a new address for {self.node}"

    def available(self) -> str | None:
        """Say no unless the others keep the databases meanwhile."""
        spec, state = self.lab.node(self.node).spec, self.lab.file.require()
        if spec is None or spec.roles != {Role.CENTRAL}:
            return "it is for nodes that are central and nothing else"
        if self.lab.spec.is_active_backup or len(self.lab.spec.cluster().centrals) < 3:
            return "it needs RAFT databases on three nodes: the others must be a majority"
        if state.faults:
            return "another fault is in force: `ovenbird lab fault heal` first"
        return None if self._free_address() else f"{self.lab.spec.underlay} has no free address"

    def act(self) -> None:
        """Move it, and wait until its members are there."""
        self._move({self.node: self._free_address()})

    def took_effect(self) -> bool:
        """Whether the databases have the members of the cluster files, which name another address."""
        return self.lab.current != self.lab.spec and self._all_members_up()

    def undo(self) -> None:
        """Move it back."""
        self._move({})

    def _move(self, moved: dict[str, str]) -> None:
        self.lab.power_off(self.node)
        with self.lab.file.change() as state:
            state.moved = moved
        apply_cluster_file(self.lab, self.lab.current.cluster(), self.lab.nodes.values())
        self.lab.power_on(self.node)
        await_members(self.lab, f"{self.node} has not joined anew", self._all_members_up)

    def _all_members_up(self) -> bool:
        return online_members(self.lab) == [{host.name for host in self.lab.spec.cluster().centrals}] * len(Database)

    def _free_address(self) -> str:
        spec = self.lab.spec
        taken = {node.address for node in spec.nodes} | {each.address.partition("/")[0] for each in spec.outside}
        return next((str(each) for each in ip_network(spec.underlay).hosts() if str(each) not in taken), "")
