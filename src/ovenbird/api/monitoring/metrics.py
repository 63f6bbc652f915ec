"""The status as Prometheus metrics: the name, unit and labels of every metric (docs/reference/metrics.md).

Unknown values are omitted: a failed query gives no sample, never 0. Label values are fixed words or the names of hosts,
declared objects and databases. This module takes 0.2 s to import, so load it in a thread.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import product
from typing import Any

from prometheus_client import ProcessCollector, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily
from prometheus_client.metrics_core import Metric
from prometheus_client.registry import Collector

from ovenbird import __version__
from ovenbird.api.monitoring.local_stats import LocalStats
from ovenbird.model.cluster import IpsecStage
from ovenbird.model.records.inspections import PortCounters
from ovenbird.model.reports.facts import HostFacts, NorthdState
from ovenbird.model.reports.heartbeat import is_reporting
from ovenbird.plan.admission.pool_usage import PoolUsage
from ovenbird.plan.gateways.health.loss import loss_rates
from ovenbird.plan.status.assessment import SEVERITY, Health, active_controller
from ovenbird.plan.status.observation import DatabaseView, MemberState, Snapshot
from ovenbird.plan.status.rules.gateways import gateway_reports
from ovenbird.plan.status.rules.ipsec import keyless_pairs, not_renewed
from ovenbird.plan.status.rules.load_balancers import TargetState, load_balancer_health
from ovenbird.plan.status.views.conditions import Conditions
from ovenbird.plan.workloads.inventory import State

Samples = Iterable[tuple[tuple[str, ...], float]]
"""Label values and the sample's value."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CentralCollector(Collector):
    """The data for one scrape of a central host."""

    snapshot: Snapshot
    health: Health
    own: LocalStats
    failovers: Mapping[str, int]
    """By router."""
    outage_ms: Mapping[str, int]
    """By cause."""
    versions: Mapping[str, Mapping[str, str]]
    """By host and package."""
    paused: bool | None
    """Whether the cluster is paused; None: unknown."""
    pools: Mapping[str, PoolUsage] = field(default_factory=dict)
    """By network."""
    traffic: Mapping[str, PortCounters] = field(default_factory=dict)
    """Of this host's own workloads."""

    def collect(self) -> Iterator[Metric]:
        """Yield every metric."""
        yield from _health_status(self.snapshot, self.health)
        yield _scalar("paused", "Whether the cluster is paused (maintenance mode)", self.paused)
        yield _scalar("unacknowledged_losses", "Losses of changes that await an operator", self.snapshot.losses)
        yield from _databases(self.snapshot)
        yield from _daemons(self.snapshot)
        yield from _progress(self.snapshot)
        yield from _hosts(self.snapshot)
        yield from _ipsec(self.snapshot)
        conditions = Conditions(self.snapshot, self.health)
        yield from _gateways(conditions)
        yield from _routers(conditions, self.failovers)
        yield from _replication(self.snapshot)
        yield from _usage(self.snapshot)
        yield from _outages_and_versions(self.outage_ms, self.versions)
        yield from _workloads(self.snapshot)
        yield from _pools(self.pools)
        yield from _traffic(self.own.name, self.traffic)
        yield from _load_balancers(self.snapshot)
        yield _clients(self.snapshot)
        yield from _local_host(self.snapshot, self.own)
        yield from _agent(self.own.name, self.own.expiry_s)


@dataclass(frozen=True, slots=True, kw_only=True)
class ChassisCollector(Collector):
    """The data for one scrape of a host that is not central."""

    cluster: str
    name: str
    facts: HostFacts
    reached: Mapping[str, bool | None]
    """By database."""
    expiry_s: Mapping[str, int]
    traffic: Mapping[str, PortCounters] = field(default_factory=dict)

    def collect(self) -> Iterator[Metric]:
        """Yield every metric."""
        yield _info(self.cluster, self.name)
        yield _gauge("daemon_up", "Whether a daemon is running", ("host", "daemon"), self._known(self.facts.running))
        what = "Whether the agent is connected to the Ovenbird database, and ovn-controller to SB or its local replica"
        yield _gauge("host_connected", what, ("host", "database"), self._known(self.reached))
        yield _bfd(self._known(self.facts.bfd_up))
        yield from _traffic(self.name, self.traffic)
        yield from _agent(self.name, self.expiry_s)

    def _known(self, found: Mapping[str, bool | None]) -> Samples:
        return [((self.name, what), is_so) for what, is_so in found.items() if is_so is not None]


def render_metrics(seen: CentralCollector | ChassisCollector) -> bytes:
    """Return the body of `GET /metrics`."""
    return generate_latest(seen)


def _gauge(name: str, what: str, labels: tuple[str, ...], samples: Samples) -> Metric:
    family = GaugeMetricFamily(f"ovenbird_{name}", what, labels=labels)
    for values, number in samples:
        family.add_metric(values, number)
    return family


def _scalar(name: str, what: str, number: float | None) -> Metric:
    return _gauge(name, what, (), [] if number is None else [((), number)])


def _info(cluster: str, host: str) -> Metric:
    return _gauge(
        "info", "The scraped host and its version", ("cluster", "host", "version"), [((cluster, host, __version__), 1)]
    )


def _health_status(snapshot: Snapshot, health: Health) -> Iterator[Metric]:
    yield _info(snapshot.cluster, snapshot.observer)
    yield _scalar("verdict", "Cluster health status: 0 healthy, 1 degraded, 2 down", SEVERITY.index(health.verdict))
    rules = Counter(reason.rule for reason in health.reasons)
    yield _gauge(
        "reasons",
        "Current reasons for the health status, by rule",
        ("rule",),
        [((rule,), count) for rule, count in rules.items()],
    )
    missing = Counter((reason.rule,) for reason in health.reasons if reason.is_unknown)
    yield _gauge(
        "reasons_unknown", "Current reasons that are due to missing evidence, by rule", ("rule",), missing.items()
    )


def _databases(snapshot: Snapshot) -> Iterator[Metric]:
    def members(name: str, what: str, *states: MemberState) -> Metric:
        found = [(view, member) for view in snapshot.databases for member in view.members]
        samples = [((view.name, member.host), member.state in states) for view, member in found]
        return _gauge(f"database_member_{name}", what, ("database", "host"), samples)

    up_states = (MemberState.LEADER, MemberState.FOLLOWER)
    yield members("up", "Whether a member reports being leader or follower; 0 if it does not respond", *up_states)
    yield members("leader", "Whether a member reports being the leader", MemberState.LEADER)
    late = [
        ((view.name, member.host), member.behind_s)
        for view in snapshot.databases
        for member in view.members
        if member.behind_s is not None
    ]
    what = "Replication lag of an active-backup standby, which is the data that a failover would lose"
    yield _gauge("database_copy_behind_seconds", what, ("database", "host"), late)
    counted = [((view.name,), len(view.voters)) for view in snapshot.databases]
    yield _gauge("database_members", "Members in the Raft configuration, including failed ones", ("database",), counted)
    terms = [((view.name,), term) for view in snapshot.databases if (term := _term(view))]
    yield _gauge("database_term", "Raft term, which increases with each election", ("database",), terms)


def _term(view: DatabaseView) -> int:
    return max((member.term for member in view.members if member.term is not None), default=0)


def _daemons(snapshot: Snapshot) -> Iterator[Metric]:
    northds = [((one.host,), one.state is NorthdState.ACTIVE) for one in snapshot.northds]
    yield _gauge("northd_active", "Whether a host's ovn-northd reports being active", ("host",), northds)
    holder = active_controller(snapshot.controller)
    controllers = [] if holder is None else [((one.host,), one.host == holder) for one in snapshot.northds]
    yield _gauge("controller_active", "Whether a host has the active controller", ("host",), controllers)


def _progress(snapshot: Snapshot) -> Iterator[Metric]:
    seen = snapshot.controller
    behind = None
    if seen.declared_revision is not None and seen.nb_revision is not None:
        behind = max(0, seen.declared_revision - seen.nb_revision)
    yield _scalar("nb_behind_revisions", "Revisions of the desired state that have not been written to NB yet", behind)
    is_known = snapshot.nb_cfg is not None and snapshot.sb_has is not None
    owed_s = (snapshot.northd_silent_s or 0.0) if is_known else None
    yield _scalar("sb_behind_seconds", "Time for which ovn-northd has made no progress on pending NB changes", owed_s)
    wanted = snapshot.sb_cfg
    lags = [
        ((one.name,), max(0, wanted - (one.nb_cfg or 0)))
        for one in snapshot.chassis
        if wanted is not None and one.declared and one.registered
    ]
    what = "Configuration sequence numbers (nb_cfg) that a host has not confirmed yet"
    yield _gauge("host_behind_requests", what, ("host",), lags)
    problems = None if snapshot.problems is None else len(snapshot.problems)
    yield _scalar("problems", "Declared objects that cannot be realised", problems)


def _hosts(snapshot: Snapshot) -> Iterator[Metric]:
    silent_s = {one.host: 0.0 if one.host == snapshot.observer else one.age_s for one in snapshot.northds}
    silent_s |= {one.name: one.heartbeat_age_s for one in snapshot.chassis if one.declared}
    ages = [((name,), age_s) for name, age_s in silent_s.items() if age_s is not None and snapshot.is_store_readable]
    yield _gauge("host_silent_seconds", "Time since the last heartbeat of a host's agent", ("host",), ages)
    ahead = [((name,), ahead_s) for name, ahead_s in snapshot.clock_ahead_s.items()]
    yield _gauge(
        "clock_ahead_seconds", "Offset of a host's clock from the scraped host's; positive is ahead", ("host",), ahead
    )
    sessions = [
        ((one.host, one.peer), one.up)
        for one in snapshot.bfd
        if one.up is not None and is_reporting(one.age_s) and one.peer in silent_s
    ]
    yield _bfd(sessions)


def _ipsec(snapshot: Snapshot) -> Iterator[Metric]:
    yield _scalar("ipsec_enabled", "Whether tunnels must be encrypted", snapshot.ipsec is IpsecStage.ON)
    pairs = [((*pair, why), 1) for pair, why in keyless_pairs(snapshot).items()]
    yield _gauge("ipsec_keys_missing", "Pairs of hosts that have no IPsec keys", ("host", "peer", "reason"), pairs)
    expiring = [((*pair, why), 1) for pair, why in not_renewed(snapshot).items()]
    what = "Hosts that cannot replace their IPsec keys with a peer"
    yield _gauge("ipsec_keys_not_renewed", what, ("host", "peer", "reason"), expiring)
    reports = ((host, report.facts.ipsec) for host, report in snapshot.reports.items())
    errors = [((host, name), count) for host, one in reports if one for name, count in one.errors.items()]
    yield _gauge("ipsec_errors", "Counters of /proc/net/xfrm_stat since the host's boot", ("host", "counter"), errors)


def _bfd(sessions: Samples) -> Metric:
    return _gauge("bfd_up", "Whether a host's BFD session to a peer is up", ("host", "peer"), sessions)


def _gateways(conditions: Conditions) -> Iterator[Metric]:
    snapshot = conditions.snapshot
    names = [one.name for one in snapshot.autonomy] if snapshot.is_store_readable else []
    drained = [((name,), name in snapshot.drained) for name in names]
    yield _gauge("gateway_drained", "Whether an operator has drained a gateway", ("host",), drained)
    unhealthy = [
        ((name,), not is_healthy) for name in names if (is_healthy := conditions.is_gateway_healthy(name)) is not None
    ]
    yield _gauge(
        "gateway_unfit", "Whether a gateway is unhealthy or in hold-down after a failure", ("host",), unhealthy
    )
    reports = gateway_reports(snapshot)
    rates = [(name, where, rate / 100) for name in reports for where, rate in loss_rates(name, reports).items()]
    what = "Share of full-size round trips that a gateway's tunnels lose, on average"
    yield _gauge(
        "gateway_tunnel_loss_ratio", what, ("host",), [((name,), rate) for name, net, rate in rates if not net]
    )
    uplinks = [((name, net), rate) for name, net, rate in rates if net]
    what = "Share of packets that a gateway's uplink loses"
    yield _gauge("gateway_uplink_loss_ratio", what, ("host", "physnet"), uplinks)


def _routers(conditions: Conditions, failovers: Mapping[str, int]) -> Iterator[Metric]:
    snapshot = conditions.snapshot
    routers = [one for one in snapshot.all_routers if one.active is not None]
    active = [
        ((router.name, name), name == router.active and not conditions.without_gateway(router))
        for router in routers
        for name in dict.fromkeys((*(name for name, _ in router.gateways), *filter(None, [router.active])))
    ]
    yield _gauge("router_gateway_active", "Gateways of a router: 1 active, 0 standby", ("router", "host"), active)
    ready = [((one.name,), len(conditions.standbys(one))) for one in routers if snapshot.is_store_readable]
    yield _gauge(
        "router_standbys", "Standby gateways that are known to be healthy and are not drained", ("router",), ready
    )
    what = "Unplanned gateway changes of a router since the scraped agent started"
    family = CounterMetricFamily("ovenbird_router_failovers", what, labels=("router",))
    for router in snapshot.all_routers:
        family.add_metric((router.name,), failovers.get(router.name, 0))
    yield family


def _replication(snapshot: Snapshot) -> Iterator[Metric]:
    reports = {host: found for host, report in snapshot.reports.items() if (found := report.facts.replication)}
    ports = [
        ((router.name,), state)
        for router in snapshot.all_routers
        if router.active in reports
        if (state := reports[router.active].ports.get(router.binding.removeprefix("cr-")))
    ]
    what = "Established connections of a router whose connections are being replicated"
    yield _gauge("router_connections", what, ("router",), [(name, state.connections) for name, state in ports])
    what = "Connections of a router that its standby gateway has"
    yield _gauge("router_connections_replicated", what, ("router",), [(name, one.replicated) for name, one in ports])
    lags = [(name, state.lag_s) for name, state in ports if state.lag_s is not None]
    what = "Age of the standby gateway's copy of a router's connections"
    yield _gauge("router_replication_lag_seconds", what, ("router",), lags)
    degraded = [
        ((host,), bool(found.problem) or any(state.problem for state in found.ports.values()))
        for host, found in reports.items()
    ]
    yield _gauge(
        "gateway_replication_degraded", "Whether a gateway fails to replicate connections", ("host",), degraded
    )


def _usage(snapshot: Snapshot) -> Iterator[Metric]:
    hosts = [(host, usage) for host, report in snapshot.reports.items() if (usage := report.facts.usage)]
    tables = [((host,), usage.conntrack_percent / 100) for host, usage in hosts]
    yield _gauge("conntrack_usage_ratio", "Share of a host's conntrack table that is in use", ("host",), tables)
    ports = [((host, name), each / 100) for host, usage in hosts for name, each in usage.snat_percent.items()]
    what = "Share of a router's SNAT ports that its busiest destination uses"
    yield _gauge("snat_port_usage_ratio", what, ("host", "router"), ports)
    limits = [((host, name), each / 100) for host, usage in hosts for name, each in usage.limit_percent.items()]
    yield _gauge("connection_limit_usage_ratio", "Share of max_connections that is in use", ("host", "object"), limits)
    drops = [((host, name), each) for host, usage in hosts for name, each in usage.copp_drops.items()]
    what = "Packets that control plane protection has dropped in the last two minutes"
    yield _gauge("copp_dropped_packets", what, ("host", "object"), drops)
    rows = [((table, port), count) for table, counts in snapshot.learned.items() for port, count in counts.items()]
    yield _gauge("learned_addresses", "Rows that a logical port has in MAC_Binding or FDB", ("table", "port"), rows)


def _workloads(snapshot: Snapshot) -> Iterator[Metric]:
    running = snapshot.running
    is_known = snapshot.is_store_readable and not running.unreadable
    counts = Counter(State.FAILED if each.fault else each.state for each in running.workloads())
    states = [((state.value,), counts[state]) for state in State if is_known]
    yield _gauge("workloads", "Attachments, guests and foreign ports on the hosts, by state", ("state",), states)
    ports = Counter((each.host,) for each in running.gateway_ports if is_known)
    what = "Gateway ports of foreign routers, by the host that has claimed them; the host is empty if unclaimed"
    yield _gauge("foreign_gateway_ports", what, ("host",), ports.items())


def _traffic(host: str, traffic: Mapping[str, Mapping[str, Any]]) -> Iterator[Metric]:
    for unit in ("bytes", "packets", "drops"):
        what = f"The {unit} on the interface of a workload of the scraped host, in the workload's direction"
        family = CounterMetricFamily(f"ovenbird_port_{unit}", what, labels=("host", "port", "direction"))
        for (port, counters), direction in product(traffic.items(), ("sent", "received")):
            family.add_metric((host, port, direction), counters[f"{direction}_{unit}"])
        yield family


def _pools(pools: Mapping[str, PoolUsage]) -> Iterator[Metric]:
    sizes = [((name,), pool["total"]) for name, pool in pools.items()]
    yield _gauge("addresses", "IPv4 addresses in a network's subnet or pool", ("network",), sizes)
    used = [((name,), pool["used"]) for name, pool in pools.items()]
    yield _gauge("addresses_used", "Addresses of a network's subnet or pool that objects have", ("network",), used)


def _load_balancers(snapshot: Snapshot) -> Iterator[Metric]:
    targets, down = list[tuple[tuple[str, ...], float]](), list[tuple[tuple[str, ...], float]]()
    for each in load_balancer_health(snapshot) if snapshot.is_store_readable else ():
        name, counts = each.view.name, Counter(one.state for one in each.targets.values())
        targets += [((name, state.value), counts[state]) for state in TargetState]
        dead = {"cluster": each.dead_listeners(by_cluster=True), "guests": each.dead_listeners(by_cluster=False)}
        down += [((name, cause), bool(found)) for cause, found in dead.items() if found or each.is_serving]
    yield _gauge("load_balancer_targets", "Targets of a load balancer, by state", ("load_balancer", "state"), targets)
    what = "Whether a load balancer has a listener with no live target, by cause: the cluster or only the guests"
    yield _gauge("load_balancer_down", what, ("load_balancer", "cause"), down)


def _clients(snapshot: Snapshot) -> Metric:
    what = "Expiry time of the certificate that a client of NB or SB is known to use"
    samples = [((name,), at_s) for name, at_s in snapshot.client_expiry_s.items()]
    return _gauge("client_certificate_expiry_timestamp_seconds", what, ("client",), samples)


def _outages_and_versions(outage_ms: Mapping[str, int], versions: Mapping[str, Mapping[str, str]]) -> Iterator[Metric]:
    what = "Estimated traffic outage of routers during gateway changes since the scraped agent started"
    family = CounterMetricFamily("ovenbird_outage_seconds", what, labels=("cause",))
    for cause, total_ms in outage_ms.items():
        family.add_metric((cause,), total_ms / 1000)
    yield family
    found = [((host, package, one), 1) for host, packages in versions.items() for package, one in packages.items()]
    yield _gauge("installed", "Package versions that each host runs", ("host", "package", "version"), found)


def _local_host(snapshot: Snapshot, own: LocalStats) -> Iterator[Metric]:
    def each(name: str, what: str, found: Mapping[str, float]) -> Metric:
        samples = [((database, own.name), number) for database, number in found.items()]
        return _gauge(f"database_{name}", what, ("database", "host"), samples)

    yield each("file_bytes", "Size of a database file on the scraped host", own.file_bytes)
    yield each("disk_free_bytes", "Free space on the file system of a database file", own.free_bytes)
    yield each("log_entries", "Log entries in a database file since its last compaction", snapshot.log_entries)
    what = "Creation time of the newest backup on the scraped host; 0 if there is none"
    yield _gauge("backup_newest_timestamp_seconds", what, ("host",), [((own.name,), own.backups.made_s or 0)])
    exports = [own.exports] if own.exports else []
    what = "Creation time of the newest backup that the scraped host's backup command has accepted; 0 if there is none"
    yield _gauge(
        "backup_exported_timestamp_seconds",
        what,
        ("host",),
        [((own.name,), own.backups.exported_s or 0)] if exports else [],
    )
    what = "1 if the last run of the scraped host's backup command failed"
    yield _gauge("backup_export_failed", what, ("host",), [((own.name,), bool(one.error)) for one in exports])


def _agent(host: str, expiry_s: Mapping[str, int]) -> Iterator[Metric]:
    what = "Expiry time of the CA certificate (ca) or the scraped host's certificate (host)"
    ends = [((host, which), at_s) for which, at_s in expiry_s.items()]
    yield _gauge("certificate_expiry_timestamp_seconds", what, ("host", "certificate"), ends)
    yield from ProcessCollector(namespace="ovenbird", registry=None).collect()
