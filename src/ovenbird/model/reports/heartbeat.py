"""Decides from the age of its heartbeat whether a host is reporting. All thresholds for that age are here.

An age of None is unknown: such a host is neither reporting nor silent.
"""

import hashlib
from typing import TypeGuard

HEARTBEAT_S = 5.0
"""An agent sends a heartbeat at its first poll after this long, so every 5 to 6 s."""
HEARTBEAT_DUE_S = 6.0
"""An agent that has not reported for this long is unresponsive. Used only to explain other evidence."""
MISSED_HEARTBEAT_S = 7.0
"""After this long without a heartbeat, an agent has missed one."""
BOOT_RUNNING_S = 8.0
"""A little more than one interval, so that a host's own previous boot rarely counts as running."""
REPORT_VALID_S = 12.0
"""A little more than two intervals. Failover and upgrades ignore an older report."""
HEARTBEAT_STALE_S = 15.0
"""Three intervals. After this long, a host is not reporting."""


def is_reporting(age_s: float | None, within_s: float = HEARTBEAT_STALE_S) -> bool:
    """Whether a host is known to have sent a heartbeat recently."""
    return age_s is not None and age_s <= within_s


def is_silent(age_s: float | None) -> TypeGuard[float]:
    """Whether a host is known to have stopped sending heartbeats."""
    return age_s is not None and not is_reporting(age_s)


LARGE_CLUSTER = 20
"""From this many hosts, compute hosts use locks and spread their reconnections."""
REPLY_S = 60.0
"""Time limit for a request that all these hosts make at once. To repeat it sooner would only lengthen the queue."""
LOCKED_HEARTBEAT_S = 600.0
"""With a lock, heartbeats only show the host's clock."""
HELD, WATCHED = "held", "watched"
"""The values of `HostFacts.heartbeat_locks` on a compute host and on a central host."""


def lock_name(host: str) -> str:
    """Return the name of a host's lock. OVSDB allows only identifiers, and host names may have '-' and '.'."""
    return f"alive_{hashlib.sha256(host.encode()).hexdigest()[:16]}"
