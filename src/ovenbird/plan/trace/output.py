"""Parses the output of ovn-trace(8) into the tables that a packet passed and the addresses that it had there."""

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

from ovenbird.plan.trace.flow import Flow

_PIPELINE = re.compile(r'\s*(ingress|egress)\(dp="([^"]*)", inport="([^"]*)"(?:, outport="([^"]*)")?\)')
_STEP = re.compile(r"\s*\d+\. (\w+)(?: \([^)]*\))?: (.*?)(?:, priority \d+, uuid [0-9a-f]+)?$")
_RULER = re.compile(r"\s*-{3,}$")
_NEIGHBOR_REQUESTS = ("arp", "nd_ns")
"""Headings for the ARP request or neighbor solicitation that a router sends instead. They end the packet's path."""
_ACTION = re.compile(r"\s{4,}\S")


@dataclass(frozen=True, slots=True)
class Step:
    """One logical flow table that the packet passed."""

    datapath: str
    """Logical switch or router."""
    inport: str
    outport: str
    """"" until an output port has been selected."""
    table: str
    match: str
    actions: tuple[str, ...]

    @property
    def is_router_table(self) -> bool:
        """Whether the table is in a router pipeline."""
        return self.table.startswith("lr_")

    @property
    def is_expired(self) -> bool:
        """Whether a router discards the packet here because of its TTL."""
        return "ip.ttl == {0, 1}" in self.match

    @property
    def action_text(self) -> str:
        """All actions in one line."""
        return " ".join(self.actions)


def parse_trace(text: str) -> list[Step]:
    """Return the tables that a packet passed."""
    found: list[Step] = []
    datapath = inport = outport = ""
    head: tuple[str, str] | None = None
    actions: list[str] = []

    def finish() -> None:
        if head is not None:
            found.append(Step(datapath, inport, outport, *head, tuple(actions)))

    for line in _without_rulers(text.splitlines()):
        if line.strip() in _NEIGHBOR_REQUESTS:
            break
        if entered := _PIPELINE.match(line):
            finish()
            head = None
            _, datapath, inport, outport = (each or "" for each in entered.groups())
        elif passed := _STEP.match(line):
            finish()
            head, actions = (passed[1], passed[2]), []
        elif _ACTION.match(line):
            actions.append(line.strip())
    finish()
    return found


def _without_rulers(lines: Iterable[str]) -> Iterable[str]:
    return (line for line in lines if not _RULER.match(line))


HAIRPIN = "ls_in_hairpin"
_NAT_TABLES = ("lr_in_unsnat", "lr_in_dnat", "lr_out_undnat", "lr_out_snat", HAIRPIN)
_NAT = re.compile(r"ct_(snat|dnat)(?:_in_czone)?\(([0-9a-f.:]+)\)|ip[46]\.(src|dst) ?= ?([0-9a-f.:]+);")
_BACKENDS = re.compile(r"backends=([^);]+)")
_NEXT_HOP = re.compile(r"reg0 == ([0-9a-f.:]+)")


def rewrites(step: Step) -> Iterator[tuple[bool, str]]:
    """Yield each address that a NAT table sets, and whether it is the source address."""
    for tracked, address, side, stateless in _NAT.findall(step.action_text) if step.table in _NAT_TABLES else ():
        yield tracked == "snat" or side == "src", address or stateless


def backends(step: Step) -> list[str]:
    """Return the targets, as ADDRESS:PORT, among which a table balances."""
    return [each for found in _BACKENDS.findall(step.action_text) for each in found.split(",")]


def _next_hop(steps: Sequence[Step]) -> str:
    """Return the last address whose MAC address a router found in its flows, or ""."""
    found = (_NEXT_HOP.search(step.match) for step in reversed(steps) if step.table == "lr_in_arp_resolve")
    return next((match[1] for match in found if match), "")


def packets(flow: Flow, steps: Sequence[Step]) -> list[Flow]:
    """Return a packet as it enters each of these tables, and as it leaves the last one."""
    found = [flow]
    for at, step in enumerate(steps):
        for is_source, address in rewrites(step) if step.is_router_table else ():  # rules see past a hairpin
            flow = replace(flow, source=address) if is_source else replace(flow, target=address)
        if sockets := backends(step):
            flow = _balanced(flow, sockets, steps[at:])
        found.append(flow)
    return found


def after(flow: Flow, steps: Sequence[Step]) -> Flow:
    """Return a packet with the addresses and the port that it has after these tables."""
    return packets(flow, steps)[-1]


def _balanced(flow: Flow, sockets: Sequence[str], later: Sequence[Step]) -> Flow:
    """ovn-trace picks a target at random. Only the tables that follow show which one."""
    chosen = flow.source if any(step.table == HAIRPIN for step in later) else _next_hop(later)
    found = (balanced_to(flow, each) for each in sockets)
    return next((each for each in found if each.target == chosen), flow)


def balanced_to(flow: Flow, socket: str) -> Flow:
    """Return a packet with the destination ADDRESS:PORT, or ADDRESS if the load balancer has no ports."""
    address, _, port = socket.rpartition(":")
    if not address or (":" in address and not address.endswith("]")):
        return replace(flow, target=socket.strip("[]"))
    return replace(flow, target=address.strip("[]"), protocol=replace(flow.protocol, port=int(port)))
