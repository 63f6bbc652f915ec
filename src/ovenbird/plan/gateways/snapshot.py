"""Everything that the placement decision reads, and what follows from it without any earlier state. Pure."""

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass

from ovenbird.model.cluster import Cluster, Role
from ovenbird.model.lenient_json import NOT_KNOWN
from ovenbird.model.reports.facts import CONNECTED, DaemonReport, HostFacts, State
from ovenbird.model.reports.heartbeat import REPORT_VALID_S, is_reporting
from ovenbird.model.reports.sections import TunnelsReport
from ovenbird.plan.gateways.ports import Ports
from ovenbird.plan.gateways.requirements import OVN_CONTROLLER, is_eligible
from ovenbird.plan.gateways.routes.ecmp import workload_state
from ovenbird.plan.gateways.values import Cause
from ovenbird.plan.objects.rows import Gateway
from ovenbird.plan.repairs.activity import Activity


@dataclass(frozen=True, slots=True, kw_only=True)
class Report:
    """What a host's agent has last written."""

    facts: HostFacts
    boot_id: str
    physnets: frozenset[str]
    age_s: float
    heartbeat_age_s: float | None
    """Like `age_s`, but None if an outage of the database may explain the silence."""
    is_late: bool = False
    """Whether it was delayed on its way, so that the host may be waiting to send a newer one."""

    @property
    def has_heartbeat(self) -> bool:
        """Whether the agent is known to be running."""
        return is_reporting(self.heartbeat_age_s)

    @property
    def is_fresh(self) -> bool:
        """Whether the results of its health checks still count."""
        return is_reporting(self.age_s, REPORT_VALID_S)


Reports = Mapping[str, Report]
"""By host. A host that has never reported is omitted."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """The preferred gateway that an operator has requested for a gateway port."""

    gateway: str
    cause: Cause
    number: int
    """Increases with each request, so that each is carried out once."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Snapshot:
    """The desired and the observed state at one moment. No field has a default, so that no caller can forget one."""

    cluster: Cluster
    ports: Ports
    drained: frozenset[str]
    requests: Mapping[str, Request]
    reports: Reports
    majority_age_s: float
    """How long ago the databases certainly had the majority."""
    registered: frozenset[str] | None
    """The hosts that have registered in SB; None while SB cannot be read."""
    nb_cfg: int | None
    """The value in SB; None while that cannot be read."""
    confirms: Mapping[str, bool]
    """Host -> whether it has confirmed the current nb_cfg. A host is omitted if that is unknown."""
    confirmed: Mapping[str, int]
    """Host -> the last nb_cfg that it has confirmed."""
    overrides: Mapping[str, int]
    """Gateway port -> the nb_cfg at which an operator has forced a move. Hosts that are still at it hold nothing up."""
    not_rejoined: frozenset[str]
    """The hosts that have not joined again since SB was restored."""
    active: Mapping[str, str | None]
    """Gateway port -> its active gateway; None if it is unknown or there is none."""
    senders: Callable[[], Mapping[str, frozenset[str]]]
    """Returns the hosts with workloads behind each gateway port. That is large, and needed only during a fault."""
    bound: Callable[[], Mapping[str, str] | None]
    """Returns the host of each bound workload port, or None while SB cannot be read."""


def gateway_hosts(cluster: Cluster, reports: Reports) -> tuple[Gateway, ...]:
    """Return the hosts that have the gateway role.

    A report can narrow down a host's physical networks. An empty one removes nothing: the agent may still be starting.
    """
    gateways = []
    for host in cluster.hosts:
        if Role.GATEWAY in host.roles:
            report = reports.get(host.name)
            physnets = report.physnets if report is not None and report.physnets else host.physnets
            gateways.append(Gateway(name=host.name, physnets=physnets, zone=host.zone, weight=host.weight))
    return tuple(gateways)


def current_facts(reports: Reports) -> dict[str, HostFacts]:
    """Return the reports that are recent enough to move a router."""
    return {
        name: report.facts for name, report in reports.items() if is_reporting(report.heartbeat_age_s, REPORT_VALID_S)
    }


def answers_probes(host: str, reports: Mapping[str, TunnelsReport | None]) -> bool | None:
    """Return whether any other host gets replies from a host's switch; None if none can tell."""
    answers = [
        host not in report.silent
        for name, report in reports.items()
        if name != host and report and report.silent is not None
    ]
    return any(answers) if answers else None


def silent_with_tunnel_network(cluster: Cluster, reports: Reports) -> dict[str, bool | None]:
    """Return the chassis that may have lost only the management network, and whether each answers tunnel probes."""
    silent = []
    for host in cluster.hosts:
        has_heartbeat = host.name in reports and reports[host.name].has_heartbeat
        if host.has_tunnel_network and host.is_chassis and not has_heartbeat:
            silent.append(host.name)
    if not silent:
        return {}
    tunnels = {name: facts.tunnels for name, facts in current_facts(reports).items()}
    return {name: answers_probes(name, tunnels) for name in silent}


def without_management(snapshot: Snapshot) -> frozenset[str]:
    """Return the chassis that have lost only a management network that is separate from their tunnels."""
    silent = silent_with_tunnel_network(snapshot.cluster, snapshot.reports)
    return frozenset(name for name, answers in silent.items() if answers)


def answering_hosts(snapshot: Snapshot) -> frozenset[str]:
    """Return the chassis without a heartbeat whose switch still answers BFD or tunnel probes."""
    reporting = {name for name, report in snapshot.reports.items() if report.has_heartbeat}
    silent = {host.name for host in snapshot.cluster.hosts if host.is_chassis} - reporting
    if not silent:
        return frozenset()
    reports = current_facts(snapshot.reports)
    tunnels = {name: facts.tunnels for name, facts in reports.items()}
    seen = {peer for facts in reports.values() for peer, is_up in facts.bfd_up.items() if is_up}
    return frozenset(name for name in silent if name in seen or answers_probes(name, tunnels))


def cut_off_hosts(snapshot: Snapshot) -> frozenset[str]:
    """Return the chassis that forward, and whose ovn-controller is not known to have the SB members."""
    hosts = set(answering_hosts(snapshot))
    for name, report in snapshot.reports.items():
        uses_copy = report.facts.southbound is not None and report.facts.southbound.path == "copy"
        # A switch that is held has no flows yet, so it sends nothing.
        if report.has_heartbeat and report.facts.held is False and (uses_copy or has_no_controller(report)):
            hosts.add(name)
    return frozenset(hosts)


def has_busy_controller(report: Report | None) -> bool:
    """Return whether ovn-controller computes instead of responding. At a large site, any change takes seconds."""
    if report is None or not report.has_heartbeat or report.facts.controller != NOT_KNOWN:
        return False
    daemon = report.facts.daemons.get(OVN_CONTROLLER, DaemonReport())
    return bool(daemon.pid) and daemon.activity in (None, Activity.COMPUTES.value)


def has_no_controller(report: Report | None) -> bool:
    """Return whether an agent knows that ovn-controller has failed, or has no connection."""
    lacks_sb = report is not None and report.has_heartbeat and report.facts.controller not in (None, CONNECTED)
    return lacks_sb and not has_busy_controller(report)


def stalled_hosts(snapshot: Snapshot) -> frozenset[str]:
    """Return the hosts that are known to be unable to follow a move. One whose agent has merely stopped is not."""
    return frozenset(
        name
        for name in cut_off_hosts(snapshot)
        if not snapshot.confirms.get(name) or has_no_controller(snapshot.reports.get(name))
    )


def must_follow(snapshot: Snapshot, port: str, senders: Collection[str]) -> frozenset[str]:
    """Return the hosts that a move of a port waits for."""
    hosts, active = set(senders), snapshot.active.get(port)
    # An active gateway that does not learn of the move cannot hand its connections over.
    if active is not None and not has_no_controller(snapshot.reports.get(active)):
        hosts.add(active)
    forced_at = snapshot.overrides.get(port)
    if forced_at is None or forced_at > (snapshot.nb_cfg or 0):  # a restored NB may have a lower value
        return frozenset(hosts)
    return frozenset(host for host in hosts if snapshot.confirmed.get(host, 0) > forced_at)


def stalled_senders(snapshot: Snapshot) -> dict[str, frozenset[str]]:
    """Return, by gateway port, the stalled hosts that a move waits for."""
    if not (stalled := stalled_hosts(snapshot)):
        return {}
    senders = snapshot.senders()
    by_port = {port: must_follow(snapshot, port, senders.get(port, ())) & stalled for port in snapshot.active}
    return {port: hosts for port, hosts in by_port.items() if hosts}


def senders_by_list(snapshot: Snapshot) -> dict[str, frozenset[str]]:
    """Return, by gateway port, the hosts with workloads behind it or behind a port that shares its order."""
    groups = snapshot.ports.groups
    senders = snapshot.senders()
    by_first_port: dict[str, set[str]] = {}
    for port, group in groups.items():
        by_first_port.setdefault(group[0], set()).update(senders.get(port, ()))
    return {port: frozenset(by_first_port[group[0]]) for port, group in groups.items()}


def eligible_gateways(ports: Ports, port: str, hosts: Collection[Gateway]) -> frozenset[str]:
    """Return the gateways that may serve a port. For a foreign one, those are the ones that its owner has listed."""
    if port in ports.declared:
        return frozenset(host.name for host in hosts if is_eligible(host, ports.declared[port].need))
    return frozenset(ports.foreign[port].gateways.owner_order)


def workload_hop_state(snapshot: Snapshot, dead: Collection[str], port: str) -> State | None:
    """Return the `workload_state` of a port that is a next hop."""
    reported = {}
    for name, report in snapshot.reports.items():
        if port in report.facts.workload_hops:
            reported[name] = report.facts.workload_hops[port].state if report.is_fresh else State.UNKNOWN
    hosts = snapshot.bound()
    return workload_state(reported, dead, None if hosts is None else hosts.get(port, ""))
