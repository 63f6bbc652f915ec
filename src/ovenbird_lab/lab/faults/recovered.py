"""The command that an operator types when most central hosts are gone for good.

Nothing breaks by it, but a drill can measure what workloads see of it, and prove what is left afterwards.
"""

from __future__ import annotations

import json
import time
from dataclasses import dataclass
from typing import ClassVar

from ovenbird.model.cluster import Database, Role
from ovenbird.model.errors import OvenbirdError
from ovenbird_lab.lab.faults.fault import Act

COMMAND_S = 90.0
SETTLED_S = 30.0
"""How long it may be unknown whether a majority lives."""
AGAIN_S = 1.0
UNSETTLED = "unsettled"


@dataclass(kw_only=True)
class Recover(Act):
    """Make a central node's databases the cluster, without the central nodes that are off (`ovenbird recover`)."""

    kind: ClassVar[str] = "recover"
    stored: ClassVar[tuple[str, ...]] = ("node",)
    node: str
    _recovered: tuple[str, ...] = ()

    def describe(self) -> str:
        """Return one line for people."""
        return f"recovery from what {self.node} has"

    def available(self) -> str | None:
        """Say no when no central node is off."""
        self.lab.node(self.node).require_init()
        return None if self._offline_centrals else "every central node is on"

    def act(self) -> None:
        """Type the command, and again while the members do not know yet that they are alone."""
        without = [word for name in self._offline_centrals for word in ("--without", name)]
        command = ["ovenbird", "recover", *without, "-o", "json"]
        deadline_s = time.monotonic() + SETTLED_S
        while True:
            done = self.lab.node(self.node).run(command, timeout_s=COMMAND_S)
            told = json.loads(done.stdout)
            if done.ok:
                self._recovered = tuple(told["recovered"])
                return
            error = told["error"]
            if error["code"] != UNSETTLED or time.monotonic() > deadline_s:
                raise OvenbirdError(error["message"], subject=self.node, evidence=error["evidence"], hint=error["hint"])
            time.sleep(AGAIN_S)

    def took_effect(self) -> bool:
        """Whether every database was recovered."""
        return set(self._recovered) == {database.short for database in Database}

    @property
    def _offline_centrals(self) -> list[str]:
        nodes = self.lab.nodes.values()
        return [node.name for node in nodes if node.spec and Role.CENTRAL in node.spec.roles and not node.is_up]
