"""Decides whether an interface can be an uplink. `init`, `join` and `apply` share this. Pure."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from ovenbird.model.errors import Problem
from ovenbird.model.input.explain import did_you_mean

_BRIDGE_DOCS = "`ovenbird docs host-network#use-an-existing-bridge-as-the-uplink`"


@dataclass(frozen=True, slots=True, kw_only=True)
class HostLinks:
    """What is known about the interfaces of a host."""

    usable: Collection[str] | None
    """The interfaces and bonds that could be uplinks; None if that is unknown."""
    bond_of: Mapping[str, str] = field(default_factory=dict)
    """Member -> its Linux or Open vSwitch bond."""
    bridge_of: Mapping[str, str] = field(default_factory=dict)
    """Interface -> the bridge that it cannot be taken from. A host report leaves these out of `usable` instead."""


def uplink_problem(host: str, physnet: str, interface: str, links: HostLinks) -> Problem | None:
    """Return why an interface cannot be the uplink of a physical network."""
    if bond := links.bond_of.get(interface):
        message = f"{interface} is a member of the bond {bond}, so it cannot be the uplink of {physnet}"
        return Problem(message=message, hint=f"use {bond} as the uplink")
    if bridge := links.bridge_of.get(interface):
        message = f"{interface} is part of the bridge {bridge}, so it cannot be the uplink of {physnet}"
        return Problem(message=message, hint=f"use another interface, or a veth pair to {bridge}; see {_BRIDGE_DOCS}")
    if links.usable is not None and interface not in links.usable:
        message = f"{host} has no interface {interface} that could be the uplink of {physnet}"
        return Problem(message=message, hint=did_you_mean(interface, links.usable))
    return None
