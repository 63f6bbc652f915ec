"""The host that is being upgraded: a mark in the row `Cluster`, so that whoever asks anywhere can go on with it."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass

from ovenbird.model.lenient_json import from_json, to_json
from ovenbird.model.untrusted_json import read_object

MARK = ":upgrade"
"""No host has such a name: the other marks are by host."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Upgrading:
    """One host at a time."""

    host: str
    boot_id: str
    """Of the boot in which it began (random(4)): with another one, the newer daemons run."""
    since_s: int
    """Unix seconds."""
    was_drained: bool = False
    """Whether somebody wanted it to carry no routers before: it stays so."""
    ended_s: int = 0
    """When it was back in service; 0 until then."""

    def to_text(self) -> str:
        """Return it as the mark has it."""
        return json.dumps(to_json(self))


def read_upgrading(marks: Mapping[str, str] | None) -> Upgrading | None:
    """Return the host that is being upgraded, or was last."""
    return from_json(Upgrading, read_object((marks or {}).get(MARK, "")))
