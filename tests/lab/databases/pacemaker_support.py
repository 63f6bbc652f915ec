"""What `test_pacemaker.py` shares with other tests."""

from __future__ import annotations

from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.readiness import get_status


def active(lab: Lab) -> str:
    """Return the active database host, or "" until the cluster is healthy."""
    status = next(filter(None, map(get_status, lab.central_sockets())), None)
    if status is None or status["verdict"] != "healthy":
        return ""
    return str(status["databases"]["nb"]["leader"] or "")
