"""Replica status and switchover for active-backup databases.

Only the active databases accept network connections, so the state of the replicas comes from host reports.
"""

import time
from collections.abc import Iterable
from dataclasses import replace
from datetime import UTC, datetime, timedelta

from ovenbird.central.active_backup.attributes import PeerAttributes
from ovenbird.central.databases.probes import probe_members
from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.records import NodeRecord
from ovenbird.model.cluster import Database
from ovenbird.model.errors import Refused, Timeout
from ovenbird.model.layout import Layout
from ovenbird.model.lenient_json import from_json
from ovenbird.model.replies import Maintained, MaintenanceStep, MemberLists
from ovenbird.model.reports.facts import MEMBER, MemberReport
from ovenbird.model.reports.heartbeat import is_reporting
from ovenbird.model.untrusted_json import read_object
from ovenbird.plan.pacemaker.promotion import PromotionBlocker
from ovenbird.plan.pacemaker.record import read_term
from ovenbird.plan.pacemaker.resources import CLONE, promotion_ban
from ovenbird.plan.status.observation import DatabaseView, Member, MemberState
from ovenbird.process.atomic_file import read_or_empty
from ovenbird.process.command import run
from ovenbird.process.waiting import async_attempts

SWITCHOVER_TIMEOUT_S = 30.0
SCORE_TIMEOUT_S = 10.0
"""How long to wait for updated promotion scores. Agents publish them every second."""
POLL_S = 0.1


def with_replicas(
    views: tuple[DatabaseView, ...], nodes: Iterable[NodeRecord], layout: Layout, now_s: float
) -> tuple[DatabaseView, ...]:
    """Return the database views with the state of each replica filled in from the host reports."""
    blocker = _read_blocker(layout)
    fresh = {node.name: node.facts.databases for node in nodes if is_reporting(node.age_s(now_s))}

    def seen(view: DatabaseView, member: Member) -> Member:
        report = fresh.get(member.host, {}).get(view.name)
        return member if member.state is MemberState.LEADER or report is None else _replica_member(member, report)

    return tuple(
        replace(
            view,
            is_active_backup=True,
            promotion_blocker=blocker,
            members=tuple(seen(view, one) for one in view.members),
        )
        for view in views
    )


def _read_blocker(layout: Layout) -> PromotionBlocker | None:
    if not layout.databases_held.exists():
        return PromotionBlocker(why="its agent has no information about the other hosts")
    if not (text := layout.databases_held.read_text()):
        return None
    return from_json(PromotionBlocker, read_object(text))


def _replica_member(member: Member, report: MemberReport) -> Member:
    if report.status == MEMBER and not report.is_leader:
        return replace(member, state=MemberState.FOLLOWER, why="", behind_s=report.behind_s)
    return replace(member, state=MemberState.DISCONNECTED, why=report.status)


async def replica_status(service: ControllerService, layout: Layout) -> MemberLists:
    """Return the active host and the replicas of each database, in the format of `GET /v1/hosts`."""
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
    """Return the hosts whose databases are active. This is exactly one host, except during a switchover."""
    views = await probe_members(service.cluster)
    return frozenset(one.host for view in views for one in view.members_in(MemberState.LEADER))


async def check_not_active(service: ControllerService, name: str) -> None:
    """Raise Refused if the databases are active on this host."""
    if name in await active_hosts(service):
        hint = f"run `ovenbird db move-leader {name}` first to switch over to another host"
        raise Refused(f"the databases are active on {name}", code="is_active", subject=name, hint=hint)


async def switch_over(service: ControllerService, layout: Layout, name: str, *, dry_run: bool) -> Maintained:
    """Have Pacemaker promote the replicas on another host, and return the steps with the new active host.

    The OCF agent bars a standby that does not get the last changes in time, and this host then becomes active again.
    """
    views = with_replicas(await probe_members(service.cluster), service.store.nodes(), layout, time.time())
    ready = {one.host for one in views[0].members if all(_is_replicating(view, one.host) for view in views)}
    response: Maintained = {"host": name, "restarts": False, "dry_run": dry_run, "steps": []}
    if name not in await active_hosts(service):
        return response
    if not ready:
        raise Refused(
            f"no other host has an in-sync replica of the databases on {name}",
            code="no_copy",
            subject=name,
            hint="check `ovenbird status`, and bring a standby host back first",
        )
    steps: list[MaintenanceStep] = [
        {"database": database.short, "host": name, "arithmetic": _describe_in_sync(ready)} for database in Database
    ]
    if dry_run:
        return response | {"steps": steps}
    began_s = time.monotonic()
    until = f"{datetime.now(UTC) + timedelta(seconds=SWITCHOVER_TIMEOUT_S):%Y-%m-%d %H:%M:%SZ}"
    constraint = promotion_ban(name, until)
    await run("cibadmin", "--modify", "--allow-create", "--scope", "constraints", "--xml-text", constraint)
    try:
        async for _ in async_attempts(began_s + SWITCHOVER_TIMEOUT_S - time.monotonic(), POLL_S):
            if (there := await active_hosts(service)) and name not in there:
                break
            if not there and await _are_barred(ready, layout):
                raise Refused(
                    f"{', '.join(sorted(ready))} did not receive the last changes in time, so {name} stays active",
                    code="no_copy",
                    subject=name,
                    hint="check the standby's load and the network between the hosts, and try again",
                )
        else:
            hint = "run `crm_mon -1` for details"
            raise Timeout(f"no standby host was promoted to replace {name}", subject=name, hint=hint)
        took_ms = round(1000 * (time.monotonic() - began_s))
        await _wait_for_scores(name, there)
    finally:
        await run("crm_resource", "--resource", CLONE, "--promoted", "--node", name, "--clear")
    leader = ", ".join(sorted(there))
    return response | {"steps": [{**step, "leader": leader, "took_ms": took_ms} for step in steps]}


async def _are_barred(hosts: Iterable[str], layout: Layout) -> bool:
    number, bars = read_term(read_or_empty(layout.term_file)).number, await PeerAttributes().bars()
    return all(bars.get(host, 0) >= number for host in hosts)


async def _wait_for_scores(former: str, active: Iterable[str]) -> None:
    """Wait until the promotion scores favor the new active host. With the old scores, Pacemaker would fail back."""
    async for _ in async_attempts(SCORE_TIMEOUT_S, POLL_S, strict=True):
        scores = await PeerAttributes().scores()
        if scores.get(former, 0) < min(scores.get(name, 0) for name in active):
            return


def _describe_in_sync(hosts: Iterable[str]) -> str:
    return f"in-sync replicas: {', '.join(sorted(hosts))}"


def _is_replicating(view: DatabaseView, host: str) -> bool:
    return any(one.host == host and one.state is MemberState.FOLLOWER for one in view.members)
