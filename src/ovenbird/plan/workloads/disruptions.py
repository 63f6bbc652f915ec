"""Finds the workloads that a change to the desired state would disconnect if they were running. Pure.

Changes that are meant to remove connectivity, such as deleting a security group rule or a floating IP, do not count.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator

from ovenbird.model.cluster import Cluster, Role
from ovenbird.model.objects.kinds import ExternalNetwork, FloatingIP, Host, Key, Network, Port, Router
from ovenbird.plan.objects.change import Admission, Change
from ovenbird.plan.objects.gateway_ports import gateway_port_networks
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.port_settings import declared_settings, ports_in
from ovenbird.plan.objects.reachability import uplinks_needed
from ovenbird.plan.workloads.guard import Disruptions, HostDisruption, PortDisruption
from ovenbird.plan.workloads.inventory import Kind

PortDisruptions = Iterator[tuple[str, PortDisruption]]
ATTACHMENTS = frozenset({Kind.ATTACHMENT})
COMPUTE, GATEWAY = Role.COMPUTE.value, Role.GATEWAY.value


def disruptions_of(
    admission: Admission, old: InventoryView, cluster: Cluster, namespaces: Collection[str], *, detaches: bool = False
) -> Disruptions:
    """Return the possible disruptions of a change. `namespaces` has the ports that an agent reconfigures itself.

    `detaches` says that the change detaches the ports that it deletes without having been asked to.
    """
    ports, changes, new = defaultdict[str, list[PortDisruption]](list), admission.effective, admission.view
    found = [each for change in changes for each in _deleted(change, detaches=detaches)]
    hosts = {change.key.name: loss for change in changes if (loss := _host(change))}
    if new is not None:
        for change in changes:
            if change.action == "update":
                found += (each for each in _readdressed(change, old, new, cluster) if each[0] not in namespaces)
                found += _misplaced(change, cluster)
        if cause := next((change.key for change in changes if _may_need_uplinks(change)), None):
            found += _without_uplinks(cause, old, new, cluster)
        if hosts:
            found += _without_gateways(Key("Host", min(hosts)), old, new)
    for port, disruption in found:
        ports[port].append(disruption)
    return Disruptions(ports=ports, hosts=hosts)


def _deleted(change: Change, *, detaches: bool) -> PortDisruptions:
    if change.action == "delete" and change.key.kind == "Port":
        # `delete` has its own rule for attached ports, which cannot be forced.
        spared = frozenset() if detaches else ATTACHMENTS
        disruption = PortDisruption(by=change.key, why="its port would be deleted", spared=spared, is_deletion=True)
        yield change.key.name, disruption


def _host(change: Change) -> HostDisruption | None:
    before, after = change.old and change.old.spec, change.new and change.new.spec
    if not isinstance(before, Host) or not isinstance(after, Host):
        return None
    roles = sorted({COMPUTE, GATEWAY}.intersection(before.roles).difference(after.roles))
    uplinks = _physnets(before) - _physnets(after)
    if not roles and not uplinks:
        return None
    lost = [*(f"the role {role}" for role in roles), *(f"its uplink to {physnet}" for physnet in sorted(uplinks))]
    is_chassis = COMPUTE in after.roles or GATEWAY in after.roles
    return HostDisruption(
        why=f"would lose {' and '.join(lost)}",
        workloads=COMPUTE in roles or not is_chassis,
        gateway=GATEWAY in roles or not is_chassis,
        uplinks=uplinks,
    )


def _physnets(host: Host) -> frozenset[str]:
    return frozenset((*host.uplinks, *host.bridge_mappings, *(host.bgp.physnets if host.bgp else ())))


def _readdressed(change: Change, old: InventoryView, new: InventoryView, cluster: Cluster) -> PortDisruptions:
    """Yield the ports whose guests would keep settings that no longer work."""
    if change.key.kind not in ("Port", "Network"):
        return
    for port in [change.key.name] if change.key.kind == "Port" else ports_in(change.key.name, new):
        has, gets = (declared_settings(port, view, cluster.underlay_mtu) for view in (old, new))
        if has is None or gets is None:
            continue
        pairs = {
            "network": (has.network, gets.network),
            "MAC address": (has.mac, gets.mac),
            "address": (has.address.partition("/")[0], gets.address.partition("/")[0]),
            "gateway": (has.gateway, gets.gateway),
        }
        differs = [f"its {what} would change from {a} to {b}" for what, (a, b) in pairs.items() if a and b and a != b]
        if differs:
            yield port, PortDisruption(by=change.key, why=", ".join(differs))
        elif change.key.kind == "Network":
            return  # a network's settings are the same for all its ports


def _misplaced(change: Change, cluster: Cluster) -> PortDisruptions:
    before, after = change.old and change.old.spec, change.new and change.new.spec
    if not isinstance(before, Port) or not isinstance(after, Port):
        return
    if after.holders and not before.holders:
        yield (
            change.key.name,
            PortDisruption(by=change.key, why="a port with 'holders' cannot have a workload of its own"),
        )
    if (after.parent, after.vlan) != (before.parent, before.vlan):
        yield change.key.name, PortDisruption(by=change.key, why="its 'parent' or 'vlan' would change")
    if after.hosts and after.hosts != before.hosts:
        # OVN blocks the port on its second host until a migration completes there.
        others = frozenset(host.name for host in cluster.hosts) - {after.hosts[0]}
        why = f"the first of its 'hosts' would be {after.hosts[0]}"
        yield change.key.name, PortDisruption(by=change.key, why=why, hosts=others)


def _may_need_uplinks(change: Change) -> bool:
    before, after = change.old and change.old.spec, change.new and change.new.spec
    if isinstance(before, Port) and isinstance(after, Port):
        return before.network != after.network
    if isinstance(after, FloatingIP):
        return after.distributed
    return before is not None and isinstance(after, Network | Router | ExternalNetwork)


def _without_uplinks(cause: Key, old: InventoryView, new: InventoryView, cluster: Cluster) -> PortDisruptions:
    """Yield the ports that would newly need an uplink, with the hosts that lack it."""
    before, disruptions = uplinks_needed(old), dict[str, PortDisruption]()
    uplinks = {host.name: (new.spec(Host, host.name) or host).uplinks for host in cluster.hosts if host.is_chassis}
    for port, physnets in uplinks_needed(new).items():
        for physnet in physnets.difference(before.get(port, ())) if old.spec(Port, port) else ():
            if physnet not in disruptions:
                lacking = frozenset(host for host, has in uplinks.items() if physnet not in has)
                disruptions[physnet] = PortDisruption(
                    by=cause, why=f"it would need an uplink to {physnet}", hosts=lacking
                )
            if disruptions[physnet].hosts:
                yield port, disruptions[physnet]


def _without_gateways(cause: Key, old: InventoryView, new: InventoryView) -> PortDisruptions:
    """Yield the ports behind routers whose physical network loses its last gateway."""
    lost = _served(old) - _served(new)
    for name, router in new.of_kind("Router").items() if lost else ():
        networks = gateway_port_networks(router.spec) if isinstance(router.spec, Router) else ()
        externals = (new.spec(ExternalNetwork, network) for network in networks)
        if physnet := next((each.physnet for each in externals if each and each.physnet in lost), None):
            disruption = PortDisruption(by=cause, why=f"Router/{name} would have no gateway to {physnet}")
            yield from ((port, disruption) for network in new.networks_of(name) for port in ports_in(network.name, new))


def _served(view: InventoryView) -> set[str]:
    specs = (view.spec(Host, name) for name in view.of_kind("Host"))
    return {physnet for spec in specs if spec and GATEWAY in spec.roles for physnet in _physnets(spec)}
