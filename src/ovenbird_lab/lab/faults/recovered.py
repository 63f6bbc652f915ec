"""Disaster recovery after a majority of the central hosts is permanently lost.

This is not a failure, but a drill can measure its impact on workloads and verify the data afterwards.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import ClassVar

from ovenbird.model.cluster import Database, Role
from ovenbird.model.errors import OvenbirdError
from ovenbird.process.waiting import attempts
from ovenbird_lab.lab.faults.fault import Act
from ovenbird_lab.lab.node import ovenbird_command

COMMAND_S = 90.0
SETTLED_S = 30.0
"""How long to retry while it is still unknown whether a majority is up."""
AGAIN_S = 1.0
UNSETTLED = "unsettled"


@dataclass(kw_only=True)
class Recover(Act):
    """Recover the databases on one central node, without those that are off (`ovenbird db recover`)."""

    kind: ClassVar[str] = "recover"
    stored: ClassVar[tuple[str, ...]] = ("node",)
    node: str
    _recovered: tuple[str, ...] = ()

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return f"recovery from the databases on {self.node}"

    def available(self) -> str | None:
        """Refuse if no central node is off."""
        self.lab.node(self.node).require_init()
        return None if self._offline_centrals else "all central nodes are running"

    def act(self) -> None:
        """Run the command, and retry until the surviving members have detected the loss of quorum."""
        without = [word for name in self._offline_centrals for word in ("--without", name)]
        command = [*ovenbird_command(), "db", "recover", *without, "-o", "json"]
        for _ in attempts(SETTLED_S, AGAIN_S):
            done = self.lab.node(self.node).run(command, timeout_s=COMMAND_S)
            output = json.loads(done.stdout)
            if done.ok:
                self._recovered = tuple(output["recovered"])
                return
            error = output["error"]
            if error["code"] != UNSETTLED:
                break
        raise OvenbirdError(error["message"], subject=self.node, evidence=error["evidence"], hint=error["hint"])

    def took_effect(self) -> bool:
        """Return whether every database was recovered."""
        return set(self._recovered) == {database.short for database in Database}

    @property
    def _offline_centrals(self) -> list[str]:
        nodes = self.lab.nodes.values()
        return [node.name for node in nodes if node.spec and Role.CENTRAL in node.spec.roles and not node.is_up]
