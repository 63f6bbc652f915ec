"""Groups the reasons for a health status by root cause, and adds the commands to run. Pure.

A host that is down produces a dozen reasons, which become one diagnosis. No reason may be dropped.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from ovenbird.model.cluster import Database
from ovenbird.model.problems import first_few
from ovenbird.model.reports.heartbeat import HEARTBEAT_DUE_S, is_reporting
from ovenbird.plan.status.assessment import SEVERITY, Health, worst
from ovenbird.plan.status.bfd_sessions import reports_without_tunnels
from ovenbird.plan.status.causes import explain
from ovenbird.plan.status.observation import DatabaseView, MemberState, Reach, Snapshot
from ovenbird.plan.status.reason import TRAFFIC_CONTINUES, HealthStatus, Reason
from ovenbird.plan.status.rules.databases import RUNNING_STATES, is_overloaded
from ovenbird.plan.status.rules.networks import MANAGEMENT

MAX_SIMILAR = 3
"""Up to this many similar reasons are listed individually."""
MAX_SYMPTOMS = 20
"""Up to this many symptoms are listed for a host that is down."""
_EFFECTS = ("router", "workload", "load_balancer", "foreign_router", "problem", "certificate", "client", "pacemaker")
"""Sections whose reasons describe the impact of a host failure. The others are symptoms of the failure."""
_STEPS = {
    "database": "Run `ovenbird db members` to see how many more members can fail",
    "router": "Run `ovenbird gateway list` to see the state of each gateway",
    "gateway": "Run `ovenbird gateway list` to see which health checks fail",
    "certificate": "Run `ovenbird cert list` for details",
    "bfd": "Run `ovenbird check` to look for misconfiguration between the hosts",
    "problem": "Run `ovenbird describe {subject}` for details",
    "controller": "On a central host, run `journalctl -u ovenbird` to find the cause",
    "northd": "On the affected host, run `journalctl -u ovenbird` to find the cause",
    "host": "On {subject}, run `journalctl -u ovenbird` to find the cause",
    "chassis": "On {subject}, run `journalctl -u ovenbird` to find the cause",
}
"""Section -> the default step for a reason without a remedy."""
_DATABASE_SECTIONS = ("database", "northd", "controller")
"""Sections whose reasons are mere consequences while a database has no quorum."""
_WITHDRAWN = ("database.diverged", "database.outdated")
_REJECTED = "host.certificate_rejected"
_WITHHOLDS = "agent.withholds"
_LAST_OF_TWO = "one central host remains, and there is no standby to take over from it"


@dataclass(frozen=True, slots=True, kw_only=True)
class Diagnosis:
    """One root cause, with its impact, its symptoms and the steps to fix it."""

    verdict: HealthStatus
    title: str
    steps: tuple[str, ...] = ()
    """The steps to take, in order, with commands in backticks."""
    effects: tuple[str, ...] = ()
    """The impact, or other reasons of the same kind."""
    signs: tuple[str, ...] = ()
    """The symptoms that support the diagnosis."""


def advise(snapshot: Snapshot, health: Health, addresses: Mapping[str, str]) -> tuple[Diagnosis, ...]:
    """Return the diagnoses, worst first. `addresses` maps host names to addresses."""
    if own := next((one for one in health.reasons if (one.rule, one.subject) == (_REJECTED, snapshot.observer)), None):
        effects = (f"the cluster's state is unknown on {own.subject}; check the status on another central host",)
        signs = tuple(_first_messages([one for one in health.reasons if one is not own], MAX_SYMPTOMS))
        return (Diagnosis(verdict=health.verdict, title=own.message, steps=(own.hint,), effects=effects, signs=signs),)
    found, left = _quorum_loss(snapshot, health.reasons, addresses)
    centrals = {one.host for one in snapshot.northds}
    hosts = unresponsive_hosts(snapshot, health)
    if found:
        hosts = {reason.subject: True for reason in left if reason.rule == _REJECTED or _is_down(snapshot, reason)}
    causes, left = explain(left, hosts)
    stalled = {cause.subject for cause in causes if cause.rule == "database.disk_stalled"}
    for host, is_down in (each for each in hosts.items() if each[0] not in stalled):
        about = [reason for reason in left if reason.involves(host)]
        left = [reason for reason in left if not reason.involves(host)]
        margin = _failure_tolerance(snapshot) if host in centrals else ""
        if cause := next((one for one in about if one.subject == host and one.rule in (_REJECTED, MANAGEMENT)), None):
            found.append(_host_diagnosis(about, cause.message, (cause.hint,), margin))
        elif is_down and not is_reachable(snapshot, host):
            found.append(_host_down(host, about, addresses.get(host, host), margin))
        elif is_down:
            found.append(_host_isolated(host, about, margin))
        else:
            found.append(_agent_unresponsive(host, about))
    problems = [reason for reason in left if reason.rule == "problem"]
    found += [_unrealised(problems)] if problems else []
    found = [*_grouped(causes), *found, *_grouped({each: [] for each in left if each.rule != "problem"})]
    return tuple(sorted(found, key=lambda diagnosis: SEVERITY.index(diagnosis.verdict), reverse=True))


def _grouped(symptoms: Mapping[Reason, Sequence[Reason]]) -> Iterator[Diagnosis]:
    """Yield one diagnosis for all reasons that have the same rule and steps."""
    alike: dict[tuple[str, tuple[str, ...]], list[Reason]] = {}
    for reason in symptoms:
        alike.setdefault((reason.rule, _steps(reason)), []).append(reason)
    for (_, steps), (first, *others) in alike.items():
        signs = [sign for reason in (first, *others) for sign in symptoms[reason]]
        yield Diagnosis(
            verdict=worst([first, *signs]),
            title=first.message,
            steps=steps,
            effects=tuple(filter(None, ("" if first.remedy else first.hint, *_first_messages(others)))),
            signs=tuple(_first_messages(signs, MAX_SYMPTOMS)),
        )


def _is_down(snapshot: Snapshot, reason: Reason) -> bool:
    return reason.rule == "chassis.dead" and not reports_without_tunnels(snapshot, reason.subject)


def unresponsive_hosts(snapshot: Snapshot, health: Health) -> dict[str, bool]:
    """Return the unresponsive hosts: True if the host is down or unreachable, False if only its agent is."""
    if any(reason.rule == "database.cut_off" for reason in health.reasons):
        return {}  # the observer itself is partitioned
    found = {reason.subject: True for reason in health.reasons if _is_down(snapshot, reason)}
    found |= dict.fromkeys(() if is_overloaded(snapshot) else unreachable_centrals(snapshot), True)
    for reason in health.reasons:
        if reason.rule in ("chassis.agent_silent", _REJECTED):
            found.setdefault(reason.subject, _is_unreachable(snapshot, reason.subject))
    return found


def _is_unreachable(snapshot: Snapshot, host: str) -> bool:
    is_seen = any(one.up and one.peer == host and is_reporting(one.age_s, HEARTBEAT_DUE_S) for one in snapshot.bfd)
    return host in snapshot.contacts and not (is_seen or is_reachable(snapshot, host))


def unreachable_centrals(snapshot: Snapshot) -> frozenset[str]:
    """Return the central hosts whose databases do not respond and whose agents do not report."""
    found = set[str]()
    for one in snapshot.northds:
        states = [member.state for view in snapshot.databases for member in view.members if member.host == one.host]
        is_heard = one.host == snapshot.observer or is_reporting(one.age_s, HEARTBEAT_DUE_S)
        if states and not is_heard and all(state is MemberState.UNKNOWN for state in states):
            found.add(one.host)
    return frozenset(found)


def _quorum_loss(
    snapshot: Snapshot, reasons: Sequence[Reason], addresses: Mapping[str, str]
) -> tuple[list[Diagnosis], list[Reason]]:
    """Return one diagnosis for all databases without quorum, if any, and the reasons that are independent of it.

    Agents cannot report without the Ovenbird database, so other DEGRADED reasons are then stale or unknown.
    """
    lost = [reason for reason in reasons if reason.rule in ("database.no_quorum", "database.cut_off")]
    if not lost:
        return [], list(reasons)
    names = [reason.subject for reason in lost]
    is_blind = Database.OVENBIRD.short in names
    others = [
        reason
        for reason in reasons
        if (reason.section not in _DATABASE_SECTIONS and not (is_blind and reason.verdict is HealthStatus.DEGRADED))
        or reason.rule in (_REJECTED, *_WITHDRAWN)
    ]
    view = next(each for each in snapshot.databases if each.name == names[0])
    title = f"{', '.join(names)} {'has' if len(names) == 1 else 'have'} no quorum"
    steps = tuple(_quorum_steps(snapshot, view, lost[0].hint, addresses))
    if causes := [one for one in reasons if one.rule == _WITHHOLDS and one.subject in lost[0].hosts]:
        title = f"{causes[0].message}, so {title}"
        is_explained = lost[0].hosts <= {one.subject for one in causes}
        steps = (*dict.fromkeys(one.hint for one in causes), *(() if is_explained else steps))
        others = [reason for reason in others if reason not in causes]
    elif cut_off := [one for one in reasons if one.rule == MANAGEMENT and one.subject in lost[0].hosts]:
        peers = first_few([one.subject for one in cut_off])
        title = f"the management network between {snapshot.observer} and {peers} has failed, so {title}"
        steps = (cut_off[0].hint,)
    effects = ("changes are blocked; gateways still fail over by BFD", TRAFFIC_CONTINUES, *_without_sb(names))
    signs = tuple(_first_messages([reason for reason in reasons if reason not in others], MAX_SYMPTOMS))
    return [Diagnosis(verdict=HealthStatus.DOWN, title=title, steps=steps, effects=effects, signs=signs)], others


def _without_sb(lost: Sequence[str]) -> Iterator[str]:
    if Database.SB.short in lost:
        yield "a compute host that reboots or restarts ovs-vswitchd needs a gateway's copy of SB"


def _quorum_steps(snapshot: Snapshot, view: DatabaseView, hint: str, addresses: Mapping[str, str]) -> Iterator[str]:
    """Yield the steps for a lost quorum. A host that answers in any way is up, so it is never given up."""
    observer, unknown = snapshot.observer, [member.host for member in view.members_in(MemberState.UNKNOWN)]
    silent = [host for host in unknown if not _answers(snapshot, host)]
    yield f"{hint[:1].upper()}{hint[1:]}"
    idle = [member.host for member in view.members_in(MemberState.ABSENT, MemberState.UNKNOWN)]
    for host in [host for host in idle if host not in silent][:2]:
        where = "`journalctl -u ovenbird`" if host == observer else "`ovenbird status` and `journalctl -u ovenbird`"
        yield f"{host} is up, but its server is not serving: run {where} there to see why"
    for host in silent[:2]:
        yield f"Run `ping {addresses.get(host, host)}` to check whether {host} is reachable"
    may_vote = [one for one in view.members_in(MemberState.ABSENT, *RUNNING_STATES) if one.host not in view.withdrawn]
    answering = len(may_vote) + len(unknown) - len(silent)
    if silent and answering < view.quorum and not is_overloaded(snapshot):
        yield f"Only if they are permanently lost: run `ovenbird db recover` on {observer}"


def _host_down(host: str, about: Sequence[Reason], address: str, margin: str) -> Diagnosis:
    command = f"ovenbird host replace {host} NEW" if margin else f"ovenbird host remove {host}"
    if margin == _LAST_OF_TWO:
        command = f"ovenbird db recover --without {host}"
    steps = (
        f"Run `ping {address}` to check whether it is reachable",
        f"Power on {host} or repair its network; it rejoins automatically",
        f"Only if it is permanently lost: run `{command}`",
    )
    return _host_diagnosis(about, f"{host} is down or unreachable", steps, margin)


def is_reachable(snapshot: Snapshot, host: str) -> bool:
    """Whether a host whose agent does not report has responded to a connection attempt, so it is powered on."""
    return host in snapshot.contacts and snapshot.contacts[host].reach is not Reach.NO_ANSWER


def _answers(snapshot: Snapshot, host: str) -> bool:
    return host == snapshot.observer or is_reachable(snapshot, host)


def _host_isolated(host: str, about: Sequence[Reason], margin: str) -> Diagnosis:
    steps = (f"On {host}, run `systemctl status ovenbird` and check that no firewall blocks it from the other hosts",)
    return _host_diagnosis(about, f"{host} is reachable, but its agent and daemons are not responding", steps, margin)


def _agent_unresponsive(host: str, about: Sequence[Reason]) -> Diagnosis:
    steps = (f"On {host}, run `systemctl restart ovenbird`; this does not interrupt its workloads or routers",)
    return _host_diagnosis(about, f"the agent on {host} is not reporting", steps, "")


def _host_diagnosis(about: Sequence[Reason], title: str, steps: tuple[str, ...], margin: str) -> Diagnosis:
    effects, signs = list[Reason](), list[Reason]()
    for reason in about:
        is_effect = reason.section in _EFFECTS or reason.verdict is HealthStatus.DOWN
        (effects if is_effect else signs).append(reason)
    # List Pacemaker's reasons first: they say whether another host can take over, and how to make it.
    effects.sort(key=lambda each: each.section != "pacemaker")
    urgent = {
        each.hint: each.remedy for each in effects if each.verdict is HealthStatus.DOWN or each.section == "pacemaker"
    }
    notes = (hint for hint, remedy in urgent.items() if not remedy)
    return Diagnosis(
        verdict=max((reason.verdict for reason in about), key=SEVERITY.index, default=HealthStatus.DEGRADED),
        title=title,
        steps=(*steps, *(hint for hint, remedy in urgent.items() if remedy)),
        effects=tuple(filter(None, (margin, *_first_messages(effects), *notes))),
        signs=tuple(_first_messages(signs, MAX_SYMPTOMS)),
    )


def _unrealised(problems: Sequence[Reason]) -> Diagnosis:
    """Return one diagnosis for all declared objects that cannot be realised."""
    first = problems[0]
    objects = dict.fromkeys(reason.subject for reason in problems)
    what = first.subject if len(objects) == 1 else f"{len(objects)} declared objects"
    return Diagnosis(
        verdict=first.verdict,
        title=f"{what} cannot be realised",
        steps=_steps(first),
        effects=tuple(_first_messages(problems)),
    )


def _failure_tolerance(snapshot: Snapshot) -> str:
    """Describe how many more central hosts can fail, based on the database with the smallest margin."""
    if any(view.is_active_backup for view in snapshot.databases):
        is_pair = all(len(view.members) <= 2 for view in snapshot.databases)
        return _LAST_OF_TWO if is_pair else "the databases stay available while a majority of the central hosts is up"
    left = [
        (len(view.members_in(MemberState.LEADER, MemberState.FOLLOWER)) - view.quorum, view)
        for view in snapshot.databases
    ]
    spare, view = min(left, key=lambda each: each[0])
    if spare < 0 and len(view.members_in(MemberState.UNKNOWN)) >= 1 - spare:
        return f"it is unknown whether {view.name} has quorum: other members are not responding either"
    if spare < 0:
        return f"{view.name} has no quorum: changes are blocked; {TRAFFIC_CONTINUES}"
    more = f"{spare} more can fail" if spare else "one more failure blocks all changes"
    return f"{view.quorum + spare} of {len(view.voters)} central hosts are serving the databases; {more}"


def _first_messages(reasons: Sequence[Reason], most: int = MAX_SIMILAR) -> Iterator[str]:
    yield from (reason.message for reason in reasons[:most])
    if (more := len(reasons) - most) > 0:
        yield f"and {more} more of the same kind"


def _steps(reason: Reason) -> tuple[str, ...]:
    if reason.remedy:
        return (reason.remedy.text,)
    kind, _, name = reason.subject.partition("/")
    step = _STEPS.get(reason.section, "Run `ovenbird events --since 1h` to see what led to this")
    return (step.format(subject=f"{kind.lower()} {name}" if name else kind),)
