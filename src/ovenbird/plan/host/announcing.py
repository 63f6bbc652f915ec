"""What a gateway tells the physical network of the addresses that it carries, and when.

OVN's own announcements begin a second after a gateway has taken a router, are five in all, and end for good
(ovn-controller's pinctrl). Ours begin at once and go on slowly for as long as the gateway carries the address.

Pure. What a router has outside comes from SB, where OVN keeps it for its own announcements; whether this host carries
it is told by the caller, and nothing that it does not carry may ever be due.
"""

from __future__ import annotations

import math
import re
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from ipaddress import ip_address
from zlib import crc32

OFFSETS_S = (0.0, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 4.0)
"""After an address was taken."""
LATE_OFFSETS_S = (8.0, 16.0, 32.0)
"""Afterwards as well, as long as nobody outside has been heard to know."""
REFRESH_S = 60.0
"""Afterwards: a switch that was restarted, or forgot, learns again."""
REANNOUNCE_OFFSETS_S = (0.3, 0.6, 1.0, 1.5, 2.0, 3.0, 4.0)
"""After another gateway was lost, or is back. One that loses all others loses them one by one, and for a moment takes
what those carry that it misses first: it announces that, and falls silent. The outside then sends to nobody."""
RECENT_S = 5.0
"""Longer than a gateway that lost an address may go on forwarding for it (`ovenbird.host.gateway.move_pause`)."""
_MAC = re.compile(r"([0-9a-f]{2}:){5}[0-9a-f]{2}$", re.IGNORECASE)
_RESIDENT = re.compile(r'is_chassis_resident\("(.+)"\)')


@dataclass(frozen=True, slots=True, order=True)
class Announcement:
    """One address, or a MAC address alone, on one provider network."""

    localnet: str
    """Logical port through which the logical network meets the physical one."""
    physnet: str
    vlan: int
    """0: untagged."""
    mac: str
    address: str
    """IPv4 or IPv6; "" to announce the MAC address alone."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ServedAddresses:
    """What a gateway carries."""

    addresses: frozenset[Announcement] = frozenset()
    is_known: bool = False
    """Whether it is known."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Binding:
    """What matters of a row of SB's Port_Binding (ovn-sb(5))."""

    logical_port: str
    type: str
    datapath: str
    nat_addresses: frozenset[str] = frozenset()
    """Each "MAC ADDRESS... [is_chassis_resident("PORT")]", from OVN and, for IPv6, from compile."""
    physnet: str = ""
    vlan: int = 0
    datapath_key: int = 0
    port_key: int = 0
    """Tunnel keys, by which OpenFlow knows the datapath and the port; 0 is no valid key."""
    peer: str = ""
    """The router port behind a switch port, or the one that a chassisredirect port stands for."""
    addresses: str = ""
    """Of a router port: "MAC NETWORK..."."""


@dataclass(frozen=True, slots=True)
class Ingress:
    """What a flow that admits packets to a router matches. A MAC address alone is not unique among router ports."""

    datapath_key: int
    port_key: int
    mac: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Owner:
    """The router that an announced address belongs to."""

    port: str
    """The router port whose chassis is the active gateway."""
    gateway: Ingress
    """Only the active gateway has this flow."""
    answering: Ingress
    """Only the chassis that answers for the address has this flow."""
    networks: tuple[str, ...] = ()
    """The router's own addresses on that network, with prefix lengths."""

    @property
    def is_distributed(self) -> bool:
        """Whether the workload's chassis answers for the address, not the gateway."""
        return self.answering != self.gateway


_NO_PORT = Binding(logical_port="", type="", datapath="")


def announcements(bindings: Collection[Binding]) -> dict[Announcement, Owner]:
    """Return all that is to be announced by whoever carries it.

    A MAC address that has no IPv4 address is announced by itself as well: nobody would ask for it by ARP.
    """
    ports = {binding.logical_port: binding for binding in bindings}
    wires: dict[str, list[Binding]] = {}
    for binding in bindings:
        if binding.type == "localnet":
            wires.setdefault(binding.datapath, []).append(binding)
    found: dict[Announcement, Owner] = {}
    for binding in bindings:
        for wire in wires.get(binding.datapath, ()) if binding.nat_addresses else ():
            for mac, words in _by_mac(binding.nat_addresses).items():
                owner = _owner(mac, words, ports.get(binding.peer, _NO_PORT), ports)
                addresses = set(filter(_is_address, words))
                for name in addresses if any("." in address for address in addresses) else {*addresses, ""}:
                    found[Announcement(wire.logical_port, wire.physnet, wire.vlan, mac, name)] = owner
    return found


def _owner(mac: str, words: Iterable[str], peer: Binding, ports: Mapping[str, Binding]) -> Owner:
    """Return the owner of a MAC address behind the router port `peer`.

    A port with `reside-on-redirect-chassis` admits packets on every chassis: it follows the gateway port that it names.
    """
    named = (ports.get(match[1], _NO_PORT) for word in sorted(words) if (match := _RESIDENT.fullmatch(word)))
    redirect = next((each for each in named if each.type == "chassisredirect"), None)
    port = ports.get(redirect.peer, _NO_PORT) if redirect else peer
    gateway = Ingress(port.datapath_key, port.port_key, port.addresses.partition(" ")[0].lower())
    answering = gateway if redirect else Ingress(port.datapath_key, port.port_key, mac)
    networks = tuple(peer.addresses.split()[1:])
    return Owner(port=port.logical_port, gateway=gateway, answering=answering, networks=networks)


def _by_mac(nat_addresses: Iterable[str]) -> dict[str, set[str]]:
    found: dict[str, set[str]] = {}
    for text in nat_addresses:
        mac, *rest = text.split() or [""]
        if _MAC.fullmatch(mac):
            found.setdefault(mac.lower(), set()).update(rest)
    return found


def _is_address(word: str) -> bool:
    try:
        ip_address(word)
    except ValueError:
        return False
    return True


@dataclass(slots=True)
class _Progress:
    since_s: float
    next_s: float


@dataclass(slots=True)
class Schedule:
    """When what is due; moments are of one clock, in seconds."""

    _progress: dict[Announcement, _Progress] = field(default_factory=dict)

    def set_addresses(self, carried: frozenset[Announcement], now_s: float) -> frozenset[Announcement]:
        """Announce these and no others from now on; return those that are new."""
        for gone in self._progress.keys() - carried:
            del self._progress[gone]
        new = carried - self._progress.keys()
        for one in new:
            self._progress[one] = _Progress(now_s, now_s)
        return new

    def recent(self, now_s: float) -> frozenset[Announcement]:
        """Return what was taken lately."""
        return frozenset(one for one, progress in self._progress.items() if now_s - progress.since_s <= RECENT_S)

    def restart_recent(self, now_s: float) -> None:
        """Begin anew with what was taken lately."""
        for progress in self._progress.values():
            if now_s - progress.since_s <= RECENT_S:
                progress.since_s = progress.next_s = now_s

    def send_now(self, now_s: float, only: Collection[Announcement] | None = None) -> None:
        """Send everything once more now, or only some."""
        for one, progress in self._progress.items():
            if only is None or one in only:
                progress.next_s = min(progress.next_s, now_s)

    def due(self, now_s: float, unlearnt: Collection[str] = ()) -> list[Announcement]:
        """Return what should be sent now, the newest first; it counts as sent. `unlearnt`: MACs nobody knows yet.

        Of several times that were missed, while this process did not run, one counts.
        """
        ready = [one for one, progress in self._progress.items() if progress.next_s <= now_s]
        ready.sort(key=lambda one: (-self._progress[one].since_s, one))
        for one in ready:
            progress = self._progress[one]
            offsets_s = OFFSETS_S + LATE_OFFSETS_S if one.mac in unlearnt else OFFSETS_S
            progress.next_s = progress.since_s + _next_offset_s(one, now_s - progress.since_s, offsets_s)
        return ready

    @property
    def next_s(self) -> float:
        """When something is due next; infinite when nothing is."""
        return min((progress.next_s for progress in self._progress.values()), default=math.inf)


def _next_offset_s(one: Announcement, elapsed_s: float, offsets_s: tuple[float, ...]) -> float:
    """Return when an announcement is sent after the time that has elapsed since its address was taken."""
    later_s = elapsed_s + 1e-6  # of two moments whose difference was not exact
    for offset_s in offsets_s:
        if offset_s > later_s:
            return offset_s
    # Those that were taken together are spread over the time, in steps of a second: not all at once, nor each alone.
    first_s = OFFSETS_S[-1] + 1 + crc32(f"{one.mac} {one.address}".encode()) % int(REFRESH_S)
    return first_s + max(0, math.floor((later_s - first_s) / REFRESH_S) + 1) * REFRESH_S
