"""Rules for the host fields that name its chassis and its bridges."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from ovenbird.model.bridge_names import INTEGRATION_BRIDGE, provider_bridge
from ovenbird.model.cluster import SB_PROBE_MS, Host
from ovenbird.model.input.explain import did_you_mean
from ovenbird.model.input.yaml import Path
from ovenbird.model.names import VLAN_SUFFIX
from ovenbird.model.objects.cluster import HostFields

Found = tuple[str, Path, str]
"""Message, place and hint."""


def ovn_settings(host: Host) -> dict[str, Any]:
    """Return the fields for OVN that are set, as they appear in a cluster file or a Host's spec."""
    fields = {
        "chassis": host.chassis,
        "hostname": host.hostname,
        "bridges": dict(host.bridges),
        "bridge_mappings": dict(host.bridge_mappings),
        "cms_options": list(host.cms_options),
        "chassis_macs": dict(host.chassis_macs),
        "monitor_all": host.monitor_all,
        "wait_before_clear_ms": host.wait_before_clear_ms,
    }
    probe = {"sb_probe_ms": host.sb_probe_ms} if host.sb_probe_ms != SB_PROBE_MS else {}
    return {name: value for name, value in fields.items() if value} | probe


def bridge_problems(at: int, host: HostFields) -> Iterator[Found]:
    """Check that every physical network of a host has a bridge of its own."""
    routed = host.bgp.physnets if host.bgp is not None else ()
    for physnet in sorted(host.bridges.keys() - host.uplinks.keys()):
        hint = did_you_mean(physnet, host.uplinks) if host.uplinks else ""
        hint = f"{hint} (a bridge that you manage yourself belongs in 'bridge_mappings')".strip()
        yield f"host {host.name} has no uplink to {physnet}", ("hosts", at, "bridges", physnet), hint
    for physnet in sorted(host.bridge_mappings.keys() & {*host.uplinks, *routed}):
        message = f"Ovenbird already maps {physnet}, because host {host.name} is connected to it"
        yield message, ("hosts", at, "bridge_mappings", physnet), "to name its bridge, use 'bridges'"
    defaults = (*(host.uplinks.keys() - host.bridges.keys()), *routed)
    users = {provider_bridge(physnet): f"the bridge of {physnet}" for physnet in defaults}
    users |= {provider_bridge(physnet + VLAN_SUFFIX): f"the VLAN bridge of {physnet}" for physnet in host.uplinks}
    users |= {interface: f"the uplink to {physnet}" for physnet, interface in host.uplinks.items()}
    users[INTEGRATION_BRIDGE] = "OVN's integration bridge"
    for field, bridges in (("bridges", host.bridges), ("bridge_mappings", host.bridge_mappings)):
        for physnet, bridge in bridges.items():
            if (user := users.setdefault(bridge, f"the bridge of {physnet}")) != f"the bridge of {physnet}":
                hint = "each physical network needs a bridge of its own"
                yield f"{bridge} is already {user}", ("hosts", at, field, physnet), hint


def chassis_name_problems(hosts: Sequence[HostFields]) -> Iterator[Found]:
    """Check that a chassis name or hostname identifies only one host. OVN accepts either in `requested-chassis`."""
    owners = {host.name: host.name for host in hosts}
    for at, host in enumerate(hosts):
        for field, name in (("chassis", host.chassis), ("hostname", host.hostname)):
            if name and (owner := owners.setdefault(name, host.name)) != host.name:
                message = f"{name} is a name of both {owner} and {host.name}"
                yield message, ("hosts", at, field), "names, chassis names and hostnames must be unique among the hosts"
