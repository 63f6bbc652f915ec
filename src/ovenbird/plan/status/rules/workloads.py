"""Health rules for workloads and for foreign routers, which other systems have created. Pure.

| rule | triggers when |
|---|---|
| workload.FAULT | a running workload is disconnected by a fault in the cluster; see `workload_inventory.Fault` |
| workload.host_down | a host with workloads or foreign gateway ports is down, unreachable or not reporting |
| workload.unknown | SB has not been readable for `UNKNOWN_GRACE_S` |
| foreign_router.no_gateway | no chassis has claimed its gateway port for `UNKNOWN_GRACE_S` |
| foreign_router.bad_gateway | its active gateway has a failed uplink, or none, to its physical network |

All of them make the status DEGRADED. A fault in a guest's own configuration is a warning, and a stopped guest does not
count as a workload.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence

from ovenbird.model.problems import first_few
from ovenbird.plan.status.observation import Snapshot
from ovenbird.plan.status.reason import UNKNOWN_GRACE_S, Reason, Remedy, StatusFinding, degraded, unknown, warning
from ovenbird.plan.status.rule import Rule
from ovenbird.plan.workloads.inventory import Fault, GatewayPort, Workload, WorkloadInventory

LIST_HINT = "run `ovenbird port list` to see the state of each workload"
MOVE_HINT = (
    "repair the gateway, or move them in the system that created them; with `manage_foreign_routers` in the Cluster, "
    "Ovenbird moves them"
)
STUCK_HINT = "repair the gateway; `ovenbird gateway list` shows why none of their other gateways has taken over"


def workload_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Check the workloads."""
    running = snapshot.running
    yield from _down_hosts(running)
    if running.unreadable:
        if running.unreadable_s > UNKNOWN_GRACE_S:
            message = f"the workloads' port bindings are unknown: SB cannot be read ({running.unreadable})"
            yield unknown(Rule.WORKLOAD_UNKNOWN, "workloads", message)
        return
    yield from _faults(running)
    yield from _unclaimed(running)
    yield from _on_bad_gateways(snapshot)


def workload_warnings(snapshot: Snapshot) -> Iterator[StatusFinding]:
    """Yield the faults in the guests' own configuration."""
    for workload in snapshot.running.workloads():
        port, host = workload.port, workload.host
        if workload.fault is Fault.NO_PORT:
            message = f"a guest on {host} has no network: it is plugged in as {port}, but no Port has that name"
            yield warning("workload.no_port", port, message)
        elif workload.fault is Fault.DEAD_INTERFACE:
            message = f"the workload of {port} on {host} has no network: {workload.detail}"
            yield warning("workload.dead_interface", port, message, Remedy(workload.hint))
        elif workload.fault is Fault.WRONG_MAC:
            message = f"Port/{port} on {host}: {workload.detail}"
            yield warning("workload.wrong_mac", port, message, Remedy(workload.hint))


def _down_hosts(running: WorkloadInventory) -> Iterator[Reason]:
    for host, why in sorted(running.down.items()):
        workloads, routers = [each.port for each in running.on(host)], _routers(running.gateway_ports_on(host))
        there = [f"workloads {first_few(workloads)}"] if workloads else []
        there += [f"foreign routers {routers}"] if routers else []
        if there:
            message = f"{' and '.join(there)} on {host} may have no network: {why}"
            remedy = Remedy(f"bring {host} back, or start them on another host")
            yield degraded(Rule.WORKLOAD_HOST_DOWN, host, message, remedy).on(host)


def _faults(running: WorkloadInventory) -> Iterator[Reason]:
    alike = defaultdict[tuple[Fault, str], list[Workload]](list)
    for each in running.workloads():
        if each.fault is not None and not each.fault.is_guest_error:
            alike[each.fault, "" if each.fault is Fault.CONTESTED else each.host].append(each)
    yield from _contested(running, alike.pop((Fault.CONTESTED, ""), ()))
    for (fault, host), (first, *others) in alike.items():
        message = f"the workload on port {first.port} on {host} has no network: {first.detail}"
        message += f" (also affected: {first_few([each.port for each in others])})" if others else ""
        yield degraded(Rule(f"workload.{fault.value}"), first.port, message, Remedy(f"{first.hint}; {LIST_HINT}")).on(
            host
        )


def _contested(running: WorkloadInventory, contested: Sequence[Workload]) -> Iterator[Reason]:
    hosts: dict[str, list[str]] = {each.port: [] for each in contested}
    for each in running.workloads() if hosts else ():
        if each.port in hosts:
            hosts[each.port].append(each.host)
    for port, there in sorted(hosts.items()):
        places = " and ".join(sorted(there) if len(there) > 1 else [*there, "another host"])
        message = f"guests on {places} claim Port/{port}, so its binding flaps between them"
        remedy = Remedy(f"stop all but one of the guests; {LIST_HINT}")
        yield degraded(Rule.WORKLOAD_CONTESTED, port, message, remedy).explained_by(*there)


def _unclaimed(running: WorkloadInventory) -> Iterator[Reason]:
    ports = [each for each in running.gateway_ports if not each.host and each.unclaimed_s > UNKNOWN_GRACE_S]
    if ports:
        message = f"no chassis has claimed the gateway port of these foreign routers: {_routers(ports)}"
        hint = "assign them a gateway that is up, in the system that created them"
        yield degraded(Rule.FOREIGN_ROUTER_NO_GATEWAY, ports[0].router, message, Remedy(hint))


def _on_bad_gateways(snapshot: Snapshot) -> Iterator[Reason]:
    bad = {(one.name, one.physnet): "; ".join(one.bad) for one in snapshot.fitness if one.bad}
    alike = defaultdict[tuple[str, str], list[GatewayPort]](list)
    for each in snapshot.running.gateway_ports:
        if each.host and each.physnet and each.host not in snapshot.running.down:
            alike[each.host, each.physnet].append(each)
    for (host, physnet), ports in sorted(alike.items()):
        if why := bad.get((host, physnet)) or ("" if ports[0].is_mapped else "it has no uplink to that network"):
            message = f"foreign routers {_routers(ports)} are active on {host}, which cannot reach {physnet}: {why}"
            hint = STUCK_HINT if ports[0].managed_as else MOVE_HINT
            yield degraded(Rule.FOREIGN_ROUTER_BAD_GATEWAY, host, message, Remedy(hint)).on(host)


def _routers(ports: Sequence[GatewayPort]) -> str:
    return first_few(sorted({each.router for each in ports}))
