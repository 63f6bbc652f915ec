"""Decides whether an unresponsive host is down, cut off from the management network, or lacks its agent. Pure."""

from collections.abc import Sequence

from ovenbird.model.reports.heartbeat import HEARTBEAT_DUE_S, is_reporting, is_silent
from ovenbird.plan.status.bfd_sessions import reports_without_tunnels
from ovenbird.plan.status.observation import MemberState, Reach, Snapshot
from ovenbird.plan.status.reason import Reason
from ovenbird.plan.status.rule import Rule
from ovenbird.plan.status.rules.databases import is_overloaded
from ovenbird.plan.status.rules.networks import MANAGEMENT

REJECTED = Rule.HOST_CERTIFICATE_REJECTED


def is_dead(snapshot: Snapshot, reason: Reason) -> bool:
    """Whether a reason says that its host is down, and not only that its tunnels are."""
    return reason.rule == Rule.CHASSIS_DEAD and not reports_without_tunnels(snapshot, reason.subject)


def cut_off_hosts(reasons: Sequence[Reason]) -> list[str]:
    """Return the hosts that have lost only the management network, and so keep forwarding."""
    dead = {reason.subject for reason in reasons if reason.rule == Rule.CHASSIS_DEAD}
    return [reason.subject for reason in reasons if reason.rule == MANAGEMENT and reason.subject not in dead]


def unresponsive_hosts(snapshot: Snapshot, reasons: Sequence[Reason]) -> dict[str, bool]:
    """Return the unresponsive hosts: True if the host is down or unreachable, False if only its agent is.

    The `cut_off_hosts` are not among them.
    """
    if any(reason.rule == Rule.DATABASE_CUT_OFF for reason in reasons):
        return {}  # the observer itself is partitioned
    hosts = {reason.subject: True for reason in reasons if is_dead(snapshot, reason)}
    if not is_overloaded(snapshot):
        hosts |= dict.fromkeys(_unreachable_centrals(snapshot), True)
    for reason in reasons:
        if reason.rule in (Rule.CHASSIS_AGENT_SILENT, REJECTED):
            hosts.setdefault(reason.subject, _is_unreachable(snapshot, reason.subject))
    for northd in snapshot.northds:
        # A central host that is no chassis has no rule of its own for its agent.
        is_agent_silent = northd.age_s is not None and is_silent(northd.age_s)
        if is_agent_silent and any(reason.involves(northd.host) for reason in reasons):
            hosts.setdefault(northd.host, False)
    for host in cut_off_hosts(reasons):
        hosts.pop(host, None)
    return hosts


def is_reachable(snapshot: Snapshot, host: str) -> bool:
    """Whether a host whose agent does not report has responded to a connection attempt, so it is powered on."""
    return host in snapshot.contacts and snapshot.contacts[host].reach is not Reach.NO_ANSWER


def _is_unreachable(snapshot: Snapshot, host: str) -> bool:
    sessions = (session for session in snapshot.bfd if session.peer == host)
    is_seen = any(session.up and is_reporting(session.age_s, HEARTBEAT_DUE_S) for session in sessions)
    return host in snapshot.contacts and not (is_seen or is_reachable(snapshot, host))


def _unreachable_centrals(snapshot: Snapshot) -> list[str]:
    """Return the central hosts whose databases do not respond and whose agents do not report."""
    # One with a tunnel network may have lost only the management network. That is unknown until it has been probed.
    undecided = {host.name for host in snapshot.hosts if host.has_tunnel_network} - snapshot.contacts.keys()
    hosts = []
    for northd in snapshot.northds:
        host = northd.host
        states = [member.state for view in snapshot.databases for member in view.members if member.host == host]
        is_heard = host == snapshot.observer or is_reporting(northd.age_s, HEARTBEAT_DUE_S)
        if states and not is_heard and host not in undecided and all(state is MemberState.UNKNOWN for state in states):
            hosts.append(host)
    return hosts
