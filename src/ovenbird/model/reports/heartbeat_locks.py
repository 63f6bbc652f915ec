"""In a large cluster, a compute host shows that it is alive by holding an OVSDB lock, not by writing (ADR 0038)."""

from __future__ import annotations

import hashlib

LARGE_CLUSTER = 20
"""From this many hosts, compute hosts use locks and spread their reconnections."""
REPLY_S = 60.0
"""Time limit for a request that all these hosts make at once. To repeat it sooner would only lengthen the queue."""
HELD, WATCHED = "held", "watched"
"""The values of `HostFacts.heartbeat_locks` on a compute host and on a central host."""


def lock_name(host: str) -> str:
    """Return the name of a host's lock. OVSDB allows only identifiers, and host names may have '-' and '.'."""
    return f"alive_{hashlib.sha256(host.encode()).hexdigest()[:16]}"
