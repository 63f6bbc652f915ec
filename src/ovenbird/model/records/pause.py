"""The pause (maintenance mode), during which the controller and agents change nothing. Stored in `Cluster.marks`."""

import json
from collections.abc import Mapping
from dataclasses import dataclass

from ovenbird.model.lenient_json import from_json, to_json
from ovenbird.model.records.marks import PAUSE_MARK
from ovenbird.model.untrusted_json import read_object

_CLOCK_SKEW_S = 3600


@dataclass(frozen=True, slots=True, kw_only=True)
class Pause:
    """A pause: who requested it, why, and until when."""

    by: str = ""
    reason: str
    since_s: int
    """Unix time in seconds."""
    until_s: int

    def to_text(self) -> str:
        """Serialize the pause for `Cluster.marks`."""
        return json.dumps(to_json(self))


def stored_pause(marks: Mapping[str, str] | None) -> Pause | None:
    """Return the last pause, whether it is in effect or not."""
    return from_json(Pause, read_object((marks or {}).get(PAUSE_MARK, "")))


def current_pause(marks: Mapping[str, str] | None, now_s: float) -> Pause | None:
    """Return the pause that is in effect, if any."""
    pause = stored_pause(marks)
    return pause if pause is not None and is_in_effect(pause.since_s, pause.until_s, now_s) else None


def is_in_effect(since_s: float, until_s: float, now_s: float) -> bool:
    """Whether a pause holds. One that was requested with a clock far ahead must not last until that date."""
    return since_s - _CLOCK_SKEW_S <= now_s < until_s
