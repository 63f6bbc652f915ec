"""Lists the failovers that need the central hosts in one cluster. `status` and `check` both report them. Pure."""

from dataclasses import dataclass

from ovenbird.model.cluster import Cluster, Role
from ovenbird.model.problems import first_few
from ovenbird.plan.gateways.ports import Ports
from ovenbird.plan.workloads.inventory import WorkloadInventory

_STAY = "routers stay on {} if an uplink fails"
_MESSAGES = {
    "workloads": f"{_STAY}: workloads run there",
    "uplinks": f"{_STAY}: routers on another uplink may still work",
    "foreign_ports": f"{_STAY}: Ovenbird does not move all ports of other systems there",
    "gateway_routers": "gateway routers stay on {} after any failure: only a controller moves gateway routers",
    "pair": "no router is served if the tunnel between {} is cut: no third host has workloads",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class CentralDependency:
    """A failover that happens only while a controller is active."""

    cause: str
    """One of `workloads`, `uplinks`, `foreign_ports`, `gateway_routers` and `pair`."""
    gateways: tuple[str, ...]
    message: str


def central_dependencies(cluster: Cluster, ports: Ports, running: WorkloadInventory) -> tuple[CentralDependency, ...]:
    """Return one dependency for each cause (ADRs 0007 and 0049)."""
    gateways = {host.name: host for host in cluster.hosts if Role.GATEWAY in host.roles}
    declared = [port.need for port in ports.declared.values()]
    used = {port.physnet for port in declared} | {port.physnet for port in running.gateway_ports if port.physnet}
    if not used or len(gateways) < 2:
        return ()
    pinned = {port.physnet for port in declared if port.pinned}
    with_foreign_ports = {port.host for port in running.gateway_ports if not port.managed_as}
    with_foreign_ports |= {port.host for port in running.external_ports if port.is_l2gateway}
    is_pair = len(gateways) == 2 and bool(running.by_host) and running.by_host.keys() <= gateways.keys()
    affected = {
        "workloads": [name for name in gateways if name in running.by_host],
        "uplinks": [name for name, host in gateways.items() if len(host.physnets & used) > 1],
        "foreign_ports": [name for name in gateways if name in with_foreign_ports],
        "gateway_routers": [name for name, host in gateways.items() if host.physnets & pinned],
        "pair": list(gateways) if is_pair else [],
    }
    dependencies = []
    for cause, names in affected.items():
        if names:
            message = f"while no controller is active, {_MESSAGES[cause].format(first_few(names))}"
            dependencies.append(CentralDependency(cause=cause, gateways=tuple(names), message=message))
    return tuple(dependencies)
