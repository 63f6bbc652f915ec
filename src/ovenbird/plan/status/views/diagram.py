"""The web UI's network diagram: layers from the external networks to the workloads, each sorted by name. Pure.

The layout depends only on the desired state, so nothing moves when something fails. In a large layer, only the first
nodes and the unhealthy ones are drawn. States come from `conditions`.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from ovenbird.model.cluster import Host, Role
from ovenbird.model.objects.kinds import ExternalNetwork, Key, Network, Port, Router
from ovenbird.plan.objects.gateway_ports import router_of
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.status.views.conditions import BAD, DRAINED, HEALTHY, WORST_FIRST, Conditions, worst_of
from ovenbird.plan.workloads.inventory import Workload

MAX_NODES = 16
"""Nodes of a layer that are always drawn, in name order."""
MAX_UNHEALTHY_NODES = 8
"""Additional nodes that are drawn because they are unhealthy."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Node:
    """One object in a layer."""

    id: str
    name: str
    note: str = ""
    state: str = HEALTHY


@dataclass(frozen=True, slots=True, kw_only=True)
class Layer:
    """The objects of one kind."""

    title: str
    command: str
    """The command that lists all of them."""
    nodes: tuple[Node, ...]
    more: int = 0
    """How many are not drawn."""


@dataclass(frozen=True, slots=True)
class Link:
    """A line between two nodes."""

    one: str
    other: str
    kind: str
    """joins, carries, stands by, or broken."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Diagram:
    """The complete diagram."""

    layers: tuple[Layer, ...]
    links: tuple[Link, ...]
    around: str = ""
    """The router or network to whose surroundings it is limited, if it is."""


def draw(conditions: Conditions, hosts: Sequence[Host], view: InventoryView, around: Key | None = None) -> Diagram:
    """Return the surroundings of a router or network, or all. If all is too much, return those of the worst router."""
    routers = view.of_kind("Router")
    if around is None and len(routers) > MAX_NODES:
        around = Key("Router", min(routers, key=lambda name: (WORST_FIRST.index(conditions.router(name).state), name)))
    near = _surroundings(around, view) if around else None

    def layer(title: str, command: str, nodes: Iterable[Node]) -> Layer:
        return _layer(title, command, (one for one in nodes if near is None or _is_near(one, near)))

    gateways = sorted((each for each in hosts if Role.GATEWAY in each.roles), key=lambda each: each.name)
    layers = (
        layer("External networks", "ovenbird get externalnetwork", _external_networks(conditions, gateways, view)),
        layer("Gateways", "ovenbird gateway list", _gateways(conditions, gateways)),
        layer("Routers", "ovenbird get router", _routers(conditions, view)),
        layer("Networks", "ovenbird get network", _networks(conditions, view)),
        layer("Workloads", "ovenbird port list", _workloads(conditions, view)),
    )
    drawn = {node.id for layer in layers for node in layer.nodes}
    links = [
        *_uplinks(conditions, gateways, view),
        *_gateway_links(conditions),
        *(Link(f"router {each.router}", f"network {name}", "joins") for name, each in _specs(view) if each.router),
        *(
            Link(f"network {node.id.split()[1]}", node.id, "broken" if node.state == BAD else "joins")
            for node in layers[4].nodes
        ),
        *(Link(f"gateway {one}", f"gateway {other}", "broken") for one, other in conditions.broken_tunnels()),
    ]
    shown = tuple(each for each in links if {each.one, each.other} <= drawn)
    return Diagram(layers=layers, links=shown, around=str(around or ""))


def _surroundings(around: Key, view: InventoryView) -> set[str]:
    """Return the IDs of a router with its networks, or of a network with its router, and of the external networks."""
    network = view.spec(Network, around.name) if around.kind == "Network" else None
    name = network.router if network else around.name
    networks = [around.name] if network else [each.name for each in view.networks_of(around.name)]
    externals = router.externals if (router := view.spec(Router, name)) else ()
    return {f"router {name}", *(f"network {each}" for each in networks), *(f"outside {x.network}" for x in externals)}


def _is_near(node: Node, near: set[str]) -> bool:
    kind, name, *_ = node.id.split(" ")
    return kind == "gateway" or node.id in near or (kind == "workloads" and f"network {name}" in near)


def _layer(title: str, command: str, nodes: Iterable[Node]) -> Layer:
    found = list(nodes)
    unhealthy = [node for node in found[MAX_NODES:] if node.state not in (HEALTHY, DRAINED)]
    shown = (
        *found[:MAX_NODES],
        *sorted(unhealthy, key=lambda node: WORST_FIRST.index(node.state))[:MAX_UNHEALTHY_NODES],
    )
    return Layer(title=title, command=command, nodes=shown, more=len(found) - len(shown))


def _external_networks(conditions: Conditions, gateways: Sequence[Host], view: InventoryView) -> Iterator[Node]:
    for name, spec in _externals(view):
        reached = conditions.physnet(spec.physnet, [host.name for host in gateways if spec.physnet in host.physnets])
        found = worst_of([conditions.declared("ExternalNetwork", name), reached])
        yield Node(id=f"outside {name}", name=name, note=found.note or str(spec.cidr), state=found.state)


def _gateways(conditions: Conditions, gateways: Sequence[Host]) -> Iterator[Node]:
    active = Counter(router.active for router in conditions.snapshot.routers or () if router.active)
    others = Counter(port.host for port in conditions.snapshot.running.gateway_ports)
    for name in (host.name for host in gateways):
        found, count = conditions.gateway(name), active[name] + others[name]
        does = f"active for {_count(count, 'router')}" if count and found.state != BAD else ""
        note = ", ".join(filter(None, (found.note, does))) or "standby"
        yield Node(id=f"gateway {name}", name=name, note=note, state=found.state)


def _routers(conditions: Conditions, view: InventoryView) -> Iterator[Node]:
    for name in sorted(view.of_kind("Router")):
        found = conditions.router(name)
        active = ", ".join(dict.fromkeys(port.active for port in conditions.router_ports(name) if port.active))
        where = f"on {active}" if active and found.state != BAD else ""
        note = ", ".join(filter(None, (where, found.note))) or "no external network"
        yield Node(id=f"router {name}", name=name, note=note, state=found.state)


def _networks(conditions: Conditions, view: InventoryView) -> Iterator[Node]:
    for name, network in _specs(view):
        found = conditions.declared("Network", name)
        yield Node(id=f"network {name}", name=name, note=found.note or str(network.cidr), state=found.state)


def _workloads(conditions: Conditions, view: InventoryView) -> Iterator[Node]:
    groups: dict[tuple[str, str], list[Workload]] = {}
    for each in conditions.snapshot.running.workloads():
        port = view.spec(Port, each.port)
        # Foreign ports are grouped under "~", which is not a valid network name.
        groups.setdefault((port.network if port else "~", each.host), []).append(each)
    for (network, host), same in sorted(groups.items()):
        found = worst_of(map(conditions.workload, same))
        more = f" and {len(same) - 2} more" if len(same) > 2 else ""
        names = ", ".join(each.port for each in same[:2]) + more
        note = f"on {host}: {found.note}" if found.note else f"on {host}"
        yield Node(id=f"workloads {network} {host}", name=names, note=note, state=found.state)


def _uplinks(conditions: Conditions, gateways: Sequence[Host], view: InventoryView) -> Iterator[Link]:
    for name, spec in _externals(view):
        for host in gateways:
            if spec.physnet in host.physnets:
                is_broken = conditions.uplink(host.name, spec.physnet).state == BAD
                yield Link(f"outside {name}", f"gateway {host.name}", "broken" if is_broken else "joins")


def _gateway_links(conditions: Conditions) -> Iterator[Link]:
    kinds: dict[tuple[str, str], str] = {}
    for port in conditions.snapshot.routers or ():
        router = router_of(port.name)
        for name in dict.fromkeys((*(name for name, _ in port.gateways), *filter(None, (port.active,)))):
            is_broken = conditions.gateway(name, port).state == BAD
            if kinds.get((name, router)) != "carries":
                kinds[name, router] = "broken" if is_broken else "carries" if name == port.active else "stands by"
    yield from (Link(f"gateway {name}", f"router {router}", kind) for (name, router), kind in kinds.items())


def _externals(view: InventoryView) -> Iterator[tuple[str, ExternalNetwork]]:
    for name, declared in sorted(view.of_kind("ExternalNetwork").items()):
        if isinstance(declared.spec, ExternalNetwork):
            yield name, declared.spec


def _specs(view: InventoryView) -> Iterator[tuple[str, Network]]:
    for name, declared in sorted(view.of_kind("Network").items()):
        if isinstance(declared.spec, Network):
            yield name, declared.spec


def _count(number: int, what: str) -> str:
    return f"{number} {what}" if number == 1 else f"{number} {what}s"
