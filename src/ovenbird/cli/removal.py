"""Taking a host out, as `ovenbird host remove` and `ovenbird host replace` do, and what is told of it."""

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
    """Take a host out of the cluster; return what was removed once no database counts its members."""
    body = {"host": name, "dry_run": dry_run, "force": force}
    answer = client.post("/v1/hosts/remove", body, timeout_s=REMOVE_TIMEOUT_S)
    if answer.get("left") and not dry_run:
        await_members_gone(client, name, {one["sid"] for one in answer["removed"]})
    return answer


def await_members_gone(client: Client, name: str, sids: Collection[str]) -> None:
    """Return when no database counts any of these members. All APIs begin anew meanwhile, and may not answer."""
    deadline_s = time.monotonic() + GONE_TIMEOUT_S
    while sids:
        with suppress(OvenbirdError):
            databases = client.get("/v1/hosts")["databases"].values()
            if not any(member["sid"] in sids for database in databases for member in database["members"]):
                return
        if time.monotonic() > deadline_s:
            raise Timeout(
                f"{name} is no host of the cluster any more, but databases still count its members",
                subject=name,
                hint="they go by themselves as soon as all others are there: see `ovenbird host list`",
            )
        time.sleep(POLL_S)


def removed_text(answer: Mapping[str, Any]) -> str:
    """Return what was removed, with the arithmetic of each step."""
    done = "would leave" if answer["dry_run"] else "left"
    lines = [
        f"{one['database']}: the member {one['sid']} of {one['host']} {done}: {one['arithmetic']}"
        for one in answer["removed"]
    ]
    if left := answer.get("left"):
        carried = f"; it carried {', '.join(left['routers'])}" if left["routers"] else ""
        lines.append(f"{left['host']} {'would leave' if answer['dry_run'] else 'has left'} the cluster{carried}")
        if left.get("workloads"):
            lines.append(f"{'would be ' if answer['dry_run'] else ''}cut off: {first_few(left['workloads'])}")
    return "\n".join(lines)
