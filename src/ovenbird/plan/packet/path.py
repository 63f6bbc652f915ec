"""The way of a packet in the words of what is declared: through which objects, on which hosts, and how it ends.

OVN's tracer knows its tables, not whether the host that has to work through them lives: both are put together here.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum

from ovenbird.model.objects import Key, Port
from ovenbird.plan.declared.gateway_ports import router_of
from ovenbird.plan.declared.inventory import InventoryView
from ovenbird.plan.packet.flow import DropReason, Flow, unknown_address
from ovenbird.plan.packet.rules import acl_drop_reason, allowed_by
from ovenbird.plan.packet.trace_output import Step

_RESIDENT = re.compile(r'is_chassis_resident\("([^"]+)"\)')
_OUTPUT = re.compile(r'/\* output to "([^"]*)", type "([^"]*)" \*/')
_REDIRECT = re.compile(r'outport = "(cr-[^"]+)"')
_NAT = re.compile(r"ct_(snat|dnat)(?:_in_czone)?\(([0-9a-f.:]+)\)|ip[46]\.(src|dst) ?= ?([0-9a-f.:]+);")
_BACKENDS = re.compile(r"backends=([^);]+)")
_NEXT_HOP = re.compile(r"\b(?:xx)?reg0 = ([0-9]+\.[0-9.]+|[0-9a-f]*:[0-9a-f:]+);")
_NEIGHBOR_ACTIONS = ("arp {", "nd_ns {")
_REJECT_ACTIONS = ("tcp_reset", "sctp_abort", "reject {", "icmp4 {", "icmp6 {", "icmp4_error {", "icmp6_error {")
_ECHO_REPLIES = ("icmp4.type = 0;", "icmp6.type = 129;")
_TRANSIT = "_transit"
"""End of the names of switches between a router and its gateway routers."""


class TraceResult(Enum):
    """How it ends."""

    ARRIVES = "arrives"
    LEAVES = "leaves"
    """It goes on outside, where nothing is known of it."""
    DROPPED = "dropped"
    UNKNOWN = "unknown"
    """Who has the next address is not known yet."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Hop:
    """One object that the packet passes."""

    name: str
    """Kind/name."""
    binding: str = ""
    """SB's logical port whose chassis does the work; "": every host does it for its own workloads."""
    host: str = ""
    notes: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class PacketPath:
    """What became of it."""

    hops: tuple[Hop, ...]
    verdict: TraceResult
    why: DropReason | None = None


@dataclass(frozen=True, slots=True)
class Bindings:
    """Which host does what."""

    chassis: Mapping[str, str]
    """SB's logical port -> chassis that has claimed it, "" for none."""
    away: Mapping[str, str] = field(default_factory=dict)
    """Hosts that are dead or cut off -> how that is known."""


def bindings_of(steps: Iterable[Step]) -> set[str]:
    """Return the logical ports whose chassis matter."""
    found = set[str]()
    for step in steps:
        found |= {step.inport, step.outport, *_RESIDENT.findall(step.match), *_REDIRECT.findall(step.action_text)}
    return found - {""}


def packet_path(steps: Sequence[Step], flow: Flow, places: Bindings, view: InventoryView) -> PacketPath:
    """Return the way of a packet, as far as it comes: a dead host ends it before a later rule does."""
    hops: list[Hop] = []
    verdict, why = TraceResult.DROPPED, None
    for at, step in enumerate(steps):
        _enter(hops, step, places, view)
        if ended := _final_result(step, steps[:at], flow, view):
            verdict, why = ended
            break
    else:  # a table that neither drops nor sends on drops, too
        why = (
            _dropped(steps[-1], steps, flow, view) if steps else DropReason("not_followed", "OVN's tracer says nothing")
        )
    if verdict is TraceResult.ARRIVES and (port := _arrival(step)):
        hops.append(Hop(name=_port_name(port, view), binding=port))
    hops = _with_hosts(hops, places)
    for reached, hop in enumerate(hops):
        if trouble := _host_problem(hop, places):
            return PacketPath(tuple(hops[: reached + 1]), TraceResult.DROPPED, trouble)
    return PacketPath(tuple(hops), verdict, why)


def _with_hosts(hops: Iterable[Hop], places: Bindings) -> list[Hop]:
    """Return the objects with their hosts: what no host has claimed is worked through where the packet is."""
    found: list[Hop] = []
    for hop in hops:
        here = found[-1].host if found and not hop.binding else ""
        found.append(replace(hop, host=places.chassis.get(hop.binding, here)))
    return found


def _enter(hops: list[Hop], step: Step, places: Bindings, view: InventoryView) -> None:
    """Add what a table says to the object that it is of."""
    if not hops and (port := view.get(Key("Port", step.inport))) is not None:
        hops.append(Hop(name=str(port.key), binding=step.inport))
    name = _object(step, view)
    if not name:
        return
    if not hops or hops[-1].name != name:
        before = hops[-1].binding if hops and name.startswith("ExternalNetwork/") else ""
        hops.append(Hop(name=name, binding=before))
    hop = hops[-1]
    bound = _REDIRECT.findall(step.action_text) or _RESIDENT.findall(step.match)
    if step.is_router_table and not bound:  # a gateway router's ports are bound themselves
        bound = [port for port in (step.outport, step.inport) if places.chassis.get(port)]
    notes = tuple(note for note in _notes(step, view) if note not in hop.notes)
    hops[-1] = replace(hop, binding=bound[0] if bound else hop.binding, notes=hop.notes + notes)


def _object(step: Step, view: InventoryView) -> str:
    if step.is_router_table:
        return f"Router/{router_of(step.datapath)}"
    if step.datapath.endswith(_TRANSIT):
        return ""
    kind = "ExternalNetwork" if view.get(Key("ExternalNetwork", step.datapath)) else "Network"
    return f"{kind}/{step.datapath}"


def _notes(step: Step, view: InventoryView) -> Iterator[str]:
    """Yield what a table does to a packet that people should know."""
    if "_acl" in step.table and "@sg_" in step.match and (rule := allowed_by(step, view)):
        yield rule
    if step.table.startswith(("lr_in_ip_routing", "lr_in_policy")) and "__transit" not in step.action_text:
        yield from (f"next hop {hop}" for hop in _NEXT_HOP.findall(step.action_text))
    if backends := _BACKENDS.findall(step.action_text):
        yield f"balanced to {backends[0]}"
    if step.table in ("lr_in_dnat", "lr_out_snat"):
        for tracked, address, side, stateless in _NAT.findall(step.action_text):
            which = "sender" if tracked == "snat" or side == "src" else "receiver"
            yield f"{which} becomes {address or stateless}"


def _final_result(
    step: Step, earlier: Sequence[Step], flow: Flow, view: InventoryView
) -> tuple[TraceResult, DropReason | None] | None:
    """Return how a packet ends at a table; None: it goes on."""
    done = step.action_text
    if step.match.startswith("no match") or "drop;" in step.actions or done.endswith("drop;"):
        return TraceResult.DROPPED, _dropped(step, earlier, flow, view)
    if step.table == "lr_in_ip_input" and any(answer in done for answer in _ECHO_REPLIES):
        return TraceResult.ARRIVES, None
    if any(word in done for word in _NEIGHBOR_ACTIONS):
        network = step.outport.partition("_")[2] or _routed_to(earlier).partition("_")[2]
        if view.get(Key("Network", network)) is not None:
            return TraceResult.DROPPED, unknown_address(network, flow.target)
        return TraceResult.UNKNOWN, DropReason(
            "not_learnt",
            "it has not learnt yet who has the next address; the first packet makes it ask",
            "send one, and ask again: if it still says so, nobody answers there",
        )
    if any(word in done for word in _REJECT_ACTIONS):
        message = f"Router/{router_of(step.datapath)}" if step.is_router_table else "a rule"
        return TraceResult.DROPPED, DropReason("rejected", f"{message} answers that it is not reached ({step.match})")
    for _port, kind in _OUTPUT.findall(done):
        if kind == "localnet":
            return TraceResult.LEAVES, None
        if kind not in ("patch", "l3gateway", "chassisredirect"):
            return TraceResult.ARRIVES, None
    return None


def _routed_to(earlier: Sequence[Step]) -> str:
    """Return the port by which a router sends on."""
    found = (re.findall(r'outport = "([^"]+)"', step.action_text) for step in reversed(earlier) if step.is_router_table)
    return next((ports[0].removeprefix("cr-") for ports in found if ports), "")


def _dropped(step: Step, earlier: Sequence[Step], flow: Flow, view: InventoryView) -> DropReason:
    if "_acl" in step.table:
        return acl_drop_reason(step, earlier, flow, view)
    router = f"Router/{router_of(step.datapath)}"
    if step.table.startswith("lr_in_ip_routing"):
        hint = "`external` of the Router leads outside, `routes` elsewhere"
        return DropReason("no_route", f"{router} has no route to {flow.target}", hint)
    if step.table in ("lr_in_ip_input", "lr_in_arp_resolve") and flow.target in step.match:
        return DropReason("routers_own", f"{router} has that address itself, and answers nothing but pings there")
    return DropReason(
        "dropped", f"table {step.table} of {step.datapath} drops it: {step.match}", "see all of it with --raw"
    )


def _arrival(step: Step) -> str:
    """Return the port that a packet arrives at, "" for a router that answers itself."""
    return next((port for port, _kind in _OUTPUT.findall(step.action_text)), "")


def _port_name(port: str, view: InventoryView) -> str:
    return f"Port/{port}" if view.spec(Port, port) else f"port {port}, which others made in NB"


def _host_problem(hop: Hop, places: Bindings) -> DropReason | None:
    """Return what of its host keeps an object from passing anything on."""
    if not hop.binding or hop.binding not in places.chassis:
        return None
    if not hop.host:
        if hop.name.startswith("Port/"):
            name = hop.name.partition("/")[2]
            return DropReason(
                "not_attached", f"{hop.name} is attached to no host", f"`ovenbird port attach {name} --node HOST`"
            )
        return DropReason("no_gateway", f"no gateway carries {hop.name}", "`ovenbird status` says why")
    if why := places.away.get(hop.host):
        return DropReason(
            "host_dead", f"{hop.host}, where {hop.name} is, is dead or cut off: {why}", "see `ovenbird status`"
        )
    return None
