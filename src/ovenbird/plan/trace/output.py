"""Parses the output of ovn-trace(8) into the sequence of tables that a packet passed, without interpreting them."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass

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
