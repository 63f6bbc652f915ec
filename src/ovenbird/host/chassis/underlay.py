"""Which interface has the host's address in the cluster, also while that address is on a bridge.

`underlay.json` records it across reboots, in the format of earlier versions.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from ipaddress import IPv4Address
from pathlib import Path
from typing import Any

from ovenbird.host.chassis.link import first_address
from ovenbird.model.cluster import Host
from ovenbird.model.errors import Refused
from ovenbird.plan.host.switch import UNDERLAY_BRIDGE
from ovenbird.process.atomic_file import write_atomically
from ovenbird.process.links import read_links

NO_UNDERLAY = "underlay.none"

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class Underlay:
    """What the underlay interface carried before Open vSwitch took it."""

    interface: str
    mac: str
    mtu: int
    addresses: tuple[str, ...]
    """With prefix length, e.g. `10.0.0.1/24`."""
    routes: tuple[str, ...]
    """As `ip route` takes them, without the device, e.g. `default via 10.0.0.254`."""
    home: str = UNDERLAY_BRIDGE
    """The bridge that has them."""

    def has(self, address: str) -> bool:
        """Whether that address is among them."""
        return any(one.split("/")[0] == address for one in self.addresses)


def was_moved(address: str, remembered: Path) -> bool:
    """Return whether this agent has put an address on a bridge: it may be away until ovs-vswitchd is back.

    Not if the interface has another one by now: then the host was given a new address.
    """
    known = read_underlay(remembered)
    if known is None or not known.has(address):
        return False
    present = first_address(known.interface)
    return not present or known.has(present) or IPv4Address(present).is_link_local


async def interfaces_with_address(address: str) -> tuple[str, ...]:
    """Return the interfaces that have an address."""
    return tuple(name for name, link in (await read_links()).items() if address in _addresses(link))


async def find_interface(address: str, remembered: Path) -> str:
    """Return the interface that carries this host's address, or carried it before it was moved to the bridge.

    "" when there is none that Open vSwitch could take, or a bridge of an administrator's has the address already.
    Raises `Refused` when nothing says where the address of the bridge came from.
    """
    links = {name: link for name, link in (await read_links()).items() if address in _addresses(link)}
    carriers = list(links)
    if (known := read_underlay(remembered)) and known.has(address) and _are_ours(carriers, known):
        return known.interface
    if carriers == [UNDERLAY_BRIDGE]:
        raise Refused(
            f"{UNDERLAY_BRIDGE} carries {address}, and {remembered} does not say from which interface",
            code="no_underlay_interface",
            subject=UNDERLAY_BRIDGE,
            hint="restart the host: its interface then has the address again",
        )
    if any(link.get("linkinfo", {}).get("info_kind") == "tun" for link in links.values()):  # as its bridges' ports are
        return ""
    for name, link in links.items():
        if link["link_type"] == "ether":
            return name
    hint = "tunnels to other hosts work only with the address on an Ethernet interface"
    _log.warning(NO_UNDERLAY, extra={"address": address, "carried_by": carriers, "hint": hint})
    return ""


async def own_interface(host: Host, remembered: Path, *, in_userspace: bool) -> str:
    """Return the interface with the host's address if Open vSwitch needs it as a port, else "".

    It does for an uplink, and for the userspace datapath, which sends tunnel packets itself. Raises `Refused` if
    `underlay_interface` is wrong.
    """
    links = await read_links()
    carriers = [name for name, link in links.items() if host.address in _addresses(link)]
    known = read_underlay(remembered)
    if known is not None and known.has(host.address) and _are_ours(carriers, known):
        carriers = [known.interface]
    if uplink := next((name for name in host.uplinks.values() if name in carriers), ""):
        return uplink
    if not in_userspace:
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
    if interface not in carriers:
        raise Refused(
            f"underlay interface {interface} does not have the address {host.address}",
            code="no_underlay_address",
            subject=interface,
            evidence=f"it has {', '.join(_addresses(links[interface])) or 'no address'}",
            hint="give the interface its address, or correct cluster.yaml",
        )
    return interface


def _are_ours(carriers: Sequence[str], known: Underlay | None) -> bool:
    """Whether the address lies only where this agent has put it, or nowhere.

    Whoever restarts the host's network service gives it back to the interface as well.
    """
    return known is not None and set(carriers) <= {known.interface, known.home, UNDERLAY_BRIDGE}


def write_underlay(underlay: Underlay, remembered: Path) -> None:
    """Record where the host's address came from."""
    if underlay != read_underlay(remembered):
        write_atomically(remembered, json.dumps(asdict(underlay)))


def read_underlay(remembered: Path) -> Underlay | None:
    """Return what was recorded, if anything was."""
    try:
        known = json.loads(remembered.read_text(encoding="utf-8"))
    except (FileNotFoundError, ValueError):  # a power cut may leave it empty
        return None
    known.pop("former", None)
    return Underlay(**{**known, "addresses": tuple(known["addresses"]), "routes": tuple(known["routes"])})


def _addresses(link: Mapping[str, Any]) -> tuple[str, ...]:
    """Return the addresses that a link has, without those that every link has."""
    return tuple(one["local"] for one in link.get("addr_info", ()) if one.get("scope") != "link")
