"""Checks whether an uplink is usable: its link state, and its port in the provider bridge."""

from collections.abc import Callable
from functools import cache

from ovenbird.host.switch.database import bond_members, per_version, view_of
from ovenbird.host.switch.link import SYSFS, first_address, linux_vlans
from ovenbird.model.cluster import Host, provider_bridge
from ovenbird.model.reports.facts import CheckResult, State
from ovenbird.ovsdb import Replica
from ovenbird.process.daemons.daemon import read_small_file


def bridge_port(replica: Replica | None, host: Host, physnet: str, interface: str) -> CheckResult:
    """Check that the interface is a port of the provider bridge, and that the bridge is mapped for OVN."""
    if replica is None or not replica.synced:
        return CheckResult(State.UNKNOWN, "the Open vSwitch database cannot be read")
    return _bridge_check(physnet, host.bridge(physnet), interface)(replica)


def mapped_bridge(replica: Replica | None, bridge: str) -> CheckResult:
    """Check that a bridge which another system manages exists."""
    if replica is None or not replica.synced:
        return CheckResult(State.UNKNOWN, "the Open vSwitch database cannot be read")
    if any(row["name"] == bridge for row in replica.table("Bridge").values()):
        return CheckResult(State.OK)
    return CheckResult(State.BAD, f"{bridge} does not exist; create it, or correct the host's `bridge_mappings`")


@cache
def _bridge_check(physnet: str, bridge: str, interface: str) -> Callable[[Replica], CheckResult]:
    return per_version(lambda replica: _bridge(replica, physnet, bridge, interface))


def _bridge(replica: Replica, physnet: str, bridge: str, interface: str) -> CheckResult:
    there = next((row for row in replica.table("Bridge").values() if row["name"] == bridge), None)
    if there is None:
        return CheckResult(State.BAD, f"{bridge} does not exist")
    ports = {row["name"]: row for uuid in there["ports"] if (row := replica.table("Port").get(uuid)) is not None}
    if interface in bond_members(replica) and (other := view_of(replica).bridge_of(interface)) != bridge:
        return CheckResult(State.BAD, f"{interface} is a bond of {other}: set `bridges: {{{physnet}: {other}}}`")
    if interface not in ports:
        return CheckResult(State.BAD, f"{bridge} has no port {interface}")
    errors = [row["error"] for uuid in ports[interface]["interfaces"] if (row := replica.table("Interface").get(uuid))]
    if errors and all(errors):  # a bond works with any one member
        return CheckResult(State.BAD, str(min(errors)))
    root = next(iter(replica.table("Open_vSwitch").values()), None)
    mappings = root["external_ids"].get("ovn-bridge-mappings", "").split(",") if root is not None else []
    if f"{physnet}:{bridge}" not in mappings:
        return CheckResult(State.BAD, f"{physnet} is not mapped to {bridge}")
    return CheckResult(State.OK)


def in_other_bridges(replica: Replica | None) -> frozenset[str]:
    """Return the interfaces that cannot leave their Open vSwitch bridges: all but the NICs of provider bridges."""
    return _in_other_bridges(replica) if replica is not None and replica.synced else frozenset()


@per_version
def _in_other_bridges(replica: Replica) -> frozenset[str]:
    ports, interfaces = replica.table("Port"), replica.table("Interface")
    bridges = (row for row in replica.table("Bridge").values() if not row["name"].startswith(provider_bridge("")))
    members = (uuid for bridge in bridges for port in bridge["ports"] for uuid in ports[port]["interfaces"])
    internal = (row["name"] for row in interfaces.values() if row["type"] == "internal")
    return frozenset((*(interfaces[uuid]["name"] for uuid in members), *internal))


def own_vlans(replica: Replica | None, host: Host) -> dict[str, str]:
    """Return each `PHYSNET:VLAN` of the uplinks in which the host itself has an interface, with that interface.

    The untagged part of an uplink is VLAN 0.
    """
    tagged = [port for port in _tagged_ports(replica) if first_address(port[0])] if replica is not None else []
    bridges = map(host.bridge, host.uplinks)
    untagged = [(bridge, 0, bridge) for bridge in bridges if first_address(bridge)]
    return {
        f"{physnet}:{vlan}": interface
        for interface, vlan, parent in (*untagged, *tagged, *linux_vlans())
        for physnet, uplink in host.uplinks.items()
        if parent in (uplink, host.bridge(physnet))
    }


@per_version
def _tagged_ports(replica: Replica) -> list[tuple[str, int, str]]:
    """Return the name, the VLAN and the bridge of each access port."""
    rows = (row for row in replica.table("Port").values() if row["tag"])
    return [(row["name"], row["tag"], view_of(replica).bridge_of(row["name"])) for row in rows]


def carrier(interface: str) -> CheckResult:
    """Check that an interface exists, is up and has a carrier."""
    try:
        carrier = read_small_file(f"{SYSFS}/{interface}/carrier").strip()
    except FileNotFoundError:
        return CheckResult(State.BAD, f"{interface} does not exist")
    except OSError:  # EINVAL: the interface is administratively down
        return CheckResult(State.BAD, f"{interface} is administratively down")
    return CheckResult(State.OK, interface) if carrier == "1" else CheckResult(State.BAD, f"{interface} has no carrier")
