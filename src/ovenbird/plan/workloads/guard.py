"""Refuses commands that would disconnect running workloads or foreign routers. Pure.

The possible disruptions follow from the desired state alone, and are then checked against the workload inventory. If
the inventory may be incomplete, a disruptive command is refused.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from ovenbird.model.cluster import Cluster
from ovenbird.model.errors import Problem, Refused
from ovenbird.model.objects.kinds import Key
from ovenbird.model.problems import first_few
from ovenbird.plan.workloads.inventory import Fault, Kind, State, Workload, WorkloadInventory

OVERRIDE = '--force ("force": true in the API)'


@dataclass(frozen=True, slots=True, kw_only=True)
class PortDisruption:
    """A change that would disconnect the workload of a port."""

    by: Key
    why: str
    hosts: frozenset[str] | None = None
    """The hosts on which it applies; None: all hosts."""
    spared: frozenset[Kind] = frozenset()
    is_deletion: bool = False

    def affects(self, workload: Workload) -> bool:
        """Whether it disrupts this workload. One that is already disconnected is exempt: the change may fix it."""
        if workload.kind in self.spared or (self.hosts is not None and workload.host not in self.hosts):
            return False
        return self.is_deletion or (workload.fault is None and workload.state not in (State.WAITING, State.FAILED))


@dataclass(frozen=True, slots=True, kw_only=True)
class HostDisruption:
    """The roles and uplinks that a host would lose."""

    why: str
    workloads: bool = False
    gateway: bool = False
    uplinks: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True, kw_only=True)
class Disruptions:
    """All possible disruptions of one command."""

    ports: Mapping[str, Sequence[PortDisruption]] = field(default_factory=dict)
    hosts: Mapping[str, HostDisruption] = field(default_factory=dict)


def change_refusal(
    disruptions: Disruptions, running: WorkloadInventory, cluster: Cluster, override: str = OVERRIDE
) -> Refused | None:
    """Return the error that refuses a change to the desired state; None if the change is safe."""
    problems = list(_port_problems(disruptions.ports, running))
    for host, disruption in sorted(disruptions.hosts.items()):
        if there := _describe_affected(running, host, disruption):
            problems.append(Problem(message=f"{disruption.why}, but has {there}", kind="Host", name=host))
    if problems:
        return Refused(
            "this would disconnect running workloads; nothing was changed",
            code="cuts_off_workloads",
            problems=problems,
            hint=f"stop or move them first, or use {override}",
        )
    chassis = [host.name for host in cluster.hosts if host.is_chassis]
    hosts = [name for name in chassis if disruptions.ports or name in disruptions.hosts]
    has_gateways = any(each.gateway or each.uplinks for each in disruptions.hosts.values())
    return _refusal_if_unknown(running, hosts, has_gateways=has_gateways, override=override)


def removal_refusal(name: str, running: WorkloadInventory, cluster: Cluster) -> Refused | None:
    """Return the error that refuses a host's removal; None if the removal is safe."""
    if there := _describe_affected(running, name, HostDisruption(why="", workloads=True, gateway=True)):
        attached = [each.port for each in running.on(name) if each.kind is Kind.ATTACHMENT]
        first = f"run `ovenbird port detach {' '.join(attached)}` and " if attached else ""
        return Refused(
            f"{name} has {there}",
            code="has_workloads",
            subject=name,
            evidence=f"as last seen: {running.down[name]}" if name in running.down else "",
            hint=f"{first}move them to other hosts; {OVERRIDE} removes the host anyway",
        )
    host = cluster.host(name)
    return _refusal_if_unknown(running, [name], has_gateways=bool(host.physnets)) if host and host.is_chassis else None


def attach_refusal(
    port: str, node: str, running: WorkloadInventory, cluster: Cluster, *, is_migration: bool
) -> Refused | None:
    """Return the error that refuses to attach a port in use by a guest. Guests on a host that is down are ignored."""
    found = (running.find(host, port) for host in running.by_host if host == node or not is_migration)
    hosts = [each.host for each in found if each and each.kind is not Kind.ATTACHMENT and each.host not in running.down]
    if not hosts:
        up = [host.name for host in cluster.hosts if host.is_chassis and host.name not in running.down]
        return _refusal_if_unknown(running, up, has_gateways=False)
    return Refused(
        f"a guest on {first_few(hosts)} is using Port/{port} and would be disconnected",
        code="cuts_off_workloads",
        subject=f"Port/{port}",
        hint=f"stop the guest first, or use {OVERRIDE}",
    )


def _port_problems(
    disruptions: Mapping[str, Sequence[PortDisruption]], running: WorkloadInventory
) -> Iterator[Problem]:
    for each in running.workloads() if disruptions else ():
        disruption = next((one for one in disruptions.get(each.port, ()) if one.affects(each)), None)
        if disruption is not None:
            message = f"the workload of Port/{each.port} is running on {each.host}: {disruption.why}"
            yield Problem(message=message, kind=disruption.by.kind, name=disruption.by.name)


def _describe_affected(running: WorkloadInventory, host: str, disruption: HostDisruption) -> str:
    """Describe the workloads, foreign routers and external ports that a host disruption affects; "" for none."""
    workloads = [
        each.port
        for each in running.on(host)
        if each.fault not in (Fault.NO_PORT, Fault.PORT_DELETED)
        if disruption.workloads or each.physnets & disruption.uplinks
    ]
    ports = running.gateway_ports_on(host)
    routers = sorted({each.router for each in ports if disruption.gateway or each.physnet in disruption.uplinks})
    external = [
        each.port
        for each in running.external_ports_on(host)
        if disruption.gateway or each.physnets & disruption.uplinks
    ]
    found = [f"workloads: {first_few(workloads)}"] if workloads else []
    found += [f"gateway ports of foreign routers: {first_few(routers)}"] if routers else []
    found += [f"external ports: {first_few(external)}"] if external else []
    return "; and ".join(found)


def _refusal_if_unknown(
    running: WorkloadInventory, hosts: Sequence[str], *, has_gateways: bool, override: str = OVERRIDE
) -> Refused | None:
    """Return a refusal if the inventory may be missing guests or gateway ports of these hosts."""
    unlisted = [host for host in hosts if (has_gateways and running.unreadable) or _may_be_incomplete(running, host)]
    if not unlisted:
        return None
    return Refused(
        f"the workloads on {first_few(unlisted)} are unknown and might be disconnected; nothing was changed",
        code="workloads_unknown",
        evidence=f"SB cannot be read: {running.unreadable}"
        if running.unreadable
        else "guests are plugged in on that host, but it has no chassis in SB",
        hint=f"see `ovenbird status`, or use {override}",
    )


def _may_be_incomplete(running: WorkloadInventory, host: str) -> bool:
    if not running.unreadable and host not in running.unregistered:
        return False
    if host not in running.plugged:
        return bool(running.unreadable)
    return running.plugged[host] > sum(each.kind is Kind.ATTACHMENT for each in running.on(host))
