"""Decides whether an interface's IP configuration can move to a bridge of Open vSwitch without losing anything."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any

from ovenbird.model.errors import Problem
from ovenbird.plan.chassis.links import KernelState, config_of, describe

_SEE = "see `ovenbird docs host-network`"
_SKIPPED = re.compile(r"netdev |inet firewalld |ufw6?-|\w+_ZONES ")
"""Tables that see packets before Open vSwitch does, and the tables and chains that `plan.firewall` evaluates."""


def move_obstacles(
    state: KernelState, ruleset: str, interface: str, bridge: str, *, in_userspace: bool
) -> Iterator[Problem]:
    """Yield what the move would break. `ruleset` is the output of `nft --stateless list ruleset`."""
    link = state.links[interface]
    because = f"the addresses of {interface} cannot move to {bridge}"
    if link["link_type"] != "ether":
        yield Problem(message=f"{because}: it is not an Ethernet interface", hint="choose another interface")
    if (master := link.get("master", "ovs-system")) != "ovs-system":
        yield Problem(message=f"{because}: it belongs to {master}", hint=f"choose another interface; {_SEE}")
    for name, other in state.links.items():
        kind = other.get("linkinfo", {}).get("info_kind", "")
        # The kernel gives tagged frames to a VLAN interface before its own datapath sees them.
        if _depends_on(other, interface) and kind != "veth" and (in_userspace or kind != "vlan"):
            remedy = "load the kernel module openvswitch" if kind == "vlan" else f"remove {name}"
            message = f"{because}: the {kind} interface {name} on top of it would be cut off"
            yield Problem(message=message, hint=f"{remedy}, or choose another interface; {_SEE}")
    for item in config_of(state, interface):
        if item.value("encap"):
            message = f"{because}: {describe(item, interface)} has an encapsulation"
            yield Problem(message=message, hint=f"remove it, or choose another interface; {_SEE}")
    if rules := list(_rules_for_only(ruleset, interface, bridge)):
        message = f"{because}: firewall rules name {interface} and not {bridge}: {'; '.join(rules[:3])}"
        yield Problem(message=message, hint=f"add the same rules for {bridge}, also to the saved firewall; {_SEE}")


def _depends_on(link: Mapping[str, Any], interface: str) -> bool:
    lower = (link.get("link"), link.get("linkinfo", {}).get("info_data", {}).get("link"))
    return "UP" in link["flags"] and interface in lower


def _rules_for_only(ruleset: str, interface: str, bridge: str) -> Iterator[str]:
    """Yield the rules that match the interface, unless their chain does the same for the bridge or for every link."""
    name = rf'"{re.escape(interface)}"'
    tables = re.split(r"^table ", ruleset, flags=re.MULTILINE)
    chains = (chain for table in tables if not _SKIPPED.match(table) for chain in table.split("\tchain "))
    for chain in (chain for chain in chains if not _SKIPPED.match(chain)):
        rules = [re.sub(r' comment ".*"$', "", line.strip()) for line in chain.splitlines()]
        for rule in rules:
            if re.search(rf"\b[io]if(name)? (!= )?({{[^}}]*)?{name}", rule) and f'"{bridge}"' not in rule:
                same = {re.sub(name, f'"{bridge}"', rule), re.sub(rf"[io]if(name)? {name} ", "", rule)}
                if not (same - {rule}).intersection(rules):
                    yield rule
