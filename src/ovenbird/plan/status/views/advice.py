"""Groups the reasons for a health status by root cause, and adds the commands to run. Pure.

A host that is down produces a dozen reasons, which become one diagnosis. No reason may be dropped.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from ovenbird.model.cluster import Database
from ovenbird.model.problems import first_few
from ovenbird.plan.status.assessment import SEVERITY, Health, worst
from ovenbird.plan.status.causes import NEEDS_DATABASES, explain
from ovenbird.plan.status.observation import DatabaseView, MemberState, Snapshot
from ovenbird.plan.status.reachability import REJECTED, cut_off_hosts, is_dead, is_reachable, unresponsive_hosts
from ovenbird.plan.status.reason import TRAFFIC_CONTINUES, HealthStatus, Reason, Remedy, Repair
from ovenbird.plan.status.rule import Rule
from ovenbird.plan.status.rules.databases import RUNNING_STATES, is_overloaded
from ovenbird.plan.status.rules.networks import MANAGEMENT, management_failure

MAX_SIMILAR = 3
"""Up to this many similar reasons are listed individually."""
MAX_SYMPTOMS = 20
"""Up to this many symptoms are listed for a cause."""
_EFFECTS = ("router", "workload", "load_balancer", "foreign_router", "problem", "certificate", "client", "pacemaker")
"""Sections whose reasons describe the impact of a failure. The others are its symptoms."""
_DATABASE_SECTIONS = ("database", "northd", "controller")
"""Sections whose reasons are mere consequences while a database has no quorum."""
_NO_QUORUM = (Rule.DATABASE_NO_QUORUM, Rule.DATABASE_CUT_OFF)
_NO_CONSEQUENCE = (REJECTED, Rule.DATABASE_DIVERGED, Rule.DATABASE_OUTDATED)
_TWO_GATEWAYS = Rule.ADDRESS_DUPLICATE_GATEWAY
_WITHHOLDS = Rule.AGENT_WITHHOLDS
_LAST_OF_TWO = "one central host remains, and there is no standby to take over from it"
_BLOCKED = ("changes are blocked; gateways still fail over by BFD", TRAFFIC_CONTINUES)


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
    repair: Repair | None = None
    """The first command in `steps` that repairs the fault. It is never one that gives up a host or its data."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Cause:
    """A diagnosis that still has its reasons and remedies as values."""

    title: str
    remedies: Sequence[Remedy]
    named: Sequence[Reason] = ()
    """The reasons that the title or the notes already state."""
    notes: Sequence[str] = ()
    effects: Sequence[Reason] = ()
    signs: Sequence[Reason] = ()

    @property
    def reasons(self) -> list[Reason]:
        return [*self.named, *self.effects, *self.signs]


def advise(snapshot: Snapshot, health: Health, addresses: Mapping[str, str]) -> tuple[Diagnosis, ...]:
    """Return the diagnoses, worst first. `addresses` maps host names to addresses.

    Two active gateways come before all others: they lose packets now, whatever has caused them, and pings hide that.
    """
    duplicates, reasons = _split(health.reasons, lambda reason: reason.rule == _TWO_GATEWAYS)
    first = map(_diagnosis, _grouped(dict.fromkeys(duplicates, ())))
    diagnoses = map(_diagnosis, _causes(snapshot, reasons, addresses))
    return (*first, *sorted(diagnoses, key=lambda diagnosis: SEVERITY.index(diagnosis.verdict), reverse=True))


def _causes(snapshot: Snapshot, reasons: Sequence[Reason], addresses: Mapping[str, str]) -> list[_Cause]:
    if rejected := _observer_rejected(snapshot, reasons):
        return [rejected]
    hosts, cut_off = unresponsive_hosts(snapshot, reasons), cut_off_hosts(reasons)
    causes, left = _databases_lost(snapshot, reasons, addresses)
    if causes:
        hosts = {reason.subject: True for reason in left if reason.rule == REJECTED or is_dead(snapshot, reason)}
    explained, left = explain(left, {*hosts, *cut_off})
    stalled = {cause.subject for cause in explained if cause.rule == Rule.DATABASE_DISK_STALLED}
    for host, is_down in hosts.items():
        if host not in stalled:
            about, left = _split(left, _involves_any([host]))
            causes.append(_host_failure(snapshot, host, about, addresses.get(host, host), is_down=is_down))
    if any(reason.rule == MANAGEMENT and reason.subject in cut_off for reason in left):
        about, left = _split(left, _involves_any(cut_off))
        causes.append(_management_failure(snapshot, cut_off, about))
    unrealised, left = _split(left, lambda reason: reason.rule == Rule.PROBLEM)
    unreadable, left = _split(left, lambda reason: reason.is_unknown and reason.rule in NEEDS_DATABASES)
    causes = [*_grouped(explained), *causes, *_unrealised(unrealised), *_grouped({reason: [] for reason in left})]
    return _with_unreadable(causes, unreadable)


def _split(reasons: Sequence[Reason], is_wanted: Callable[[Reason], bool]) -> tuple[list[Reason], list[Reason]]:
    wanted, others = list[Reason](), list[Reason]()
    for reason in reasons:
        (wanted if is_wanted(reason) else others).append(reason)
    return wanted, others


def _involves_any(hosts: Sequence[str]) -> Callable[[Reason], bool]:
    return lambda reason: any(map(reason.involves, hosts))


def _is_effect(reason: Reason) -> bool:
    if reason.rule == _WITHHOLDS:
        return True  # it names further daemons and directories
    return reason.verdict is HealthStatus.DOWN or (reason.section in _EFFECTS and not reason.is_unknown)


def _diagnosis(cause: _Cause) -> Diagnosis:
    # List Pacemaker's reasons first: they say whether another host can take over, and how to make it.
    effects = sorted(cause.effects, key=lambda reason: reason.section != "pacemaker")
    urgent = [reason for reason in effects if reason.verdict is HealthStatus.DOWN or reason.section == "pacemaker"]
    remedies = dict.fromkeys((*cause.remedies, *(reason.remedy for reason in urgent if reason.remedy)))
    urgent_notes = (reason.hint for reason in urgent if not reason.remedy)
    return Diagnosis(
        verdict=worst(cause.reasons) if cause.reasons else HealthStatus.DEGRADED,
        title=cause.title,
        steps=tuple(remedy.text for remedy in remedies),
        effects=tuple(filter(None, dict.fromkeys((*cause.notes, *_first_messages(effects), *urgent_notes)))),
        signs=tuple(_first_messages(cause.signs, MAX_SYMPTOMS)),
        repair=next((remedy.repair for remedy in remedies if remedy.repair), None),
    )


def _grouped(symptoms: Mapping[Reason, Sequence[Reason]]) -> Iterator[_Cause]:
    """Yield one cause for all reasons that have the same rule and remedy."""
    alike: dict[tuple[str, Remedy], list[Reason]] = {}
    for reason in symptoms:
        alike.setdefault((reason.rule, _remedy(reason)), []).append(reason)
    for (_, remedy), (first, *others) in alike.items():
        effects, signs = _split([symptom for reason in (first, *others) for symptom in symptoms[reason]], _is_effect)
        yield _Cause(
            title=first.message,
            remedies=[remedy],
            named=[first, *others],
            notes=["" if first.remedy else first.hint, *_first_messages(others)],
            effects=effects,
            signs=signs,
        )


def _with_unreadable(causes: list[_Cause], unreadable: Sequence[Reason]) -> list[_Cause]:
    """List what could not be read from the databases under the first cause that affects them."""
    if not unreadable:
        return causes
    for position, cause in enumerate(causes):
        if any(reason.section == "database" for reason in cause.reasons):
            return [*causes[:position], replace(cause, signs=[*cause.signs, *unreadable]), *causes[position + 1 :]]
    first, *others = unreadable
    return [*causes, *_grouped({first: others})]


def _observer_rejected(snapshot: Snapshot, reasons: Sequence[Reason]) -> _Cause | None:
    own, others = _split(reasons, lambda reason: (reason.rule, reason.subject) == (REJECTED, snapshot.observer))
    if not own:
        return None
    note = f"the cluster's state is unknown on {snapshot.observer}; check the status on another central host"
    return _Cause(title=own[0].message, remedies=[_remedy(own[0])], named=own, notes=[note], signs=others)


def _databases_lost(
    snapshot: Snapshot, reasons: Sequence[Reason], addresses: Mapping[str, str]
) -> tuple[list[_Cause], list[Reason]]:
    """Return one cause for all databases that the observer cannot use, if any, and the reasons independent of it.

    Agents cannot report without the Ovenbird database, so other DEGRADED reasons are then stale or unknown.
    """
    lost = [reason for reason in reasons if reason.rule in _NO_QUORUM]
    cut_off = cut_off_hosts(reasons)
    # A host that has lost its address with the link does not even reach its own members.
    is_alone = bool(cut_off) and not any(view.members_in(*RUNNING_STATES) for view in snapshot.databases)
    if not lost and not is_alone:
        return [], list(reasons)
    is_blind = is_alone or any(reason.subject == Database.OVENBIRD.short for reason in lost)

    def is_consequence(reason: Reason) -> bool:
        is_stale = is_blind and reason.verdict is HealthStatus.DEGRADED
        return (is_stale or reason.section in _DATABASE_SECTIONS) and reason.rule not in _NO_CONSEQUENCE

    signs, others = _split(reasons, is_consequence)
    if not lost:
        notes = [_still_forwarding(cut_off), f"{snapshot.observer} reaches no database, so the rest is unknown there"]
        title, remedy = management_failure(snapshot.observer, cut_off)
        elsewhere = Remedy(f"If only {snapshot.observer} is cut off, check the status on another central host")
        return [_Cause(title=title, remedies=[remedy, elsewhere], notes=notes, signs=signs)], others
    cause = _quorum_loss(snapshot, lost, reasons, addresses)
    others = [reason for reason in others if reason not in cause.named]
    return [replace(cause, signs=list(dict.fromkeys((*signs, *cause.named))))], others


def _quorum_loss(
    snapshot: Snapshot, lost: Sequence[Reason], reasons: Sequence[Reason], addresses: Mapping[str, str]
) -> _Cause:
    names, missing, cut_off = [reason.subject for reason in lost], lost[0].hosts, cut_off_hosts(reasons)
    view = next(view for view in snapshot.databases if view.name == names[0])
    title = f"{', '.join(names)} {'has' if len(names) == 1 else 'have'} no quorum"
    remedies = [Remedy(step) for step in _quorum_steps(snapshot, view, lost[0].hint, addresses)]
    notes = list(_BLOCKED)
    if Database.SB.short in names:
        notes.append("a compute host that reboots or restarts ovs-vswitchd stays offline until SB is back")
    if withheld := [reason for reason in reasons if reason.rule == _WITHHOLDS and reason.subject in missing]:
        is_explained = missing <= {reason.subject for reason in withheld}
        remedies = [*map(_remedy, withheld), *(() if is_explained else remedies)]
        return _Cause(title=f"{withheld[0].message}, so {title}", remedies=remedies, named=withheld, notes=notes)
    if not missing.isdisjoint(cut_off):
        title = f"the management network between {snapshot.observer} and {first_few(cut_off)} has failed, so {title}"
        _, remedy = management_failure(snapshot.observer, cut_off)
        return _Cause(title=title, remedies=[remedy], notes=[_still_forwarding(cut_off), *notes])
    return _Cause(title=title, remedies=remedies, notes=notes)


def _quorum_steps(snapshot: Snapshot, view: DatabaseView, hint: str, addresses: Mapping[str, str]) -> Iterator[str]:
    """Yield the steps for a lost quorum. A host that answers in any way is up, so it is never given up."""
    observer, unknown = snapshot.observer, [member.host for member in view.members_in(MemberState.UNKNOWN)]
    silent = [host for host in unknown if host != observer and not is_reachable(snapshot, host)]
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


def _management_failure(snapshot: Snapshot, hosts: Sequence[str], about: Sequence[Reason]) -> _Cause:
    title, remedy = management_failure(snapshot.observer, hosts)
    effects, signs = _split(about, lambda reason: reason.verdict is HealthStatus.DOWN or reason.section == "pacemaker")
    notes = [_still_forwarding(hosts), _failure_tolerance(snapshot, hosts)]
    return _Cause(title=title, remedies=[remedy], notes=notes, effects=effects, signs=signs)


def _still_forwarding(hosts: Sequence[str]) -> str:
    return f"cut off, but still answering on the tunnel network: {first_few(hosts)}"


def _host_failure(snapshot: Snapshot, host: str, about: Sequence[Reason], address: str, *, is_down: bool) -> _Cause:
    margin = _failure_tolerance(snapshot, [host])
    if rejected := next((reason for reason in about if (reason.rule, reason.subject) == (REJECTED, host)), None):
        title, remedies = rejected.message, [_remedy(rejected)]
    elif not is_down:
        title, remedies, margin = f"the agent on {host} is not reporting", _agent_remedies(snapshot, host), ""
    elif is_reachable(snapshot, host):
        title = f"{host} is reachable, but its agent and daemons are not responding"
        step = f"On {host}, run `systemctl status ovenbird` and check that no firewall blocks it from the other hosts"
        remedies = [Remedy(step)]
    else:
        title, remedies = f"{host} is down or unreachable", _power_remedies(host, address, margin)
    effects, signs = _split(about, _is_effect)
    return _Cause(title=title, remedies=remedies, notes=[margin], effects=effects, signs=signs)


def _agent_remedies(snapshot: Snapshot, host: str) -> list[Remedy]:
    command = "systemctl restart ovenbird"
    if host in snapshot.contacts and (snapshot.contacts[host].is_filtered or not is_reachable(snapshot, host)):
        # Without its agent, the host would refuse the connection. A restart does not help against dropped packets.
        return [
            Remedy(f"Check the firewalls between {host} and the central hosts: connections to it time out"),
            Remedy(f"If they meet `ovenbird docs requirements#firewall-ports`, run `{command}` on {host}"),
        ]
    return [
        Remedy(
            f"If `systemctl status ovenbird` on {host} shows that the agent is not running, run `{command}`; this "
            "does not interrupt its workloads or routers",
            command,
            host,
        ),
        Remedy(
            f"If it is running, it cannot reach the databases: check the clock of {host}, and the firewalls in both "
            "directions: `ovenbird docs requirements#firewall-ports`"
        ),
        Remedy(f"Only if its package was removed: install it again, or run `ovenbird host remove {host}`"),
    ]


def _power_remedies(host: str, address: str, margin: str) -> list[Remedy]:
    command = f"ovenbird host replace {host} NEW" if margin else f"ovenbird host remove {host}"
    if margin == _LAST_OF_TWO:
        command = f"ovenbird db recover --without {host}"
    return [
        Remedy(f"Run `ping {address}` to check whether it is reachable"),
        Remedy(f"Power on {host} or repair its network; it rejoins automatically"),
        Remedy(f"Only if it is permanently lost: run `{command}`"),
    ]


def _unrealised(problems: Sequence[Reason]) -> Iterator[_Cause]:
    """Yield one cause for all declared objects that cannot be realised."""
    if problems:
        objects = {reason.subject for reason in problems}
        what = problems[0].subject if len(objects) == 1 else f"{len(objects)} declared objects"
        yield _Cause(title=f"{what} cannot be realised", remedies=[_remedy(problems[0])], effects=problems)


def _failure_tolerance(snapshot: Snapshot, lost: Sequence[str]) -> str:
    """Describe how many more central hosts can fail, based on the database with the smallest margin.

    It is "" if none of the `lost` hosts is central.
    """
    if not any(northd.host in lost for northd in snapshot.northds):
        return ""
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


def _remedy(reason: Reason) -> Remedy:
    if reason.remedy:
        return reason.remedy
    kind, _, name = reason.subject.partition("/")
    return Remedy(Rule(reason.rule).remedy.format(subject=f"{kind.lower()} {name}" if name else kind))
