"""The output of a removal, shared by `ovenbird host remove` and `ovenbird host replace`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ovenbird.model.problems import first_few


def removed_text(answer: Mapping[str, Any]) -> str:
    """Return what was removed, with the quorum check of each step."""
    done = "would leave" if answer["dry_run"] else "left"
    lines = [
        f"{one['database']}: member {one['sid']} of {one['host']} {done}: {one['arithmetic']}"
        for one in answer["removed"]
    ]
    if left := answer.get("left"):
        routers = f"; it was the active gateway for {', '.join(left['routers'])}" if left["routers"] else ""
        lines.append(f"{left['host']} {'would leave' if answer['dry_run'] else 'has left'} the cluster{routers}")
        if left.get("workloads"):
            lines.append(f"{'would be ' if answer['dry_run'] else ''}disconnected: {first_few(left['workloads'])}")
    return "\n".join(lines)
