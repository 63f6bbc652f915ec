"""Which interfaces of a host may become a workload's port, as far as names and the cluster's description tell. Pure."""

from __future__ import annotations

import re

from ovenbird.model.cluster import Host
from ovenbird.plan.host.switch import INTEGRATION_BRIDGE, UNDERLAY_BRIDGE, provider_bridge, vlan_bridge

_INTERFACE = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.:@+-]{0,14}")
"""What Linux takes (at most 15 characters, no "/"), without what means something to a shell, `ip -batch` or nft."""


def why_not_interface(name: object, host: Host) -> str:
    """Return why an interface of a host cannot be a workload's; "" when nothing speaks against it."""
    if not isinstance(name, str) or not _INTERFACE.fullmatch(name):
        return f"{name!r} is not the name of an interface"
    if name == host.underlay_interface:
        return f"interface {name} carries {host.name}'s own address in the cluster"
    for physnet, uplink in host.uplinks.items():
        if name == uplink:
            return f"interface {name} is {host.name}'s uplink to {physnet}"
    provider_bridges = (*map(provider_bridge, host.physnets), *map(vlan_bridge, host.uplinks))
    if name in (INTEGRATION_BRIDGE, UNDERLAY_BRIDGE, *provider_bridges):
        return f"{name} is a bridge of Ovenbird's own"
    return ""
