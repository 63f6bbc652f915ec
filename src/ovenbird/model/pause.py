"""A pause of the cluster: for so long, controller and agents leave everything as it is. A mark in the row `Cluster`."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass

from ovenbird.model.lenient_json import from_json, to_json
from ovenbird.model.untrusted_json import read_object

MARK = ":pause"
"""No host has such a name: the other marks are by host."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Pause:
    """Who wanted it, why, and until when."""

    by: str = ""
    reason: str
    since_s: int
    """Unix seconds."""
    until_s: int

    def to_text(self) -> str:
        """Return it as the mark has it."""
        return json.dumps(to_json(self))


def current_pause(marks: Mapping[str, str] | None, now_s: float) -> Pause | None:
    """Return the pause that there is now."""
    pause = from_json(Pause, read_object((marks or {}).get(MARK, "")))
    return pause if pause is not None and now_s < pause.until_s else None
