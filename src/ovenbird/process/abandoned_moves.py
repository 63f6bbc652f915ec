"""The files that record which moves of the host's addresses to a bridge were refused or rolled back.

While such a file exists the move is not tried again, so the host is cut off at most once.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from pathlib import Path

from ovenbird.model.layout import Layout

OWN_UPLINK = "uplink-given-up.json"
"""For the uplink with the host's address in the cluster. Other files are named after their bridge."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AbandonedMove:
    """One move that was given up."""

    file: Path
    interface: str
    bridge: str
    reason: str

    @property
    def message(self) -> str:
        """What happened."""
        return f"{self.interface} is no port of {self.bridge}: {self.reason}"

    @property
    def hint(self) -> str:
        """What to do next."""
        return f"correct the cause, then `rm {self.file}` tries again"

    def to_json(self) -> str:
        """Return the content of its file."""
        return json.dumps({"interface": self.interface, "home": self.bridge, "reason": self.reason})


def read_abandoned_move(file: Path, interface: str = "", bridge: str = "") -> AbandonedMove | None:
    """Return what a file records. An unreadable one (the disk was full) counts, for the interface and bridge given."""
    try:
        stored = json.loads(file.read_text(encoding="utf-8"))
    except FileNotFoundError:
        return None
    except ValueError:
        stored = {}
    reason = stored.get("reason", "the host lost its network, so the move was rolled back")
    return AbandonedMove(
        file=file, interface=stored.get("interface", interface), bridge=stored.get("home", bridge), reason=reason
    )


def all_abandoned_moves(layout: Layout) -> list[AbandonedMove]:
    """Return every move that was given up."""
    files = sorted(layout.state_dir.glob("*-given-up.json"))
    return [found for file in files if (found := read_abandoned_move(file, "an interface", "a bridge"))]
