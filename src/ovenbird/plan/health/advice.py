"""What is wrong in few words, and what to type: the reasons of a verdict, put together by what they come from. Pure.

A host that is off makes a dozen reasons: they become one matter. It must never leave a reason out.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from ovenbird.model.cluster import Database
from ovenbird.plan.health.assessment import SEVERITY, Health
from ovenbird.plan.health.observation import MemberState, Reach, Snapshot
from ovenbird.plan.health.reason import HealthStatus, Reason
from ovenbird.plan.health.state_changes import REPORT_TIMEOUT_S

MAX_SIMILAR = 3
"""So many like reasons are told one by one."""
MAX_SYMPTOMS = 20
"""So many signs of a lost host are."""
_EFFECTS = ("router", "workload", "load_balancer", "foreign_router", "problem", "certificate", "pacemaker")
"""Sections whose reasons say what a lost host means; others are signs that it is lost."""
_STEPS = {
    "database": "`ovenbird host list` tells how many more may fail",
    "router": "`ovenbird gateway list` tells what gateways lack",
    "gateway": "`ovenbird gateway list` tells what it lacks",
    "certificate": "`ovenbird cert list` tells more",
    "bfd": "`ovenbird check` tells what is unsafe between hosts",
    "problem": "`ovenbird describe {subject}` shows all that is known of it",
    "controller": "On a central host, `journalctl -u ovenbird` says why",
    "northd": "On its host, `journalctl -u ovenbird` says why",
    "host": "On {subject}, `journalctl -u ovenbird` says why",
    "chassis": "On {subject}, `journalctl -u ovenbird` says why",
}
"""Section -> what to do where a reason does not say it."""
_DATABASE_SECTIONS = ("database", "northd", "controller")
"""Sections that have nothing to tell while a database has no majority."""
_REJECTED = "host.certificate_rejected"
_LAST_OF_TWO = "one central host is left, and no other can take over from it"


@dataclass(frozen=True, slots=True, kw_only=True)
class Diagnosis:
    """One thing that is wrong."""

    verdict: HealthStatus
    title: str
    steps: tuple[str, ...] = ()
    """What to do, one after the other; commands in backticks."""
    effects: tuple[str, ...] = ()
    """What it means, or what else is wrong in the same way."""
    signs: tuple[str, ...] = ()
    """How it is known."""


def advise(snapshot: Snapshot, health: Health, addresses: Mapping[str, str]) -> tuple[Diagnosis, ...]:
    """Return what is wrong, worst first. `addresses` of hosts by name."""
    found, left = _quorum_loss(snapshot, health.reasons, addresses)
    centrals = {one.host for one in snapshot.northds}
    hosts = {reason.subject: True for reason in left if reason.rule in ("chassis.dead", _REJECTED)} if found else None
    # Apart from what else is said of their hosts: agents seem silent while the Ovenbird database refuses writes,
    # or while their full-size packets are dropped.
    causes = [reason for reason in left if reason.rule in ("database.inconsistent", "tunnel.mtu")]
    found += [Diagnosis(verdict=each.verdict, title=each.message, steps=_steps(each)) for each in causes]
    left = [reason for reason in left if reason not in causes]
    for host, is_off in (unresponsive_hosts(snapshot, health) if hosts is None else hosts).items():
        about, others = list[Reason](), list[Reason]()
        names = re.compile(rf"(?<![\w.-]){re.escape(host)}(?![\w-])")
        for reason in left:
            (about if names.search(f"{reason.subject} {reason.message}") else others).append(reason)
        left = others
        if any(reason.rule == _REJECTED for reason in about if reason.subject == host):
            found.append(_certificate_rejected(host, about, _failure_tolerance(snapshot) if host in centrals else ""))
        elif is_off and not is_reachable(snapshot, host):
            found.append(
                _host_down(
                    host, about, addresses.get(host, host), _failure_tolerance(snapshot) if host in centrals else ""
                )
            )
        elif is_off:
            found.append(_host_isolated(host, about, _failure_tolerance(snapshot) if host in centrals else ""))
        else:
            found.append(_agent_unresponsive(host, about))
    problems = [reason for reason in left if reason.rule == "problem"]
    found += [_unrealised(problems)] if problems else []
    alike: dict[tuple[str, tuple[str, ...]], list[Reason]] = {}
    for reason in (each for each in left if each.rule != "problem"):
        alike.setdefault((reason.rule, _steps(reason)), []).append(reason)
    for (_, steps), (first, *others) in alike.items():
        meaning = () if first.hint in steps else (first.hint,)
        effects = tuple(filter(None, (*meaning, *_first_messages(others))))
        found.append(Diagnosis(verdict=first.verdict, title=first.message, steps=steps, effects=effects))
    return tuple(sorted(found, key=lambda matter: SEVERITY.index(matter.verdict), reverse=True))


def unresponsive_hosts(snapshot: Snapshot, health: Health) -> dict[str, bool]:
    """Return the hosts that are lost: True, if they are off or cut off, False if only their agents are silent."""
    if any(reason.rule == "database.cut_off" for reason in health.reasons):
        return {}  # it is the observer who is cut off
    found = {reason.subject: True for reason in health.reasons if reason.rule == "chassis.dead"}
    found |= dict.fromkeys(unreachable_centrals(snapshot), True)
    for reason in health.reasons:
        if reason.rule in ("chassis.agent_silent", _REJECTED):
            found.setdefault(reason.subject, _is_unreachable(snapshot, reason.subject))
    return found


def _is_unreachable(snapshot: Snapshot, host: str) -> bool:
    is_seen = any(one.up and one.peer == host and one.age_s <= REPORT_TIMEOUT_S for one in snapshot.bfd)
    return host in snapshot.contacts and not (is_seen or is_reachable(snapshot, host))


def unreachable_centrals(snapshot: Snapshot) -> frozenset[str]:
    """Return the central hosts of which nothing is heard: neither their databases answer, nor do their agents write."""
    found = set[str]()
    for one in snapshot.northds:
        states = [member.state for view in snapshot.databases for member in view.members if member.host == one.host]
        is_heard = one.host == snapshot.observer or (one.age_s is not None and one.age_s <= REPORT_TIMEOUT_S)
        if states and not is_heard and all(state is MemberState.UNKNOWN for state in states):
            found.add(one.host)
    return frozenset(found)


def _quorum_loss(
    snapshot: Snapshot, reasons: Sequence[Reason], addresses: Mapping[str, str]
) -> tuple[list[Diagnosis], list[Reason]]:
    """Return databases without a majority as one matter, if there are any, and the reasons that don't follow from that.

    Without the Ovenbird database agents can tell nothing: whatever else degrades the cluster is old, or not known.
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
        or reason.rule == _REJECTED
    ]
    view = next(each for each in snapshot.databases if each.name == names[0])
    off = [member.host for member in view.members_in(MemberState.UNKNOWN, MemberState.ABSENT)]
    steps = (
        f"{lost[0].hint[:1].upper()}{lost[0].hint[1:]}",
        *(f"`ping {addresses.get(host, host)}` tells whether {host} answers at all" for host in off[:2]),
        f"Only if they are gone for good: `ovenbird recover` on {snapshot.observer}",
    )
    title = f"{', '.join(names)} {'has' if len(names) == 1 else 'have'} no majority"
    effects = ("nothing can be changed; packets go on, and gateways fail over",)
    signs = tuple(_first_messages([reason for reason in reasons if reason not in others], MAX_SYMPTOMS))
    return [Diagnosis(verdict=HealthStatus.DOWN, title=title, steps=steps, effects=effects, signs=signs)], others


def _host_down(host: str, about: Sequence[Reason], address: str, margin: str) -> Diagnosis:
    for_good = f"ovenbird host replace {host} NEW" if margin else f"ovenbird host remove {host}"
    if margin == _LAST_OF_TWO:
        for_good = f"ovenbird recover --without {host}"
    steps = (
        f"`ping {address}` tells whether it answers at all",
        f"Switch {host} on, or see to its network: it comes back by itself",
        f"Only if it is gone for good: `{for_good}`",
    )
    return _host_diagnosis(about, f"{host} is off or cut off", steps, margin)


def is_reachable(snapshot: Snapshot, host: str) -> bool:
    """Whether a host whose agent does not report has answered a connection attempt: it is powered on."""
    return host in snapshot.contacts and snapshot.contacts[host].reach is not Reach.NO_ANSWER


def _certificate_rejected(host: str, about: Sequence[Reason], margin: str) -> Diagnosis:
    cause = next(reason for reason in about if reason.rule == _REJECTED and reason.subject == host)
    return _host_diagnosis(about, cause.message, (cause.hint,), margin)


def _host_isolated(host: str, about: Sequence[Reason], margin: str) -> Diagnosis:
    steps = (f"On {host}: `systemctl status ovenbird`, and check that no firewall blocks it from the other hosts",)
    return _host_diagnosis(about, f"{host} is reachable, but its agent and daemons do not respond", steps, margin)


def _agent_unresponsive(host: str, about: Sequence[Reason]) -> Diagnosis:
    steps = (f"On {host}: `systemctl restart ovenbird`. Its workloads and routers are not interrupted",)
    return _host_diagnosis(about, f"the agent of {host} is silent", steps, "")


def _host_diagnosis(about: Sequence[Reason], title: str, steps: tuple[str, ...], margin: str) -> Diagnosis:
    effects, signs = list[Reason](), list[Reason]()
    for reason in about:
        is_effect = reason.section in _EFFECTS or reason.verdict is HealthStatus.DOWN
        (effects if is_effect else signs).append(reason)
    # Whether another host may take over, and how to have it do so, must not get lost among what follows.
    effects.sort(key=lambda each: each.section != "pacemaker")
    hints = dict.fromkeys(
        each.hint for each in effects if each.verdict is HealthStatus.DOWN or each.section == "pacemaker"
    )
    return Diagnosis(
        verdict=max((reason.verdict for reason in about), key=SEVERITY.index, default=HealthStatus.DEGRADED),
        title=title,
        steps=(*steps, *(hint for hint in hints if "`" in hint)),
        effects=tuple(filter(None, (margin, *_first_messages(effects), *(hint for hint in hints if "`" not in hint)))),
        signs=tuple(_first_messages(signs, MAX_SYMPTOMS)),
    )


def _unrealised(problems: Sequence[Reason]) -> Diagnosis:
    """Return what is declared and cannot be made so, as one matter."""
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
    """Return how many central hosts may still fail, by the database that can lose the fewest."""
    if any(view.is_active_backup for view in snapshot.databases):
        is_pair = all(len(view.members) <= 2 for view in snapshot.databases)
        return _LAST_OF_TWO if is_pair else "the databases go on for as long as most central hosts run"
    left = [
        (len(view.members_in(MemberState.LEADER, MemberState.FOLLOWER)) - view.quorum, view)
        for view in snapshot.databases
    ]
    spare, view = min(left, key=lambda each: each[0])
    if spare < 0 and len(view.members_in(MemberState.UNKNOWN)) >= 1 - spare:
        return f"whether {view.name} has a majority is not known: others don't answer either"
    if spare < 0:
        return f"{view.name} has no majority: nothing can be changed, packets go on"
    more = f"{spare} more may fail" if spare else "if another one fails, nothing can be changed"
    return f"{view.quorum + spare} of {len(view.voters)} central hosts keep the databases; {more}"


def _first_messages(reasons: Sequence[Reason], most: int = MAX_SIMILAR) -> Iterator[str]:
    yield from (reason.message for reason in reasons[:most])
    if (more := len(reasons) - most) > 0:
        yield f"and {more} more like it"


def _steps(reason: Reason) -> tuple[str, ...]:
    if "`" in reason.hint:
        return (reason.hint,)
    kind, _, name = reason.subject.partition("/")
    step = _STEPS.get(reason.section, "`ovenbird events --since 1h` tells what came before")
    return (step.format(subject=f"{kind.lower()} {name}" if name else kind),)
