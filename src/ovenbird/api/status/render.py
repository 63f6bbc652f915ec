"""Renders an evaluated snapshot as JSON, for `GET /v1/status` and `ovenbird status -o json`.

None always means that the query failed, and the adjacent `why` gives the reason.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping

from ovenbird.api.status.schemas import (
    Activity,
    ChassisStatus,
    ControllerStatus,
    DatabaseStatus,
    FiredRule,
    MemberStatus,
    NorthdStatus,
    RouterStatus,
    Status,
    StatusSummary,
)
from ovenbird.controller.gateways.view import active_since
from ovenbird.controller.store.records import GatewayChangeRecord
from ovenbird.model.reports.facts import NorthdState
from ovenbird.model.reports.heartbeat import is_reporting
from ovenbird.plan.capabilities import FeatureSupport
from ovenbird.plan.status.assessment import Health, gateway_liveness, why_unhealthy
from ovenbird.plan.status.observation import Bfd, Chassis, DatabaseView, Member, MemberState, RouterView, Snapshot
from ovenbird.plan.status.reason import StatusFinding
from ovenbird.plan.status.rules.gateways import is_gateway_healthy
from ovenbird.plan.status.views.advice import advise
from ovenbird.plan.status.views.headline import impact

Latest = Mapping[str, GatewayChangeRecord]
"""The latest change of each gateway port."""


def render_summary(
    snapshot: Snapshot, health: Health, addresses: Mapping[str, str], activity: Activity
) -> StatusSummary:
    """Return the part of the status that the web UI shows too. `addresses` maps host names to addresses."""
    return {
        "verdict": health.verdict,
        "impact": impact(snapshot, health),
        "cluster": snapshot.cluster,
        "observer": snapshot.observer,
        "at_s": round(snapshot.at_s, 3),
        "cut_off": any(reason.rule == "database.cut_off" for reason in health.reasons),
        "matters": list(advise(snapshot, health, addresses)),
        "warnings": [warning.text for warning in health.warnings],
        **activity,
    }


def render_status(
    snapshot: Snapshot, health: Health, summary: StatusSummary, latest: Latest, features: Iterable[FeatureSupport]
) -> Status:
    """Return the response body."""
    sessions = defaultdict[str, list[Bfd]](list)
    for session in snapshot.bfd:
        if is_reporting(session.age_s):
            sessions[session.host].append(session)
    return {
        **summary,
        "cluster_uuid": snapshot.cluster_uuid,
        "installations": dict(snapshot.installations),
        "reasons": [
            {"verdict": reason.verdict, **_finding(reason), "unknown": reason.is_unknown} for reason in health.reasons
        ],
        "warning_details": [_finding(warning) for warning in health.warnings],
        "databases": {view.name: _database(view, health) for view in snapshot.databases},
        "northd": _northd(snapshot),
        "controller": _controller(snapshot),
        "contacts": {name: {"reach": one.reach, "why": one.why} for name, one in snapshot.contacts.items()},
        "sb_cfg": snapshot.sb_cfg,
        "chassis": [_chassis(snapshot, health, one, sessions[one.name]) for one in snapshot.chassis],
        "bfd": [
            {"host": one.host, "peer": one.peer, "up": one.up, "age_s": round(one.age_s, 1)} for one in snapshot.bfd
        ],
        "bfd_detect_ms": snapshot.bfd_detect_ms,
        "ipsec": snapshot.ipsec.value,
        "routers": _routers(snapshot, health, latest),
        "fitness": list(snapshot.fitness),
        "autonomy": {
            "works_without_central": works_without_central(snapshot),
            "gateways": list(snapshot.autonomy),
            "exceptions": list(snapshot.central_dependencies),
        },
        "apart": sorted(snapshot.apart),
        "problems": None if snapshot.problems is None else list(snapshot.problems),
        "drift": None if snapshot.drift is None else list(snapshot.drift),
        "tasks": list(features),
    }


def _finding(finding: StatusFinding) -> FiredRule:
    return {
        "rule": finding.rule,
        "subject": finding.subject,
        "message": finding.message,
        "hint": finding.hint,
        "repair": finding.remedy.repair if finding.remedy else None,
    }


def works_without_central(snapshot: Snapshot) -> bool | None:
    """Return whether every gateway can fail over while the central hosts are down; None if that is unknown."""
    results = [gateway.works_alone for gateway in snapshot.autonomy]
    return False if False in results else None if None in results or not results else True


def _database(view: DatabaseView, health: Health) -> DatabaseStatus:
    leaders = view.members_in(MemberState.LEADER)
    cids = sorted({member.cid for member in view.members if member.cid})
    connected = view.members_in(MemberState.LEADER, MemberState.FOLLOWER)
    return {
        "verdict": health.about("database", view.name),
        "leader": leaders[0].host if len(leaders) == 1 else None,
        "term": max((member.term for member in view.members if member.term is not None), default=None),
        "cid": cids[0] if len(cids) == 1 else None,
        "quorum": True if connected else None if view.members_in(MemberState.UNKNOWN) else False,
        "members": [_member(member) for member in view.members],
        "counted": len(view.voters),
        "majority": view.quorum,
        "strangers": [
            {"host": one.host, "remote": one.remote, "state": one.state, "why": one.why, "sid": one.sid}
            for one in view.stale_members
        ],
    }


def _member(member: Member) -> MemberStatus:
    found: MemberStatus = {
        "host": member.host,
        "remote": member.remote,
        "state": member.state,
        "why": member.why,
        "term": member.term,
        "term_age_s": _rounded(member.term_age_s),
    }
    return found if member.behind_s is None else {"behind_s": member.behind_s, **found}


def _northd(snapshot: Snapshot) -> NorthdStatus:
    active = [northd.host for northd in snapshot.northds if northd.state is NorthdState.ACTIVE]
    return {
        "active": active[0] if len(active) == 1 else None,
        "standbys": [northd.host for northd in snapshot.northds if northd.state is NorthdState.STANDBY],
        "hosts": [
            {"host": one.host, "state": one.state, "why": one.why, "age_s": _rounded(one.age_s)}
            for one in snapshot.northds
        ],
    }


def _controller(snapshot: Snapshot) -> ControllerStatus:
    seen = snapshot.controller
    return {
        "leader": seen.holder,
        "epoch": seen.epoch,
        "nb_epoch": seen.nb_epoch,
        "declared_revision": seen.declared_revision,
        "nb_revision": seen.nb_revision,
        "confirmed_age_s": _rounded(seen.confirmed_age_s),
        "taken": seen.taken,
        "why": seen.why,
    }


def _chassis(snapshot: Snapshot, health: Health, seen: Chassis, ends: list[Bfd]) -> ChassisStatus:
    lag = None if snapshot.sb_cfg is None or seen.nb_cfg is None else max(0, snapshot.sb_cfg - seen.nb_cfg)
    return {
        "name": seen.name,
        "verdict": health.about("chassis", seen.name),
        "declared": seen.declared,
        "registered": seen.registered,
        "nb_cfg": seen.nb_cfg,
        "nb_cfg_lag": lag,
        "heartbeat_age_s": _rounded(seen.heartbeat_age_s),
        "bfd_up": sorted(one.peer for one in ends if one.up),
        "bfd_down": sorted(one.peer for one in ends if one.up is False),
        "why": seen.why,
    }


def _routers(snapshot: Snapshot, health: Health, latest: Latest) -> list[RouterStatus] | None:
    if snapshot.routers is None:
        return None
    live = gateway_liveness(snapshot)
    healthy = {name: is_gateway_healthy(snapshot, name) for name in live}
    return [_router(snapshot, health, each, live, healthy, latest) for each in snapshot.routers]


def _router(
    snapshot: Snapshot,
    health: Health,
    router: RouterView,
    live: Mapping[str, bool | None],
    healthy: Mapping[str, bool | None],
    latest: Latest,
) -> RouterStatus:
    return {
        "name": router.name,
        "verdict": health.about("router", router.name),
        "mode": router.mode,
        "binding": router.binding,
        "active": router.active,
        "gateways": [
            {
                "chassis": name,
                "priority": priority,
                "alive": live[name],
                "unfit": why_unhealthy(snapshot, router, name),
                "fit": healthy[name],
            }
            for name, priority in router.gateways
        ],
        "why": router.why,
        **active_since(latest, router.name, router.active),
    }


def _rounded(age_s: float | None) -> float | None:
    return None if age_s is None else round(age_s, 1)
