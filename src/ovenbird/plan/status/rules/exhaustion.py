"""Health rules for what workloads share and can use up: conntrack, SNAT ports, ovn-controller, and SB. Pure."""

from collections.abc import Iterator

from ovenbird.model.reports.facts import HostFacts
from ovenbird.model.reports.sections import UsageReport
from ovenbird.plan.chassis.switch import Datapath
from ovenbird.plan.status.observation import Snapshot
from ovenbird.plan.status.reason import Note, Reason, Remedy, StatusFinding, degraded, warning
from ovenbird.plan.status.rule import Rule

WARNING_PERCENT, FULL_PERCENT = 70, 90
MANY_ADDRESSES = 10_000
_DOCS = Note("see `ovenbird docs shared-resources`")


def exhaustion_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Report what is so full that new connections may fail."""
    return (reason for percent, reason in _shortages(snapshot) if percent >= FULL_PERCENT)


def exhaustion_warnings(snapshot: Snapshot) -> Iterator[StatusFinding]:
    """Yield what is filling up, and the limits that protect the other workloads now."""
    for percent, shortage in _shortages(snapshot):
        if percent < FULL_PERCENT:
            yield warning("host.filling_up", shortage.subject, shortage.message, _DOCS)
    for host, _, usage in _usages(snapshot):
        for owner, percent in usage.limit_percent.items():
            if percent >= FULL_PERCENT:
                message = f"{owner} uses {percent} % of its max_connections on {host}"
                yield warning("workload.max_connections", owner, message, Note("connections beyond that fail"))
        for owner, count in usage.copp_drops.items():
            message = f"{owner} floods ovn-controller on {host}: control plane protection dropped {count} packets"
            yield warning("workload.floods_controller", owner, message, _DOCS)
    for table, counts in snapshot.learned.items():
        for port, count in counts.items():
            if count >= MANY_ADDRESSES:
                message = f"port {port} has added {count:,} addresses to {table} in SB, which slows every host"
                yield warning("workload.many_addresses", port, message, _DOCS)


def _usages(snapshot: Snapshot) -> Iterator[tuple[str, HostFacts, UsageReport]]:
    return ((host, one.facts, one.facts.usage) for host, one in sorted(snapshot.reports.items()) if one.facts.usage)


def _shortages(snapshot: Snapshot) -> Iterator[tuple[int, Reason]]:
    for host, facts, usage in _usages(snapshot):
        if (percent := usage.conntrack_percent) >= WARNING_PERCENT:
            message = f"the conntrack table on {host} is {percent} % full (limit {usage.conntrack_max:,})"
            message += f"; most entries belong to {usage.top_user}" if usage.top_user else ""
            is_userspace = facts.datapath == Datapath.NETDEV.value
            setter = "ovs-appctl dpctl/ct-set-maxconns " if is_userspace else "sysctl net.netfilter.nf_conntrack_max="
            purpose = "to make room, and set max_connections on the Port or Router that is responsible"
            remedy = Remedy.run(host, f"{setter}{max(1 << 18, 2 * usage.conntrack_max)}", purpose)
            yield percent, degraded(Rule.HOST_CONNTRACK_FULL, host, message, remedy)
        for router, percent in usage.snat_percent.items():
            if percent >= WARNING_PERCENT:
                message = f"{router} on {host} uses {percent} % of its SNAT ports {usage.snat_users.get(router, '')}"
                remedy = Remedy("Give that workload a floating IP or an outgoing address, or set its max_connections")
                yield percent, degraded(Rule.HOST_SNAT_PORTS, host, message, remedy)
