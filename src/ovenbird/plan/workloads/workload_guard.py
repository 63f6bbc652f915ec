"""Whether a command would cut off running workloads, or routers that others created. Pure.

What a command threatens follows from the declarations alone, and is then held against the inventory. An inventory that
may be incomplete never lets a threat pass.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from ovenbird.model.cluster import Cluster
from ovenbird.model.errors import Problem, Refused
from ovenbird.model.objects import Key
from ovenbird.model.problems import first_few
from ovenbird.plan.workloads.workload_inventory import Fault, Kind, State, Workload, WorkloadInventory

OVERRIDE = '--force ("force": true in the API)'


@dataclass(frozen=True, slots=True, kw_only=True)
class PortDisruption:
    """A change after which the workload of a port has no network."""

    by: Key
    why: str
    hosts: frozenset[str] | None = None
    """Only on these; None: on any."""
    spared: frozenset[Kind] = frozenset()
    is_deletion: bool = False

    def affects(self, workload: Workload) -> bool:
        """Whether it concerns a workload of the port. A change may well be the cure for one that has no network."""
        if workload.kind in self.spared or (self.hosts is not None and workload.host not in self.hosts):
            return False
        return self.is_deletion or (workload.fault is None and workload.state not in (State.WAITING, State.FAILED))


@dataclass(frozen=True, slots=True, kw_only=True)
class HostDisruption:
    """What a host loses."""

    why: str
    workloads: bool = False
    gateway: bool = False
    uplinks: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True, kw_only=True)
class Disruptions:
    """All that one command threatens."""

    ports: Mapping[str, Sequence[PortDisruption]] = field(default_factory=dict)
    hosts: Mapping[str, HostDisruption] = field(default_factory=dict)


def change_refusal(threats: Disruptions, running: WorkloadInventory, cluster: Cluster) -> Refused | None:
    """Return why declarations must not change so; None if they may."""
    problems = list(_port_problems(threats.ports, running))
    for host, threat in sorted(threats.hosts.items()):
        if there := _describe_affected(running, host, threat):
            problems.append(Problem(message=f"{threat.why}, and has {there}", kind="Host", name=host))
    if problems:
        return Refused(
            "this would cut off running workloads; nothing was changed",
            code="cuts_off_workloads",
            problems=problems,
            hint=f"stop or move them first, or use {OVERRIDE}",
        )
    chassis = [host.name for host in cluster.hosts if host.is_chassis]
    hosts = [name for name in chassis if threats.ports or name in threats.hosts]
    return _refusal_if_unknown(
        running, hosts, has_gateways=any(each.gateway or each.uplinks for each in threats.hosts.values())
    )


def removal_refusal(name: str, running: WorkloadInventory, cluster: Cluster) -> Refused | None:
    """Return why a host must not leave the cluster; None if it may."""
    if there := _describe_affected(running, name, HostDisruption(why="", workloads=True, gateway=True)):
        attached = [each.port for each in running.on(name) if each.kind is Kind.ATTACHMENT]
        first = f"`ovenbird port detach {' '.join(attached)}`, and " if attached else ""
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
    """Return why a port must not be attached: that would take it from a guest. A host that is down has lost it."""
    found = (running.find(host, port) for host in running.by_host if host == node or not is_migration)
    hosts = [each.host for each in found if each and each.kind is not Kind.ATTACHMENT and each.host not in running.down]
    if not hosts:
        up = [host.name for host in cluster.hosts if host.is_chassis and host.name not in running.down]
        return _refusal_if_unknown(running, up, has_gateways=False)
    return Refused(
        f"a guest on {first_few(hosts)} is running on Port/{port}, and would lose it",
        code="cuts_off_workloads",
        subject=f"Port/{port}",
        hint=f"stop the guest first, or use {OVERRIDE}",
    )


def _port_problems(threats: Mapping[str, Sequence[PortDisruption]], running: WorkloadInventory) -> Iterator[Problem]:
    for each in running.workloads() if threats else ():
        threat = next((one for one in threats.get(each.port, ()) if one.affects(each)), None)
        if threat is not None:
            message = f"the workload of Port/{each.port} is running on {each.host}: {threat.why}"
            yield Problem(message=message, kind=threat.by.kind, name=threat.by.name)


def _describe_affected(running: WorkloadInventory, host: str, threat: HostDisruption) -> str:
    """Return, in words, what on a host depends on what it loses; "" for nothing."""
    workloads = [
        each.port
        for each in running.on(host)
        if each.fault not in (Fault.NO_PORT, Fault.PORT_DELETED)
        if threat.workloads or each.physnets & threat.uplinks
    ]
    ports = running.gateway_ports_on(host)
    routers = sorted({each.router for each in ports if threat.gateway or each.physnet in threat.uplinks})
    found = [f"workloads: {first_few(workloads)}"] if workloads else []
    found += [f"gateway ports of others' routers: {first_few(routers)}"] if routers else []
    return "; and ".join(found)


def _refusal_if_unknown(running: WorkloadInventory, hosts: Sequence[str], *, has_gateways: bool) -> Refused | None:
    """Return a refusal if the inventory may lack guests of these hosts, or gateway ports."""
    unlisted = [host for host in hosts if (has_gateways and running.unreadable) or _may_be_incomplete(running, host)]
    if not unlisted:
        return None
    return Refused(
        f"what runs on {first_few(unlisted)} is unknown, and might be cut off; nothing was changed",
        code="workloads_unknown",
        evidence=f"SB cannot be read: {running.unreadable}"
        if running.unreadable
        else "guests are plugged in there, and SB has no such chassis",
        hint=f"see `ovenbird status`, or use {OVERRIDE}",
    )


def _may_be_incomplete(running: WorkloadInventory, host: str) -> bool:
    if not running.unreadable and host not in running.unregistered:
        return False
    if host not in running.plugged:
        return bool(running.unreadable)
    return running.plugged[host] > sum(each.kind is Kind.ATTACHMENT for each in running.on(host))
