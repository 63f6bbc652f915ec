"""Warns about connections that a failover would break, or that a planned move may have broken. Pure."""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping

from ovenbird.model.cluster import Cluster, Role
from ovenbird.model.problems import first_few
from ovenbird.model.reports.replication import PortReplication
from ovenbird.plan.diagnosis.topology import Severity, Weakness
from ovenbird.plan.status.observation import Report
from ovenbird.plan.status.reason import Note, StatusFinding, warning

_DOCS = "see `ovenbird docs connection-replication`"


def replication_warnings(cluster: Cluster, reports: Mapping[str, Report]) -> Iterator[StatusFinding]:
    """Yield one warning for each host and cause."""
    if cluster.connection_replication == "continuous" and not cluster.replicates_connections:
        message = "connections are not replicated, because the cluster does not use TLS"
        yield warning("replication.no_tls", cluster.name, message, Note("see `ovenbird docs enable-tls`"))
    for host, report in sorted(reports.items()):
        for port, why in report.facts.workloads.not_copied.items() if report.facts.workloads else ():
            message = f"a migration of {port} to {host} can break its connections, which were not copied {why}"
            yield warning("replication.migration", port, message, Note("see `ovenbird docs workloads#live-migration`"))
        if (found := report.facts.replication) is None:
            continue
        if found.problem:
            message = f"{host} does not replicate its connections: {found.problem}"
            yield warning("replication.off", host, message, Note(_DOCS))
        for (standby, why), ports in _by_problem({} if found.problem else found.ports).items():
            message = f"a failover from {host} to {standby} would break connections of {first_few(ports)}: {why}"
            yield warning("replication.behind", host, message, Note(_DOCS))
        for (target, why), ports in _by_problem(found.incomplete_moves).items():
            message = f"{first_few(ports)} moved from {host} to {target} without all connections: {why}"
            yield warning("replication.incomplete_move", host, message, Note(_DOCS))


def replication_findings(cluster: Cluster, kernel_hosts: Collection[str]) -> Iterator[Weakness]:
    """Suggest continuous replication where it is cheap. A cluster that has turned replication off is left alone."""
    gateways = [host.name for host in cluster.hosts if Role.GATEWAY in host.roles]
    is_planned = cluster.connection_replication == "planned" and cluster.replicates_connections
    if is_planned and len(gateways) > 1 and all(name in kernel_hosts for name in gateways):
        yield Weakness(
            severity=Severity.WARNING,
            rule="gateway.replication",
            subject=cluster.name,
            message="if a gateway crashes, established connections through its NAT and load balancers break",
            hint=f"set `connection_replication: continuous` in the Cluster; {_DOCS}",
        )


def _by_problem(ports: Mapping[str, PortReplication]) -> dict[tuple[str, str], list[str]]:
    found = defaultdict[tuple[str, str], list[str]](list)
    for port, state in sorted(ports.items()):
        if state.problem:
            found[state.standby, state.problem].append(port)
    return found
