"""What hosts tell of their copies of active-backup databases: only the active ones can be asked over the network."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

from ovenbird.api.hosts.members import probe_members
from ovenbird.central.promotion import PeerAttributes
from ovenbird.controller.declared.records import NodeRecord
from ovenbird.controller.service import ControllerService
from ovenbird.model.cluster import Database
from ovenbird.model.errors import Refused, Timeout
from ovenbird.model.facts import MEMBER, MemberReport
from ovenbird.model.layout import Layout
from ovenbird.plan.health.observation import DatabaseView, Member, MemberState
from ovenbird.plan.pacemaker.resources import CLONE, promotion_ban
from ovenbird.plan.raft.peer_reports import FRESH_S
from ovenbird.process.command import run

SWITCHOVER_TIMEOUT_S = 30.0
SCORE_TIMEOUT_S = 10.0
"""Agents tell their hosts' scores every second."""
POLL_S = 0.1


def with_replicas(
    views: tuple[DatabaseView, ...], nodes: Iterable[NodeRecord], layout: Layout, now_s: float
) -> tuple[DatabaseView, ...]:
    """Return the databases with the copies that follow, by the word of their hosts' agents."""
    held = layout.databases_held
    why = held.read_text("utf-8") if held.exists() else "its agent knows nothing of the other hosts"
    fresh = {node.name: node.facts.databases for node in nodes if node.age_s(now_s) <= FRESH_S}

    def seen(view: DatabaseView, member: Member) -> Member:
        told = fresh.get(member.host, {}).get(view.name)
        return member if member.state is MemberState.LEADER or told is None else _replica_member(member, told)

    return tuple(
        replace(
            view, is_active_backup=True, promotion_blocker=why, members=tuple(seen(view, one) for one in view.members)
        )
        for view in views
    )


def _replica_member(member: Member, told: MemberReport) -> Member:
    if told.status == MEMBER and not told.is_leader:
        return replace(member, state=MemberState.FOLLOWER, why="", behind_s=told.behind_s)
    return replace(member, state=MemberState.DISCONNECTED, why=told.status)


async def replica_status(service: ControllerService, layout: Layout) -> dict[str, Any]:
    """Return who has the active databases and whose copies follow, in the form of `GET /v1/hosts`."""
    views = with_replicas(await probe_members(service.cluster), service.store.nodes(), layout, time.time())
    serving = (MemberState.LEADER, MemberState.FOLLOWER)
    return {
        "cluster": service.cluster.name,
        "observer": service.node,
        "databases": {
            view.name: {
                "counted": len(view.members),
                "majority": view.quorum,
                "living": len(view.members_in(*serving)),
                "may_fail": max(0, len(view.members_in(*serving)) - 1),
                "members": [
                    {
                        "host": one.host,
                        "address": one.remote,
                        "sid": "",
                        "life": "lives" if one.state in serving else "away",
                        "why": one.why or one.state.value,
                    }
                    for one in view.members
                ],
            }
            for view in views
        },
    }


async def active_hosts(service: ControllerService) -> frozenset[str]:
    """Return the hosts that have active databases: one, but for the time in which they move."""
    views = await probe_members(service.cluster)
    return frozenset(one.host for view in views for one in view.members_in(MemberState.LEADER))


async def check_not_active(service: ControllerService, name: str) -> None:
    """Raise Refused if a host has the active databases."""
    if name in await active_hosts(service):
        hint = f"`ovenbird move-leader {name}` has another one take them over"
        raise Refused(f"{name} has the active databases", code="is_active", subject=name, hint=hint)


async def switch_over(service: ControllerService, layout: Layout, name: str, *, dry_run: bool) -> dict[str, Any]:
    """Have Pacemaker make another host's copies the active ones; return who has them now."""
    views = with_replicas(await probe_members(service.cluster), service.store.nodes(), layout, time.time())
    ready = {one.host for one in views[0].members if all(_is_replicating(view, one.host) for view in views)}
    told = {"host": name, "restarts": False, "dry_run": dry_run}
    if name not in await active_hosts(service):
        return told | {"steps": []}
    if not ready:
        raise Refused(
            f"no other host has complete copies of what {name} has",
            code="no_copy",
            subject=name,
            hint="`ovenbird status` says why; bring the other host back first",
        )
    steps = [
        {"database": database.short, "host": name, "arithmetic": _describe_in_sync(ready)} for database in Database
    ]
    if dry_run:
        return told | {"steps": steps}
    began_s = time.monotonic()
    until = f"{datetime.now(UTC) + timedelta(seconds=SWITCHOVER_TIMEOUT_S):%Y-%m-%d %H:%M:%SZ}"
    constraint = promotion_ban(name, until)
    await run("cibadmin", "--modify", "--allow-create", "--scope", "constraints", "--xml-text", constraint)
    try:
        while not (there := await active_hosts(service)) or name in there:
            if time.monotonic() - began_s > SWITCHOVER_TIMEOUT_S:
                raise Timeout(f"no host has taken over from {name}", subject=name, hint="`crm_mon -1` says why")
            await asyncio.sleep(POLL_S)
        took_ms = round(1000 * (time.monotonic() - began_s))
        await _wait_for_scores(name, there)
    finally:
        await run("crm_resource", "--resource", CLONE, "--promoted", "--node", name, "--clear")
    done = {"leader": ", ".join(sorted(there)), "took_ms": took_ms}
    return told | {"steps": [step | done for step in steps]}


async def _wait_for_scores(former: str, active: Iterable[str]) -> None:
    """Return when the scores say who is active now: by earlier ones, Pacemaker would move the databases back."""
    deadline_s = time.monotonic() + SCORE_TIMEOUT_S
    while time.monotonic() < deadline_s:
        scores = await PeerAttributes().scores()
        if scores.get(former, 0) < min(scores.get(name, 0) for name in active):
            return
        await asyncio.sleep(POLL_S)


def _describe_in_sync(hosts: Iterable[str]) -> str:
    return f"complete copies: {', '.join(sorted(hosts))}"


def _is_replicating(view: DatabaseView, host: str) -> bool:
    return any(one.host == host and one.state is MemberState.FOLLOWER for one in view.members)
