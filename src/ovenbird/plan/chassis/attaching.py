"""Checks by name and cluster configuration whether an interface may become a workload's port. Pure."""

import re

from ovenbird.model.cluster import INTEGRATION_BRIDGE, UNDERLAY_BRIDGE, Host
from ovenbird.plan.chassis.switch import vlan_bridge

_INTERFACE = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.:@+-]{0,14}")
"""Names that Linux accepts (at most 15 characters, no "/"), without characters special to a shell, `ip -batch` or nft.
"""


def why_not_interface(name: object, host: Host) -> str:
    """Return why an interface cannot be attached to a workload, or "" if it can."""
    if not isinstance(name, str) or not _INTERFACE.fullmatch(name):
        return f"{name!r} is not a valid interface name"
    if name == host.underlay_interface:
        return f"interface {name} has the cluster address of {host.name}"
    for physnet, uplink in host.uplinks.items():
        if name == uplink:
            return f"interface {name} is {host.name}'s uplink to {physnet}"
    provider_bridges = (*map(host.bridge, host.physnets), *map(vlan_bridge, host.uplinks))
    if name in (INTEGRATION_BRIDGE, UNDERLAY_BRIDGE, *provider_bridges):
        return f"{name} is one of Ovenbird's own bridges"
    return ""
