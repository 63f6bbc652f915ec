"""Decides which addresses a gateway announces on the physical network, and when. Pure.

OVN's own announcements (ovn-controller's pinctrl) start a second after a takeover and stop after five. Ours start
immediately and continue at a low rate for as long as the gateway serves the address.

A router's external addresses come from SB, where OVN keeps them for its own announcements. The caller says which of
them this host serves, and only those are ever due.
"""

import math
import re
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from ipaddress import ip_address
from zlib import crc32

OFFSETS_S = (0.0, 0.05, 0.5, 1.0, 2.0, 4.0)
"""The send times after an address is acquired. Each costs a broadcast per router, which storm control counts."""
LATE_OFFSETS_S = (8.0, 16.0, 32.0)
"""Additional send times while the upstream router has not confirmed the address."""
REFRESH_S = 60.0
"""The interval after that, so that a switch that restarted or aged out the address learns it again."""
REANNOUNCE_OFFSETS_S = (0.3, 0.6, 1.0, 1.5, 2.0, 3.0, 4.0)
"""The send times after another gateway fails or recovers.

A gateway that becomes isolated loses its peers one at a time, briefly takes over the routers of the first, announces
them, and then stops. Upstream traffic would be blackholed.
"""
RECENT_S = 5.0
"""How long an address counts as new. Its previous gateway may still forward for it in that time."""
_MAC = re.compile(r"([0-9a-f]{2}:){5}[0-9a-f]{2}$", re.IGNORECASE)
_RESIDENT = re.compile(r'is_chassis_resident\("(.+)"\)')


@dataclass(frozen=True, slots=True, order=True)
class Announcement:
    """An IP and MAC address, or only a MAC address, on one provider network."""

    localnet: str
    """The localnet port that connects the logical network to the physical one."""
    physnet: str
    vlan: int
    """0 if untagged."""
    mac: str
    address: str
    """IPv4 or IPv6; "" to announce the MAC address alone."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ServedAddresses:
    """The addresses that a gateway serves."""

    addresses: frozenset[Announcement] = frozenset()
    is_known: bool = False
    """Whether the addresses are known yet."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Binding:
    """The relevant columns of a Port_Binding row (ovn-sb(5))."""

    logical_port: str
    type: str
    datapath: str
    nat_addresses: frozenset[str] = frozenset()
    """Each is "MAC ADDRESS... [is_chassis_resident("PORT")]", from OVN or, for IPv6, from our compiler."""
    physnet: str = ""
    vlan: int = 0
    datapath_key: int = 0
    port_key: int = 0
    """The tunnel keys that identify the datapath and the port in OpenFlow; 0 is not a valid key."""
    peer: str = ""
    """The router port behind a switch port, or the one that a chassisredirect port represents."""
    addresses: str = ""
    """For a router port: "MAC NETWORK..."."""
    pinned_to: str = ""
    """For a port of a gateway router: the chassis that SB assigns it to."""


@dataclass(frozen=True, slots=True)
class Ingress:
    """The match of a flow that admits packets to a router. A MAC address alone is not unique among router ports."""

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
    pinned_to: str = ""

    def may_be_on(self, chassis: str) -> bool:
        """Return whether a chassis's flows count. Those of a gateway router stay behind when it leaves a chassis."""
        return self.pinned_to in ("", chassis)

    @property
    def is_distributed(self) -> bool:
        """Whether the workload's chassis answers for the address, not the gateway."""
        return self.answering != self.gateway


_NO_PORT = Binding(logical_port="", type="", datapath="")


def lowest_vlans(addresses: Collection[Announcement]) -> dict[str, int]:
    """Return one VLAN of each physical network, on which the gateways can reach each other."""
    lowest: dict[str, int] = {}
    for address in addresses:
        lowest[address.physnet] = min(address.vlan, lowest.get(address.physnet, address.vlan))
    return lowest


def announcements(bindings: Collection[Binding]) -> dict[Announcement, Owner]:
    """Return every address that its serving chassis must announce.

    A MAC address without an IPv4 address is also announced separately, because no ARP traffic would reveal it.
    """
    ports = {binding.logical_port: binding for binding in bindings}
    localnets: dict[str, list[Binding]] = {}
    for binding in bindings:
        if binding.type == "localnet":
            localnets.setdefault(binding.datapath, []).append(binding)
    owners: dict[Announcement, Owner] = {}
    for binding in bindings:
        for localnet in localnets.get(binding.datapath, ()):
            for mac, words in _by_mac(binding.nat_addresses).items():
                owner = _owner(mac, words, ports.get(binding.peer, _NO_PORT), ports)
                addresses = set(filter(_is_address, words))
                has_ipv4 = any("." in address for address in addresses)
                if not has_ipv4:
                    addresses.add("")
                for address in addresses:
                    owners[Announcement(localnet.logical_port, localnet.physnet, localnet.vlan, mac, address)] = owner
    return owners


def _owner(mac: str, words: Iterable[str], peer: Binding, ports: Mapping[str, Binding]) -> Owner:
    """Return the owner of a MAC address behind the router port `peer`.

    A port with `reside-on-redirect-chassis` admits packets on every chassis: it follows the gateway port that it names.
    """
    named = (ports.get(match[1], _NO_PORT) for word in sorted(words) if (match := _RESIDENT.fullmatch(word)))
    redirect = next((port for port in named if port.type == "chassisredirect"), None)
    port = ports.get(redirect.peer, _NO_PORT) if redirect else peer
    gateway = Ingress(port.datapath_key, port.port_key, port.addresses.partition(" ")[0].lower())
    answering = gateway if redirect else Ingress(port.datapath_key, port.port_key, mac)
    networks = tuple(peer.addresses.split()[1:])
    return Owner(
        port=port.logical_port, gateway=gateway, answering=answering, networks=networks, pinned_to=port.pinned_to
    )


def _by_mac(nat_addresses: Iterable[str]) -> dict[str, set[str]]:
    words: dict[str, set[str]] = {}
    for text in nat_addresses:
        mac, *rest = text.split() or [""]
        if _MAC.fullmatch(mac):
            words.setdefault(mac.lower(), set()).update(rest)
    return words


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
    """The announcement schedule. All times are seconds of the same clock."""

    _progress: dict[Announcement, _Progress] = field(default_factory=dict)

    def set_addresses(self, addresses: frozenset[Announcement], now_s: float) -> frozenset[Announcement]:
        """Set the addresses to announce, and return the new ones."""
        for gone in self._progress.keys() - addresses:
            del self._progress[gone]
        new = addresses - self._progress.keys()
        for address in new:
            self._progress[address] = _Progress(now_s, now_s)
        return new

    def recent(self, now_s: float) -> frozenset[Announcement]:
        """Return the recently acquired addresses."""
        acquired = self._progress.items()
        return frozenset(address for address, progress in acquired if now_s - progress.since_s <= RECENT_S)

    def restart_recent(self, now_s: float, moved: Collection[str] = ()) -> None:
        """Restart the schedule of the recently acquired addresses, and of those with a MAC address in `moved`."""
        for address in self.recent(now_s).union(address for address in self._progress if address.mac in moved):
            self._progress[address] = _Progress(now_s, now_s)

    def send_now(self, now_s: float, only: Collection[Announcement] | None = None) -> None:
        """Make all addresses, or only the given ones, due now."""
        for address, progress in self._progress.items():
            if only is None or address in only:
                progress.next_s = min(progress.next_s, now_s)

    def due(self, now_s: float, unconfirmed: Collection[str] = ()) -> list[Announcement]:
        """Return the announcements that are due, newest first, and record them as sent.

        `unconfirmed` has the MAC addresses that the upstream router has not confirmed. Send times that were missed
        while this process was delayed result in a single announcement.
        """
        ready = [address for address, progress in self._progress.items() if progress.next_s <= now_s]
        ready.sort(key=lambda address: (-self._progress[address].since_s, address))
        for address in ready:
            progress = self._progress[address]
            offsets_s = OFFSETS_S + LATE_OFFSETS_S if address.mac in unconfirmed else OFFSETS_S
            progress.next_s = progress.since_s + _next_offset_s(address, now_s - progress.since_s, offsets_s)
        return ready

    @property
    def next_s(self) -> float:
        """When the next announcement is due; infinite if there is none."""
        return min((progress.next_s for progress in self._progress.values()), default=math.inf)


def _next_offset_s(address: Announcement, elapsed_s: float, offsets_s: tuple[float, ...]) -> float:
    """Return the next send time of an announcement, relative to when its address was acquired."""
    later_s = elapsed_s + 1e-6  # tolerate floating-point rounding
    for offset_s in offsets_s:
        if offset_s > later_s:
            return offset_s
    # Spread addresses that were acquired together over the interval in one-second batches.
    first_s = OFFSETS_S[-1] + 1 + crc32(f"{address.mac} {address.address}".encode()) % int(REFRESH_S)
    return first_s + max(0, math.floor((later_s - first_s) / REFRESH_S) + 1) * REFRESH_S
