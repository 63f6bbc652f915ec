"""Health rules for what a host's own agent reports about itself, and for hosts whose agents do not report. Pure."""

from collections.abc import Iterator, Mapping
from itertools import groupby

from ovenbird.model.cluster import Database
from ovenbird.model.problems import first_few
from ovenbird.model.reports.facts import HostFacts, State
from ovenbird.model.versions import OLDEST_PEER, is_too_old
from ovenbird.plan.chassis.evidence import DROPS, MOVE, OPENFLOW_VERSION, TLS_KEYS
from ovenbird.plan.gateways.requirements import FLOWS
from ovenbird.plan.status.certificates import replace_ca_hint
from ovenbird.plan.status.observation import MemberState, Reach, Report, Snapshot
from ovenbird.plan.status.reason import Note, Reason, Remedy, StatusFinding, because, degraded, unknown, warning
from ovenbird.plan.status.rule import Rule
from ovenbird.plan.status.rules.databases import is_overloaded


def host_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Check each host's agent, its measurements and its switch."""
    yield from _withheld(snapshot)
    if is_overloaded(snapshot):
        message = (
            f"{snapshot.observer} is overloaded: its own probes ran {snapshot.late_s:.1f} s late, so the servers that "
            "did not respond in time may be healthy"
        )
        hint = f"On {snapshot.observer}, run `top` to find the load, and check the status on another central host"
        yield unknown(Rule.HOST_OVERLOADED, snapshot.observer, message, Remedy(hint))
    yield from _rejected_certificates(snapshot)
    for name in sorted(snapshot.joining):
        message = f"{name} is joining, and the agent on {snapshot.observer} has not loaded the new configuration yet"
        hint = f"Wait a few seconds; if this persists, run `journalctl -u ovenbird` on {snapshot.observer}"
        yield degraded(Rule.HOST_JOINING, name, message, Remedy(hint))
    yield from _stray_machines(snapshot)
    for name, group in groupby(snapshot.cut_off, key=lambda each: each.host):
        cut_off = list(group)
        names = first_few([f"FloatingIP/{each.floating_ip}" for each in cut_off])
        message = f"{name} cannot reach the upstream router, which disconnects {names}: {cut_off[0].evidence}"
        hint = f"Check the cabling and the VLANs of the uplink of {name}, or set `distributed: false`"
        yield degraded(Rule.HOST_NO_UPSTREAM, name, message, Remedy(hint))
    for host in snapshot.hosts:
        if (report := snapshot.reports.get(host.name)) is not None:
            if report.facts.leaving:
                step = f"Wait for {host.name} to boot; it returns to service automatically"
                yield degraded(Rule.HOST_SHUTTING_DOWN, host.name, f"{host.name} is shutting down", Remedy(step))
            yield from _tasks(host.name, report.facts)
            yield from _not_repaired(host.name, report.facts)
            yield from _version(host.name, report.facts)
            yield from _switch(host.name, report.facts)
            for feature, why in report.facts.features_off.items():
                remedy = Remedy("Upgrade Ovenbird, or use a tested release of OVN: `ovenbird docs requirements`")
                yield degraded(
                    Rule.HOST_FEATURE_OFF, host.name, f"{host.name} has switched off {feature}: {why}", remedy
                )
            for what, why in report.facts.unknown.items():
                yield unknown(Rule.HOST_UNKNOWN, host.name, f"{host.name}: {what} is unknown: {why}")


def _withheld(snapshot: Snapshot) -> Iterator[Reason]:
    for host, daemons in snapshot.withheld.items():
        for withheld in dict.fromkeys(daemons.values()):
            names = ", ".join(sorted(name for name, other in daemons.items() if other == withheld))
            remedy = Remedy(f"On {host}, {withheld.hint or 'run `journalctl -u ovenbird` for details'}")
            if withheld.is_paused:
                remedy = _end_of_pause(snapshot, host)
            yield degraded(
                Rule.AGENT_WITHHOLDS, host, f"the agent on {host} is not running {names}: {withheld.why}", remedy
            )


def _end_of_pause(snapshot: Snapshot, host: str) -> Remedy:
    """Return how to end maintenance mode, which is stored in the Ovenbird database."""
    store = next(view for view in snapshot.databases if view.name == Database.OVENBIRD.short)
    if store.members_in(MemberState.LEADER, MemberState.FOLLOWER):
        return Remedy("Run `ovenbird resume`, or start the daemon yourself", "ovenbird resume")
    stopped = [member.host for member in store.members_in(MemberState.ABSENT)] or [host]
    command = "systemctl start ovenbird-ovenbird_db"
    text = f"On {', '.join(stopped)}, run `{command}`; then run `ovenbird resume`, which needs that database"
    return Remedy(text, command, stopped[0])


def _rejected_certificates(snapshot: Snapshot) -> Iterator[Reason]:
    """Report the hosts with a rejected certificate, or the observer if it rejects those that serve the databases."""
    centrals, own = [host.name for host in snapshot.hosts if host.is_central], snapshot.observer
    others = [name for name in centrals if name in snapshot.contacts and snapshot.contacts[name].has_other_ca]
    # Of active-backup hosts, only the active one listens.
    can_serve = 2 * len(others) > len(centrals) or any(view.is_active_backup for view in snapshot.databases)
    if others and can_serve and not any(view.members_in(MemberState.LEADER) for view in snapshot.databases):
        message = (
            f"{own} does not trust the CA of {first_few(others)}: it has missed a CA rotation, or was reverted to a "
            "snapshot from before one"
        )
        yield degraded(Rule.HOST_CERTIFICATE_REJECTED, own, message, Remedy(replace_ca_hint(own)))
        return
    for name, contact in sorted(snapshot.contacts.items()):
        if contact.reach is Reach.REJECTED:
            message = f"{name} is reachable, but its certificate is rejected{because(contact.why)}"
            yield degraded(Rule.HOST_CERTIFICATE_REJECTED, name, message, Remedy(replace_ca_hint(name)))


def _stray_machines(snapshot: Snapshot) -> Iterator[Reason]:
    """Report the machines that act for this cluster without being its hosts."""
    for name, address in sorted(snapshot.second_cluster.items()):
        message = f"split brain: the removed host at {address}, formerly {name}, is serving a second cluster"
        hint = f"Power off {address} now, and run `ovenbird host reset` there before it is reused"
        yield degraded(Rule.HOST_SECOND_CLUSTER, address, message, Remedy(hint))
    for name in sorted(snapshot.duplicated):
        message = f"two machines are reporting as {name}: one is a copy of the other"
        hint = "Power off the copy; to keep it, give it another address and run `ovenbird host reset` on it"
        yield degraded(Rule.HOST_DUPLICATE, name, message, Remedy(hint))


def _tasks(host: str, facts: HostFacts) -> Iterator[Reason]:
    hint = f"On {host}, run `journalctl -u ovenbird` for details"
    for name, task in facts.tasks.items():
        if task.error:
            message = f"task {name} of the agent on {host} keeps failing: {task.error}"
            yield degraded(Rule.AGENT_TASK_FAILED, host, message, Remedy(hint))
        else:
            message = f"task {name} of the agent on {host} is stuck waiting for {task.waits_for}"
            yield degraded(Rule.AGENT_TASK_STUCK, host, message, Remedy(hint))


def _version(host: str, facts: HostFacts) -> Iterator[Reason]:
    if is_too_old(facts.versions):
        message = f"{host} runs Ovenbird {facts.versions['ovenbird']}, which does not work beside this version"
        yield degraded(Rule.HOST_TOO_OLD, host, message, Remedy(f"Upgrade {host} to Ovenbird {OLDEST_PEER} first"))


def _not_repaired(host: str, facts: HostFacts) -> Iterator[Reason]:
    for name, daemon in facts.daemons.items():
        if daemon.not_repaired:
            command = f"systemctl restart ovenbird-{name}"
            remedy = Remedy(f"On {host}, find the cause in the daemon's log, then run `{command}`", command, host)
            yield degraded(Rule.AGENT_REPAIR_WITHHELD, host, f"{name} on {host} {daemon.not_repaired}", remedy)


def _switch(host: str, facts: HostFacts) -> Iterator[Reason]:
    for what, finding in facts.switch.items():
        if finding.state is State.BAD and what == FLOWS:
            remedy = Remedy.run(host, "systemctl restart ovenbird-ovn-controller", "to reinstall the flows")
            yield degraded(Rule.HOST_NO_FLOWS, host, f"{host}: {finding.evidence}", remedy)
        elif finding.state is State.BAD and what == DROPS:
            hint = "Run `ovenbird check` to find the cause; see `ovenbird docs networks#size-limits`"
            yield degraded(Rule.HOST_SWITCH_LIMIT, host, f"{host}: {finding.evidence}", Remedy(hint))
        elif finding.state is State.BAD and what == TLS_KEYS:
            remedy = Remedy.run(host, "ovs-vsctl del-ssl", "and stop whatever sets these keys")
            yield degraded(Rule.HOST_SWITCH_SETTING, host, f"{host}: {finding.evidence}", remedy)
        elif finding.state is State.BAD and what == OPENFLOW_VERSION:
            hint = f"On {host}, run `ovs-vsctl add Bridge BRIDGE protocols OpenFlow10`, and stop whatever removes it"
            yield degraded(Rule.HOST_SWITCH_SETTING, host, f"{host}: {finding.evidence}", Remedy(hint))
        elif finding.state is State.BAD and what.startswith(MOVE):
            command = "rm /var/lib/ovenbird/*-given-up.json"
            remedy = Remedy(f"On {host}, correct the cause, then run `{command}` to retry", command, host)
            yield degraded(Rule.HOST_MOVE_GIVEN_UP, host, f"{host}: {finding.evidence}", remedy)
        elif finding.state is State.BAD:
            message = (
                f"{host}: {what}: {finding.evidence}; its VLAN networks and distributed floating IPs are disconnected"
            )
            hint = f"On {host}, run `ip link`, then repair the link or correct the host's uplinks"
            yield degraded(Rule.HOST_UPLINK, host, message, Remedy(hint))


def host_warnings(snapshot: Snapshot) -> Iterator[StatusFinding]:
    """Yield the warnings about the hosts themselves."""
    yield from _left_to_the_operator(snapshot.reports)
    yield from _ignored_cluster_files(snapshot.reports)
    yield from _without_priority(snapshot.reports)
    yield from clock_warnings(snapshot.clock_ahead_s, snapshot.observer)


def _left_to_the_operator(reports: Mapping[str, Report]) -> Iterator[StatusFinding]:
    for host, report in sorted(reports.items()):
        for finding in report.facts.findings:
            undo = Remedy.ending_in("if it is not intended, run", finding.command, host) if finding.command else Note()
            yield warning("host.finding", host, f"{host}: {finding.message}", undo)


def _without_priority(reports: Mapping[str, Report]) -> Iterator[StatusFinding]:
    """Yield a warning if busy guests could starve the daemons of some hosts."""
    if hosts := sorted(name for name, report in reports.items() if report.facts.no_priority):
        message = f"the daemons on {first_few(hosts)} have no CPU priority: {reports[hosts[0]].facts.no_priority}"
        yield warning("host.no_priority", hosts[0], message, Note("see `ovenbird docs boot#cpu-and-memory`"))


def _ignored_cluster_files(reports: Mapping[str, Report]) -> Iterator[StatusFinding]:
    if hosts := sorted(name for name, report in reports.items() if report.facts.ignores_cluster_file):
        message = (
            f"/etc/ovenbird/cluster.yaml on {first_few(hosts)} is ignored, because this cluster's hosts and settings "
            "are declared objects"
        )
        remedy = Remedy("remove the file, and see `ovenbird docs change-configuration`")
        yield warning("host.cluster_file", hosts[0], message, remedy)


def sender_warnings(stalled: Mapping[str, frozenset[str]]) -> Iterator[StatusFinding]:
    """Yield a warning if routers must not move. `stalled` has the senders that cannot follow, by gateway port."""
    if hosts := sorted(frozenset[str]().union(*stalled.values())):
        message = (
            f"ovn-controller on {first_few(hosts)} cannot follow changes now, so drains, moves and failbacks of "
            f"{first_few(sorted(stalled))} wait for it"
        )
        yield warning("host.delays_moves", hosts[0], message, Note("with --force, a drain or a move does not wait"))


MAX_SKEW_S = 5.0
"""The tolerance covers the second or two that a busy host's heartbeat can be delayed."""


def clock_warnings(ahead_s: Mapping[str, float], observer: str) -> Iterator[StatusFinding]:
    """Yield a warning for each wrong clock. `ahead_s` has each host's offset from the observer's clock."""
    far = {name: by_s for name, by_s in sorted(ahead_s.items()) if abs(by_s) > MAX_SKEW_S and name != observer}
    others = [by_s for name, by_s in ahead_s.items() if name != observer]
    if len(far) > 1 and 2 * len(far) > len(others) and len({by_s > 0 for by_s in far.values()}) == 1:
        by_s = sorted(far.values())[len(far) // 2]
        far = {observer: -by_s}
    for name, by_s in far.items():
        way = "ahead" if by_s > 0 else "behind"
        remedy = Remedy("run `timedatectl` on that host to check NTP synchronization")
        yield warning("host.clock", name, f"the clock on {name} is {abs(by_s):.0f} s {way}", remedy)
