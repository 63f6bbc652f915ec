"""The files that record which moves of the host's addresses to a bridge were refused or rolled back.

A move is not retried while its file exists, so a failing move does not keep disconnecting the host.
"""

import json
from dataclasses import dataclass
from pathlib import Path

from ovenbird.model.layout import Layout

OWN_UPLINK = "uplink-given-up.json"
"""For the uplink that has the host's cluster address. The other files are named after their bridge."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AbandonedMove:
    """One move that was refused or rolled back."""

    file: Path
    interface: str
    bridge: str
    reason: str

    @property
    def message(self) -> str:
        """The problem, for the operator."""
        return f"{self.interface} was not added to {self.bridge}: {self.reason}"

    @property
    def hint(self) -> str:
        """The next step, for the operator."""
        return f"correct the cause, then run `rm {self.file}` to retry"

    def to_json(self) -> str:
        """Return the content of its file."""
        return json.dumps({"interface": self.interface, "home": self.bridge, "reason": self.reason})


def read_abandoned_move(file: Path, interface: str = "", bridge: str = "") -> AbandonedMove | None:
    """Return the move that a file records. A corrupt file (after a full disk) counts for the given interface."""
    try:
        stored = json.loads(file.read_text())
    except FileNotFoundError:
        return None
    except ValueError:
        stored = {}
    reason = stored.get("reason", "the host lost its network, so the move was rolled back")
    return AbandonedMove(
        file=file, interface=stored.get("interface", interface), bridge=stored.get("home", bridge), reason=reason
    )


def all_abandoned_moves(layout: Layout) -> list[AbandonedMove]:
    """Return every abandoned move."""
    files = sorted(layout.state_dir.glob("*-given-up.json"))
    return [found for file in files if (found := read_abandoned_move(file, "an interface", "a bridge"))]
