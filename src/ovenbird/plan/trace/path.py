"""Describes the path of a packet in terms of declared objects: which it passes, on which hosts, and with what result.

ovn-trace knows the logical tables but not whether the hosts that execute them are up. This module combines both.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum

from ovenbird.model.objects.kinds import Key, Port
from ovenbird.plan.objects.gateway_ports import router_of
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.trace.drops import NOT_LEARNT, drop_reason, not_attached, not_balanced, routed_via, unresolved
from ovenbird.plan.trace.flow import DropReason, Flow, routed_prefix
from ovenbird.plan.trace.output import Step, backends, packets, rewrites
from ovenbird.plan.trace.rules import allowed_by

HOST_DEAD = "host_dead"
_RESIDENT = re.compile(r'is_chassis_resident\("([^"]+)"\)')
_OUTPUT = re.compile(r'/\* output to "([^"]*)", type "([^"]*)" \*/')
_REDIRECT = re.compile(r'outport = "(cr-[^"]+)"')
_NEIGHBOR_ACTIONS = ("arp {", "nd_ns {")
_REJECT_ACTIONS = ("tcp_reset", "sctp_abort", "reject {", "icmp4 {", "icmp6 {", "icmp4_error {", "icmp6_error {")
_ECHO_REPLIES = ("icmp4.type = 0;", "icmp6.type = 129;")
_TRANSIT = "_transit"
"""The name suffix of the switches between a router and its gateway routers."""


class TraceResult(Enum):
    """The outcome of a trace."""

    ARRIVES = "arrives"
    LEAVES = "leaves"
    """The packet leaves to an external network, where it cannot be traced."""
    DROPPED = "dropped"
    UNKNOWN = "unknown"
    """The router has not learned the MAC address of the next hop yet."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Hop:
    """One object that the packet passes."""

    name: str
    """Kind/name."""
    binding: str = ""
    """The SB logical port whose chassis processes this hop; "" if the hop is distributed."""
    host: str = ""
    notes: tuple[str, ...] = ()
    next_hop: str = ""
    translates_source: bool = False
    translates_destination: bool = False


@dataclass(frozen=True, slots=True)
class PacketPath:
    """The hops of a packet and its outcome."""

    hops: tuple[Hop, ...]
    verdict: TraceResult
    why: DropReason | None = None


@dataclass(frozen=True, slots=True)
class Bindings:
    """The port bindings and the hosts that are down."""

    chassis: Mapping[str, str]
    """SB logical port -> the chassis that has claimed it, or ""."""
    away: Mapping[str, str] = field(default_factory=dict)
    """Host that is down or unreachable -> the evidence for that."""
    foreign_sender: str | None = None
    """The port of another system at which the packet starts; "" if it only goes to one."""


def bindings_of(steps: Iterable[Step]) -> set[str]:
    """Return the logical ports whose bindings are needed to locate the steps."""
    found = set[str]()
    for step in steps:
        found |= {step.inport, step.outport, *_RESIDENT.findall(step.match), *_REDIRECT.findall(step.action_text)}
    return found - {""}


def packet_path(steps: Sequence[Step], flow: Flow, places: Bindings, view: InventoryView) -> PacketPath:
    """Return the path of a packet as far as it gets. A host that is down ends the path before any later rule."""
    hops: list[Hop] = []
    verdict, why = TraceResult.DROPPED, None
    entering = packets(flow, steps)
    for at, step in enumerate(steps):
        _enter(hops, step, places, view)
        if ended := _final_result(step, steps[:at], entering[at], view):
            verdict, why = ended
            break
    else:  # a table that neither drops nor forwards the packet drops it implicitly
        why = (
            drop_reason(steps[-1], steps, entering[-1], view)
            if steps
            else DropReason("not_followed", "ovn-trace produced no output")
        )
    if verdict is TraceResult.LEAVES and (why := not_balanced(entering[-1], view, towards=step.datapath)):
        verdict = TraceResult.DROPPED
    if verdict is TraceResult.ARRIVES and (port := _arrival(step)):
        hops.append(Hop(name=_port_name(port, places, view), binding=port))
    hops = _with_hosts(hops, places)
    for reached, hop in enumerate(hops):
        if problem := _host_problem(hop, places, view):
            return PacketPath(tuple(hops[: reached + 1]), TraceResult.DROPPED, problem)
    return PacketPath(tuple(hops), verdict, why)


def _with_hosts(hops: Iterable[Hop], places: Bindings) -> list[Hop]:
    """Add the host to each hop. A hop without a binding is processed on the host where the packet already is."""
    found: list[Hop] = []
    for hop in hops:
        here = found[-1].host if found and not hop.binding else ""
        found.append(replace(hop, host=places.chassis.get(hop.binding, here)))
    return found


def _enter(hops: list[Hop], step: Step, places: Bindings, view: InventoryView) -> None:
    """Add a table's binding and notes to the hop of its object."""
    if not hops and (step.inport == places.foreign_sender or view.get(Key("Port", step.inport)) is not None):
        hops.append(Hop(name=f"Port/{step.inport}", binding=step.inport))
    name = _object(step, view)
    if not name:
        return
    if not hops or hops[-1].name != name:
        before = hops[-1].binding if hops and name.startswith("ExternalNetwork/") else ""
        hops.append(Hop(name=name, binding=before))
    hop = hops[-1]
    bound = _REDIRECT.findall(step.action_text) or _RESIDENT.findall(step.match)
    if step.is_router_table and not bound:  # the ports of a gateway router are bound directly
        bound = [port for port in (step.outport, step.inport) if places.chassis.get(port)]
    notes = tuple(note for note in _notes(step, view) if note not in hop.notes)
    next_hops = _next_hops(step)
    hops[-1] = replace(
        hop,
        binding=bound[0] if bound else hop.binding,
        notes=hop.notes + notes,
        next_hop=next_hops[-1] if next_hops else hop.next_hop,
        translates_source=hop.translates_source or any(is_source for is_source, _ in rewrites(step)),
        translates_destination=hop.translates_destination or any(not is_source for is_source, _ in rewrites(step)),
    )


def _next_hops(step: Step) -> list[str]:
    is_routing = step.table.startswith(("lr_in_ip_routing", "lr_in_policy"))
    return list(routed_via(step)) if is_routing and "__transit" not in step.action_text else []


def _object(step: Step, view: InventoryView) -> str:
    if step.is_router_table:
        declared = Key("Router", router_of(step.datapath))
        return str(declared) if view.get(declared) else f"Router/{step.datapath}"
    if step.datapath.endswith(_TRANSIT):
        return ""
    kind = "ExternalNetwork" if view.get(Key("ExternalNetwork", step.datapath)) else "Network"
    return f"{kind}/{step.datapath}"


def _notes(step: Step, view: InventoryView) -> Iterator[str]:
    """Yield notes for the user about what a table does to the packet."""
    if "_acl" in step.table and "@sg_" in step.match and (rule := allowed_by(step, view)):
        yield rule
    yield from (f"next hop {hop}" for hop in _next_hops(step))
    if targets := backends(step):
        yield f"balanced to {','.join(targets)}"
    for is_source, address in rewrites(step):
        yield f"{'sender' if is_source else 'receiver'} becomes {address}"


def _final_result(
    step: Step, earlier: Sequence[Step], flow: Flow, view: InventoryView
) -> tuple[TraceResult, DropReason | None] | None:
    """Return the outcome if the packet ends at this table, otherwise None."""
    done = step.action_text
    # Unlike ovn-controller, ovn-trace ignores prefix lengths in port security.
    if step.table == "ls_out_apply_port_sec" and routed_prefix(step.outport, flow.target, view):
        return TraceResult.ARRIVES, None
    is_rejected = any(word in done for word in _REJECT_ACTIONS)
    is_by_router = is_rejected and step.table == "lr_in_ip_input" and (flow.target in step.match or step.is_expired)
    if step.match.startswith("no match") or "drop;" in step.actions or done.endswith("drop;") or is_by_router:
        return TraceResult.DROPPED, drop_reason(step, earlier, flow, view)
    if step.table == "lr_in_ip_input" and any(answer in done for answer in _ECHO_REPLIES):
        return TraceResult.ARRIVES, None
    if any(word in done for word in _NEIGHBOR_ACTIONS):
        why = unresolved(step, earlier, flow, view)
        return TraceResult.UNKNOWN if why is NOT_LEARNT else TraceResult.DROPPED, why
    if is_rejected:
        message = f"Router/{router_of(step.datapath)}" if step.is_router_table else "a rule"
        return TraceResult.DROPPED, DropReason("rejected", f"{message} rejects the packet ({step.match})")
    for _port, kind in _OUTPUT.findall(done):
        if kind == "localnet":
            return TraceResult.LEAVES, None
        if kind not in ("patch", "l3gateway", "chassisredirect"):
            return TraceResult.ARRIVES, None
    return None


def _arrival(step: Step) -> str:
    """Return the port at which a packet arrives, or "" if a router answers it."""
    return "" if step.is_router_table else step.outport


def _port_name(port: str, places: Bindings, view: InventoryView) -> str:
    is_known = view.spec(Port, port) or places.foreign_sender is not None
    return f"Port/{port}" if is_known else f"port {port} (not managed by Ovenbird)"


def _host_problem(hop: Hop, places: Bindings, view: InventoryView) -> DropReason | None:
    """Return the drop reason if a hop has no host or its host is down."""
    if not hop.binding or hop.binding not in places.chassis:
        return None
    if not hop.host:
        if port := view.spec(Port, hop.binding):  # the workload itself, or its distributed floating IP
            return not_attached(hop.binding, port)
        if hop.name.startswith("Port/"):
            return DropReason("not_attached", f"{hop.name} is not bound to a host", "start its workload")
        return DropReason("no_gateway", f"{hop.name} has no active gateway", "`ovenbird status` shows the reason")
    if why := places.away.get(hop.host):
        return DropReason(
            HOST_DEAD, f"{hop.name} is on {hop.host}, which is down or unreachable: {why}", "see `ovenbird status`"
        )
    return None
