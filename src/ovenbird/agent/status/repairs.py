"""Collects this agent's automatic repairs for the host report, from which the active controller creates events.

Each repair is one event in the agent's own log. The latest few are kept in memory, so that repairs made while the
databases were unavailable are reported afterwards. A repair that keeps recurring is reported at growing intervals.
"""

import logging
import re
import time
from collections import deque
from collections.abc import Callable, Mapping
from logging.handlers import BufferingHandler
from typing import Any

from ovenbird.central.databases.consistency import DATABASE_INCONSISTENT
from ovenbird.central.databases.server import DATABASE_FILE_DAMAGED, DATABASE_FILE_MISSING
from ovenbird.central.raft.lineage import DATABASE_DIVERGED, DATABASE_OUTDATED, DATABASE_REWOUND
from ovenbird.central.raft.member import (
    DATABASE_ARCHIVED,
    DATABASE_ELECTION_FORCED,
    DATABASE_FAILED,
    DATABASE_JOIN_RETRIED,
)
from ovenbird.host.chassis.chassis import SWITCH_REPAIRED
from ovenbird.host.chassis.firewall.packet_filter import FILTER_RESTORED
from ovenbird.host.chassis.southbound.source import REBUILT
from ovenbird.host.switch.daemons import CONF_DB_REPLACED, CONF_DB_RESTORED
from ovenbird.model.records.losses import CHANGES_LOST
from ovenbird.model.reports.facts import RepairReport
from ovenbird.plan.chassis.repeats import Repeats
from ovenbird.process.daemons.hang_detector import DAEMON_KILLED, KILLED_EVENTS
from ovenbird.process.daemons.supervisor import DAEMON_RETURNED, DAEMON_START_FAILED

MAX_REPAIRS = 5
MAX_TEXT_LENGTH = 200

_TEXTS: Mapping[str, Callable[[Mapping[str, Any]], str]] = {
    DAEMON_RETURNED: lambda fields: f"{fields['daemon']} exited{_exit_suffix(fields['why'])} and was restarted",
    DAEMON_START_FAILED: lambda fields: f"{fields['daemon']} fails to start: {fields['error']}",
    **dict.fromkeys(
        (DAEMON_KILLED, *KILLED_EVENTS.values()),
        lambda fields: f"{fields['daemon']} was killed and will be restarted: {fields['evidence']}",
    ),
    FILTER_RESTORED: lambda fields: (
        f"the nftables rules for {', '.join(fields['interfaces'])} were missing and have been restored"
    ),
    SWITCH_REPAIRED: lambda fields: f"reverted an external change to Open vSwitch: {fields['what']}",
    CONF_DB_REPLACED: lambda fields: f"conf.db was damaged and has been recreated; the old file is {fields['to']}",
    CONF_DB_RESTORED: lambda fields: f"{fields['file']} was missing and has been recreated",
    DATABASE_FAILED: lambda fields: (
        f"the {fields['database']} database server was stopped to protect its data: {fields['why']}"
    ),
    DATABASE_FILE_MISSING: lambda fields: f"the {fields['database']} database file was missing and is being recreated",
    DATABASE_FILE_DAMAGED: lambda fields: (
        f"the {fields['database']} database file was damaged; its archive is {fields['to']}" if "to" in fields else ""
    ),
    DATABASE_INCONSISTENT: lambda fields: (
        f"the local {fields['database']} member could not apply a change and will be replaced"
    ),
    DATABASE_DIVERGED: lambda fields: (
        f"the local {fields['database']} member has entries that its cluster lacks, and is stopped"
    ),
    DATABASE_OUTDATED: lambda fields: (
        f"the local {fields['database']} database file is older than its last run, so the member will be replaced"
    ),
    DATABASE_REWOUND: lambda fields: (
        f"the {fields['database']} member was rebuilt from the leader's entries; its former file is {fields['to']}"
    ),
    CHANGES_LOST: lambda fields: "" if fields["is_recorded"] else fields["text"],
    DATABASE_ARCHIVED: lambda fields: (
        f"the {fields['database']} database file was archived so that the member can rejoin: {fields['to']}"
    ),
    DATABASE_JOIN_RETRIED: lambda fields: f"joining the {fields['database']} cluster timed out and is being retried",
    DATABASE_ELECTION_FORCED: lambda fields: (
        f"the {fields['database']} database server was stopped: it is leaving the cluster but was elected leader again"
    ),
    REBUILT: lambda _fields: "SB was rebuilt, so ovn-controller's cached state of the old database was reset",
}
"""Log event -> the text that is reported for it."""


def _exit_suffix(words: str) -> str:
    """Format the result of `daemon.exit_reason` as a suffix."""
    words = re.sub(r"^killed \((.*?)\)", r"signal: \1", words)
    return f" ({words})" if words else ""


class RepairCollector(logging.Handler):
    """A log handler that collects one agent's repairs."""

    def __init__(self) -> None:
        super().__init__()
        self._latest: deque[RepairReport] = deque(maxlen=MAX_REPAIRS)
        self._repeats: dict[str, Repeats] = {}
        self._occurrences: dict[str, tuple[int, str]] = {}
        """The time (Unix milliseconds) and text of each repair's last occurrence."""

    def take_over(self, early: BufferingHandler) -> None:
        """Start collecting, beginning with what was logged before this module was loaded."""
        logger = logging.getLogger("ovenbird")
        for record in () if self in logger.handlers else early.buffer:
            self.handle(record)
        early.flush()
        logger.removeHandler(early)
        logger.addHandler(self)

    def emit(self, record: logging.LogRecord) -> None:
        """Record a repair event, and ignore all other records."""
        text_of = _TEXTS.get(str(record.msg))
        fields = vars(record)
        text = text_of(fields) if text_of is not None else ""
        if not text:
            return
        key = " ".join((str(record.msg), fields.get("daemon", ""), fields.get("database", "")))
        self._occurrences[key] = int(1000 * record.created), text[:MAX_TEXT_LENGTH]
        self._repeats[key] = self._repeats.get(key, Repeats()).occurred(time.monotonic())

    def latest(self) -> tuple[RepairReport, ...]:
        """Return the latest repairs that are due to be reported, oldest first."""
        now_s = time.monotonic()
        due = [(*self._occurrences[key], key) for key, each in tuple(self._repeats.items()) if each.is_due(now_s)]
        for came_ms, text, key in sorted(due):
            times, self._repeats[key] = self._repeats[key].unreported, self._repeats[key].reported(now_s)
            at_ms = max(came_ms, self._latest[-1].at_ms + 1 if self._latest else 0)
            counted = f"{text} ({times} times since the last report)" if times > 1 else text
            self._latest.append(RepairReport(at_ms=at_ms, text=counted, is_loss=key.startswith(CHANGES_LOST)))
        return tuple(self._latest)


collector = RepairCollector()
"""The collector of this process, which is one host's agent."""
