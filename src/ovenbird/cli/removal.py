"""Host removal and its output, shared by `ovenbird host remove` and `ovenbird host replace`."""

from __future__ import annotations

import time
from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from ovenbird.model.errors import OvenbirdError, Timeout
from ovenbird.model.problems import first_few

if TYPE_CHECKING:
    from ovenbird.client.client import Client

REMOVE_TIMEOUT_S = 70.0
GONE_TIMEOUT_S = 90.0
POLL_S = 0.5


def remove_host(client: Client, name: str, *, dry_run: bool, force: bool) -> dict[str, Any]:
    """Remove a host, wait until its members have left all databases, and return what was removed."""
    body = {"host": name, "dry_run": dry_run, "force": force}
    answer = client.post("/v1/hosts/remove", body, timeout_s=REMOVE_TIMEOUT_S)
    if answer.get("left") and not dry_run:
        await_members_gone(client, name, {one["sid"] for one in answer["removed"]})
    return answer


def await_members_gone(client: Client, name: str, sids: Collection[str]) -> None:
    """Wait until these members have left all databases. The agents restart meanwhile, so the API may be down."""
    deadline_s = time.monotonic() + GONE_TIMEOUT_S
    while sids:
        with suppress(OvenbirdError):
            databases = client.get("/v1/hosts")["databases"].values()
            if not any(member["sid"] in sids for database in databases for member in database["members"]):
                return
        if time.monotonic() > deadline_s:
            raise Timeout(
                f"{name} has been removed from the cluster, but its database members are still listed",
                subject=name,
                hint="they are removed automatically once all other members are up; see `ovenbird db members`",
            )
        time.sleep(POLL_S)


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
