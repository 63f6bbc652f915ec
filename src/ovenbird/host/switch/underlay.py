"""Finds the interface that has the host's cluster address, even while that address is on a bridge.

`underlay.json` records it across reboots, in the format of earlier versions.
"""

import json
import logging
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import asdict, dataclass
from ipaddress import IPv4Address
from pathlib import Path
from typing import Any

from ovenbird.host.switch.link import first_address
from ovenbird.host.wire.arp_probe import ArpSocket, Target
from ovenbird.model.cluster import UNDERLAY_BRIDGE, Host
from ovenbird.model.errors import Refused
from ovenbird.plan.chassis.links import can_be_port
from ovenbird.process.atomic_file import write_atomically
from ovenbird.process.system.links import read_links

NO_UNDERLAY = "underlay.none"

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class Underlay:
    """The configuration of the underlay interface before it was added to Open vSwitch."""

    interface: str
    mac: str
    mtu: int
    addresses: tuple[str, ...]
    """With prefix length, e.g. `10.0.0.1/24`."""
    routes: tuple[str, ...]
    """As `ip route` takes them, without the device, e.g. `default via 10.0.0.254`."""
    home: str = UNDERLAY_BRIDGE
    """The bridge that now has the addresses."""

    def has(self, address: str) -> bool:
        """Return whether this is one of the recorded addresses."""
        return any(one.split("/")[0] == address for one in self.addresses)


def was_moved(address: str, remembered: Path) -> bool:
    """Return whether the agent moved an address to a bridge, so it may be missing until ovs-vswitchd is back.

    Returns False if the interface now has a different address, which means that the host was renumbered.
    """
    known = read_underlay(remembered)
    if known is None or not known.has(address):
        return False
    present = first_address(known.interface)
    return not present or known.has(present) or IPv4Address(present).is_link_local


async def interfaces_with_address(address: str) -> tuple[str, ...]:
    """Return the interfaces that have this address."""
    return tuple(name for name, link in (await read_links()).items() if address in _addresses(link))


async def announce_address(address: str) -> None:
    """Send a gratuitous ARP for this host's IPv4 address from the interface that has it.

    Linux answers ARP for the address on every interface. If an uplink is on the underlay's segment, other hosts may
    therefore send to the uplink's MAC address, which stops working when the agent takes the uplink.
    """
    for name, link in (await read_links()).items():
        if ":" not in address and address in _addresses(link) and link["link_type"] == "ether":
            with suppress(OSError), closing(ArpSocket(name)) as interface:  # it is down
                interface.send(Target(address), sender=address)


async def find_interface(address: str, remembered: Path) -> str:
    """Return the interface that has this host's address, or had it before it was moved to a bridge.

    Returns "" if there is no interface that Open vSwitch can use, or if the operator's own bridge has the address.
    Raises `Refused` if the address is on br-phy and its original interface is not recorded.
    """
    links = {name: link for name, link in (await read_links()).items() if address in _addresses(link)}
    interfaces = list(links)
    if (known := read_underlay(remembered)) and known.has(address) and _are_ours(interfaces, known):
        return known.interface
    if interfaces == [UNDERLAY_BRIDGE]:
        if known and any(map(known.has, _addresses(links[UNDERLAY_BRIDGE]))):  # it was added after the move
            return known.interface
        raise Refused(
            f"{UNDERLAY_BRIDGE} has the address {address}, but {remembered} does not record its original interface",
            code="no_underlay_interface",
            subject=UNDERLAY_BRIDGE,
            hint="reboot the host to put the address back on its interface",
        )
    if ethernet := [name for name, link in links.items() if link["link_type"] == "ether"]:
        return ethernet[0] if all(can_be_port(links[name]) for name in ethernet) else ""
    hint = "tunnels to other hosts work only if the address is on an Ethernet interface"
    _log.warning(NO_UNDERLAY, extra={"address": address, "carried_by": interfaces, "hint": hint})
    return ""


async def own_interface(host: Host, remembered: Path, *, in_userspace: bool) -> str:
    """Return the interface with the host's address if it must become an Open vSwitch port, otherwise "".

    It must if it is an uplink, or if the userspace datapath sends tunnel packets through it. Raises `Refused` if
    `underlay_interface` is wrong.
    """
    links = await read_links()
    interfaces = [name for name, link in links.items() if host.address in _addresses(link)]
    known = read_underlay(remembered)
    if known is not None and known.has(host.address) and _are_ours(interfaces, known):
        interfaces = [known.interface]
    if uplink := next((name for name in host.uplinks.values() if name in interfaces), ""):
        return uplink
    if not in_userspace or host.has_tunnel_network:
        return ""
    if not (interface := host.underlay_interface):
        return await find_interface(host.address, remembered)
    if interface not in links:
        raise Refused(
            f"underlay interface {interface} does not exist",
            code="no_underlay_interface",
            subject=interface,
            evidence=f"this host has {', '.join(sorted(links))}",
            hint="correct underlay_interface in cluster.yaml",
        )
    if interface not in interfaces:
        raise Refused(
            f"underlay interface {interface} does not have the address {host.address}",
            code="no_underlay_address",
            subject=interface,
            evidence=f"it has {', '.join(_addresses(links[interface])) or 'no address'}",
            hint="assign the address to the interface, or correct cluster.yaml",
        )
    return interface


def _are_ours(interfaces: Sequence[str], known: Underlay | None) -> bool:
    """Return whether the address is only on interfaces where the agent expects it, or on none.

    Restarting the host's network service also puts it back on the original interface.
    """
    return known is not None and set(interfaces) <= {known.interface, known.home, UNDERLAY_BRIDGE}


def write_underlay(underlay: Underlay, remembered: Path) -> None:
    """Record the original interface of the host's address."""
    if underlay != read_underlay(remembered):
        write_atomically(remembered, json.dumps(asdict(underlay)))


def read_underlay(remembered: Path) -> Underlay | None:
    """Return the record, or None if there is none."""
    try:
        known = json.loads(remembered.read_text())
    except FileNotFoundError, ValueError:  # a power loss may leave the file empty
        return None
    known.pop("former", None)
    return Underlay(**{**known, "addresses": tuple(known["addresses"]), "routes": tuple(known["routes"])})


def _addresses(link: Mapping[str, Any]) -> tuple[str, ...]:
    """Return a link's addresses, except link-local ones."""
    return tuple(one["local"] for one in link.get("addr_info", ()) if one.get("scope") != "link")
