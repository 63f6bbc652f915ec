"""How traffic reaches a port: its router, the uplinks that its host needs, and its security groups.

Floating IPs and load balancers depend on `router_between`. If there is no such router, admission explains why.
"""

from ovenbird.model.cluster import Host, Role
from ovenbird.model.errors import Refused
from ovenbird.model.objects.kinds import (
    Declared,
    ExternalNetwork,
    FloatingIP,
    Key,
    Network,
    Port,
    Router,
)
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.mtu import is_bridged


def router_between(external: str, port: str, inventory: InventoryView) -> str | None:
    """Return the router of a port's network if it has a gateway port on the ExternalNetwork, otherwise None."""
    spec = inventory.spec(Port, port)
    network = inventory.spec(Network, spec.network) if spec else None
    router = inventory.spec(Router, network.router) if network else None
    if network is None or router is None or all(gateway_port.network != external for gateway_port in router.externals):
        return None
    return network.router


def floating_ip_of(port: str, inventory: InventoryView) -> Declared | None:
    """Return a port's floating IP."""
    users = sorted(user for user in inventory.users(Key("Port", port)) if user.kind == "FloatingIP")
    return inventory.get(users[0]) if users else None


def outgoing_router(port: str, inventory: InventoryView) -> Key | None:
    """Return a port's router if it has an outgoing address for that port."""
    spec = inventory.spec(Port, port)
    network = inventory.spec(Network, spec.network) if spec else None
    router = inventory.spec(Router, network.router) if network else None
    if network and network.router and router and any(each.outgoing_address("Port", port) for each in router.externals):
        return Key("Router", network.router)
    return None


def workload_ports(port: str, inventory: InventoryView) -> tuple[str, ...]:
    """Return the ports whose workloads may have a port's address: the holders of a virtual IP, or the port itself."""
    spec = inventory.spec(Port, port)
    return spec.holders if spec and spec.holders else (port,)


def groups_of(port: Port, network: Network) -> tuple[str, ...]:
    """Return the SecurityGroups that apply to a port in a network."""
    return network.security_groups if port.security_groups is None else port.security_groups


def attachment_blocker(host: Host, port: str, inventory: InventoryView) -> tuple[str, str] | None:
    """Return (problem, explanation) if a port cannot work on a host, otherwise None."""
    spec = inventory.spec(Port, port)
    if spec and spec.holders:
        named = ", ".join(f"Port/{holder}" for holder in spec.holders)
        return f"Port/{port} is a virtual IP without a workload of its own", f"its address is held by {named}"
    if spec and spec.parent:
        why = f"it is VLAN {spec.vlan} on the interface of Port/{spec.parent}"
        return f"Port/{port} is part of a trunk, without an interface of its own", why
    if spec and spec.hosts and host.name not in spec.hosts:
        return f"Port/{port} is not allowed on {host.name}", f"its 'hosts' are {', '.join(spec.hosts)}"
    network = inventory.spec(Network, spec.network) if spec else None
    return _uplink_blocker(host, spec, network, inventory) if spec and network and network.physnet else None


def _uplink_blocker(host: Host, spec: Port, network: Network, inventory: InventoryView) -> tuple[str, str] | None:
    if network.physnet not in host.uplinks:
        why = f"Network/{spec.network} is on {network.segment}"
        return f"{host.name} has no uplink to {network.physnet}", why
    router = inventory.spec(Router, network.router) if network.router else None
    if router is None or router.external is None or not is_bridged(router):
        return None
    external = inventory.spec(ExternalNetwork, router.external.network)
    why = f'Router/{network.router} has redirect "bridged"'
    if external is not None and external.physnet not in host.uplinks:
        return (
            f"{host.name} has no uplink to {external.physnet}",
            f"{why}, so outbound traffic reaches the gateway over that physical network",
        )
    if Role.GATEWAY in host.roles:
        return (
            f"{host.name} is a gateway",
            f"{why}, so a standby gateway would send with the MAC address of the active one",
        )
    return None


def require_attachable(host: Host, port: str, inventory: InventoryView) -> None:
    """Raise Refused if a port cannot work on a host."""
    if reason := attachment_blocker(host, port, inventory):
        spec, hint = inventory.spec(Port, port), "choose another host, or change the configuration of this host"
        if spec and (spec.holders or spec.parent):
            hint = "attach those ports instead" if spec.holders else "attach that port instead"
        message = f"Port/{port} cannot be attached to {host.name}: {reason[0]}"
        raise Refused(message, code="unfit_host", subject=f"Port/{port}", evidence=reason[1], hint=hint)


def uplinks_needed(inventory: InventoryView) -> dict[str, frozenset[str]]:
    """Map each port that needs uplinks on its own host to the physical networks that it needs."""
    needs: dict[str, frozenset[str]] = {}
    for declared in inventory.of_kind("Network").values():
        network = declared.spec
        if isinstance(network, Network) and network.physnet is not None:
            router = inventory.spec(Router, network.router)
            gateway_port = router.external if router is not None and is_bridged(router) else None
            external = inventory.spec(ExternalNetwork, gateway_port.network) if gateway_port else None
            physnets = frozenset((network.physnet, external.physnet) if external else (network.physnet,))
            needs.update((user.name, physnets) for user in inventory.users(declared.key) if user.kind == "Port")
    for declared in inventory.of_kind("FloatingIP").values():
        floating = declared.spec
        if isinstance(floating, FloatingIP) and floating.distributed:
            external = inventory.spec(ExternalNetwork, floating.network)
            if external is not None:
                for port in workload_ports(floating.port, inventory):
                    needs[port] = needs.get(port, frozenset()) | {external.physnet}
    return needs
