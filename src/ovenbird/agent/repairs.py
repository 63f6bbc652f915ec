"""What this agent has put right by itself, for its host's facts, from which the acting controller tells everybody.

It reads the agent's own log, where each repair is one event. The latest few are kept for as long as the process lives,
so that those of a time without databases are told afterwards. What goes on and on is told ever more rarely.
"""

from __future__ import annotations

import logging
import re
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from ovenbird.central.consistency import DATABASE_INCONSISTENT
from ovenbird.central.file_watch import DATABASE_FILE_MISSING
from ovenbird.central.member import DATABASE_ARCHIVED, DATABASE_ELECTION_FORCED, DATABASE_FAILED, DATABASE_JOIN_RETRIED
from ovenbird.central.northd import NORTHD_ENDED
from ovenbird.central.promotion import FORMER_KEPT
from ovenbird.host.chassis.chassis import FILTER_RESTORED, SWITCH_REPAIRED
from ovenbird.host.chassis.southbound import REBUILT
from ovenbird.host.gateway.health_checks import CONTROLLER_KILLED
from ovenbird.model.facts import RepairReport
from ovenbird.model.problems import first_few
from ovenbird.plan.host.repeats import Repeats
from ovenbird.process.supervisor import DAEMON_RETURNED, DAEMON_START_FAILED

MAX_REPAIRS = 5
MAX_TEXT_LENGTH = 200

_TEXTS: Mapping[str, Callable[[Mapping[str, Any]], str]] = {
    DAEMON_RETURNED: lambda told: f"{told['daemon']} had ended{_exit_suffix(told['why'])}, and runs again",
    DAEMON_START_FAILED: lambda told: f"{told['daemon']} does not start: {told['error']}",
    CONTROLLER_KILLED: lambda told: f"ovn-controller was ended, to be started anew: {told['evidence']}",
    NORTHD_ENDED: lambda told: f"ovn-northd was ended, to be started anew: {told['evidence']}",
    FILTER_RESTORED: lambda told: f"the packet filter of {', '.join(told['interfaces'])} had gone, and is back",
    SWITCH_REPAIRED: lambda told: f"what somebody had changed in Open vSwitch is as it was: {told['what']}",
    DATABASE_FAILED: lambda told: f"the server of {told['database']} was ended before it could do harm: {told['why']}",
    DATABASE_FILE_MISSING: lambda told: f"the file of {told['database']} had gone, and is written anew",
    DATABASE_INCONSISTENT: lambda told: f"its member of {told['database']} could not apply a change, and is to go",
    DATABASE_ARCHIVED: lambda told: f"the file of {told['database']} was put aside, to join anew: {told['to']}",
    DATABASE_JOIN_RETRIED: lambda told: f"joining {told['database']} took too long, and begins anew",
    DATABASE_ELECTION_FORCED: lambda told: f"the server of {told['database']} was ended: it is to leave, and led again",
    FORMER_KEPT: lambda told: _describe_lost_changes(told["changes_lost"], told["objects"], told["files"]),
    REBUILT: lambda _told: "SB was built anew: ovn-controller has forgotten the old one",
}
"""Event -> what is told of it."""


def _describe_lost_changes(changes: int | None, objects: Sequence[str], files: str) -> str:
    """Return what a host had alone when it was active; "" for nothing."""
    if changes == 0:
        return ""
    count = "an unknown number of" if changes is None else str(changes)
    what = f"{count} acknowledged change{'' if changes == 1 else 's'}{f' of {first_few(objects)}' if objects else ''}"
    return f"{what} had reached no other host when it died, and it has them in {files} alone"


def _exit_suffix(words: str) -> str:
    """`words` are those of `daemon.last_words`."""
    words = re.sub(r"^killed \((.*?)\)", r"signal: \1", words)
    return f" ({words})" if words else ""


class RepairCollector(logging.Handler):
    """Listens to the log of one agent."""

    def __init__(self) -> None:
        super().__init__()
        self._latest: deque[RepairReport] = deque(maxlen=MAX_REPAIRS)
        self._repeats: dict[str, Repeats] = {}
        self._occurrences: dict[str, tuple[int, str]] = {}
        """When each last came (unix milliseconds), and its text."""

    def emit(self, record: logging.LogRecord) -> None:
        """Take a repair from the log; all else passes."""
        text_of = _TEXTS.get(str(record.msg))
        told = vars(record)
        text = text_of(told) if text_of is not None else ""
        if not text:
            return
        key = " ".join((str(record.msg), told.get("daemon", ""), told.get("database", "")))
        self._occurrences[key] = int(1000 * record.created), text[:MAX_TEXT_LENGTH]
        self._repeats[key] = self._repeats.get(key, Repeats()).occurred(time.monotonic())

    def latest(self) -> tuple[RepairReport, ...]:
        """Return the latest of which everybody may hear, oldest first."""
        now_s = time.monotonic()
        due = [(*self._occurrences[key], key) for key, each in tuple(self._repeats.items()) if each.is_due(now_s)]
        for came_ms, text, key in sorted(due):
            times, self._repeats[key] = self._repeats[key].unreported, self._repeats[key].reported(now_s)
            at_ms = max(came_ms, self._latest[-1].at_ms + 1 if self._latest else 0)
            counted = f"{text} ({times} times since this was told last)" if times > 1 else text
            self._latest.append(RepairReport(at_ms=at_ms, text=counted, is_loss=key.startswith(FORMER_KEPT)))
        return tuple(self._latest)


repairs = RepairCollector()
"""Those of this process, which is one host's agent."""
