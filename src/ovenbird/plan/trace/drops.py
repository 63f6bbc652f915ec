"""Explains, in terms of declared objects, why OVN's logical flows do not deliver a packet."""

import re
from collections.abc import Mapping, Sequence
from ipaddress import ip_address

from ovenbird.model.objects.kinds import ExternalNetwork, Key, Network, Port
from ovenbird.plan.objects.gateway_ports import router_of
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.load_balancers import balancers_at
from ovenbird.plan.trace.endpoints import external_of, owner_in
from ovenbird.plan.trace.flow import MAX_ROUTERS, DropReason, Flow, Protocol, not_held, unknown_address
from ovenbird.plan.trace.output import Step, backends, balanced_to
from ovenbird.plan.trace.rules import acl_drop_reason

NOT_LEARNT = DropReason(
    "not_learnt",
    "the router has not learned the MAC address of the next hop yet; the first packet triggers the lookup",
    "send a packet and trace again; if the result is the same, the next hop is not responding",
)
_NEXT_HOP = re.compile(r"\b(?:xx)?reg0 = ([0-9]+\.[0-9.]+|[0-9a-f]*:[0-9a-f:]+);")
_OUTPORT = re.compile(r'outport = "(?:cr-)?([^"]+)"')


def routed_via(step: Step) -> list[str]:
    """Return the next hop that a routing table sets. A connected network has none."""
    return _NEXT_HOP.findall(step.action_text)


def is_looping(steps: Sequence[Step]) -> bool:
    """Whether a packet was routed more often than any path needs. Its TTL cannot tell, since each gap resets it."""
    return sum("ip.ttl--;" in step.actions for step in steps) > MAX_ROUTERS


def drop_reason(step: Step, earlier: Sequence[Step], flow: Flow, view: InventoryView) -> DropReason:
    """Return why a table dropped a packet."""
    if "_acl" in step.table:
        return acl_drop_reason(step, earlier, flow, view)
    is_declared = view.get(Key("Router", router_of(step.datapath))) is not None
    router = f"Router/{router_of(step.datapath) if is_declared else step.datapath}"
    if step.table.startswith("lr_in_ip_routing"):
        hint = "set `external` on the Router for a default route, or add a static route to `routes`"
        return DropReason("no_route", f"{router} has no route to {flow.target}", hint if is_declared else "")
    if step.table == "lr_in_policy" and "$sg_" in step.match:
        message = f"{router} drops packets from outside with the address {flow.source}, which a group names as a peer"
        return DropReason("forged_source", message, "from behind the same router, connect to the internal address")
    if why := _at_internal_balancer(step, flow, view) or not_balanced(flow, view):
        return why
    if step.is_expired or is_looping(earlier):
        hint = "check the static routes of the routers on the path"
        return DropReason("loop", f"the packet is in a routing loop, and its TTL expires at {router}", hint)
    if step.table in ("lr_in_ip_input", "lr_in_unsnat", "lr_in_arp_resolve") and flow.target in step.match:
        return DropReason("routers_own", f"the address belongs to {router}, which answers only pings")
    return DropReason(
        "dropped", f"dropped in table {step.table} of {step.datapath}: {step.match}", "use --raw to see the full trace"
    )


def unresolved(step: Step, earlier: Sequence[Step], flow: Flow, view: InventoryView) -> DropReason:
    """Return why a router sends an ARP request or a neighbor solicitation instead of a packet."""
    if is_looping(earlier):
        return drop_reason(step, earlier, flow, view)
    routing = [each for each in earlier if each.is_router_table and _OUTPORT.search(each.action_text)]
    outport = step.outport or (_OUTPORT.findall(routing[-1].action_text)[0] if routing else "")
    network = outport.partition("_")[2]
    if view.get(Key("Network", network)) is None:
        return not_balanced(flow, view, towards=outport.rpartition("_")[2]) or NOT_LEARNT
    # The trace shows which target was chosen only if the router has its MAC address. It lacks only a virtual IP's.
    targets = [balanced_to(flow, socket).target for each in earlier for socket in backends(each)]
    if virtual_ips := [Key("Port", name) for name, port in _ports_at(network, targets, view).items() if port.holders]:
        return not_held(*virtual_ips)
    address = (*(routed_via(routing[-1]) if routing else ()), flow.target)[0]
    found = (not_attached(name, port) for name, port in _ports_at(network, [address], view).items())
    return next(found, unknown_address(network, address))


def _ports_at(network: str, addresses: Sequence[str], view: InventoryView) -> dict[str, Port]:
    owners = (owner_in(network, address, view) for address in addresses)
    names = (owner.name for owner in owners if owner is not None and owner.kind == "Port")
    return {name: port for name in names if (port := view.spec(Port, name))}


def listeners_at(address: str, view: InventoryView) -> dict[Protocol, Key]:
    """Return the load balancer for each protocol and port of an external address."""
    return _listeners(Key("ExternalNetwork", external_of(address, view)), address, view)


def _listeners(network: Key, address: str, view: InventoryView) -> dict[Protocol, Key]:
    return {
        Protocol(spec.protocol, listener.port): key
        for key, spec in balancers_at(network, address, view).items()
        for listener in spec.ports
    }


def _at_internal_balancer(step: Step, flow: Flow, view: InventoryView) -> DropReason | None:
    """Return why a router or one of its switches drops a packet for an internal load balancer, or None."""
    switch = None if step.is_router_table else view.spec(Network, step.datapath)
    router = (switch.router or "") if switch else router_of(step.datapath)
    for network in view.networks_of(router) if step.table in ("ls_in_lb", "lr_in_policy") else ():
        if served := _listeners(network.key, flow.target, view):
            if flow.protocol in served and step.is_router_table:
                message = f"{served[flow.protocol]} is internal: only the workloads behind Router/{router} reach it"
                return DropReason("no_way_in", message, "declare another load balancer in an ExternalNetwork")
            return _not_served(flow, served)
    return None


def _not_served(flow: Flow, served: Mapping[Protocol, Key]) -> DropReason:
    if key := served.get(flow.protocol):
        return DropReason("no_target", f"{key} has no healthy target", f"see `ovenbird describe lb {key.name}`")
    message = f"{flow.target} forwards only {', '.join(map(str, served))}, not {flow.protocol}"
    return DropReason("no_listener", message, "trace one of these with --tcp or --udp")


def _external_owners(address: str, view: InventoryView) -> list[Key]:
    return sorted(view.address_owners(Key("ExternalNetwork", external_of(address, view)), int(ip_address(address))))


def not_balanced(flow: Flow, view: InventoryView, *, towards: str = "") -> DropReason | None:
    """Return why a packet for the network `towards` still has the address of a load balancer, or None."""
    if view.spec(ExternalNetwork, towards) and towards != external_of(flow.target, view):
        return None  # it reaches the load balancer through upstream routers
    if (network := view.spec(Network, towards)) and network.untagged:
        return None  # it reaches the load balancer over the physical network
    served, owners = listeners_at(flow.target, view), _external_owners(flow.target, view)
    is_routers = flow.protocol not in served and any(owner.kind == "Router" for owner in owners)
    return _not_served(flow, served) if served and not is_routers else None


def not_attached(name: str, spec: Port) -> DropReason:
    """Return the drop reason for a port without a workload."""
    if spec.holders:
        return not_held(Key("Port", name))
    hint = f"start the guest of Port/{spec.parent}" if spec.parent else f"`ovenbird port attach {name} --node HOST`"
    return DropReason("not_attached", f"Port/{name} is not attached to a host", hint)
