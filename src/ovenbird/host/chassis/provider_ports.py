"""Keeps hosts of a physical network away from this host's services, which its provider bridges would lead them to.

A bridge of Open vSwitch has a port of its own in the host's stack, with an IPv6 address that the kernel made and ARP
for any of the host's addresses. Nothing but ICMP, neighbor discovery included, comes in by it until an administrator
gives it an address: from then on it is an interface like the host's others, and theirs to filter.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path

from ovenbird.host.chassis.link import first_address
from ovenbird.process.ruleset import ManagedTable

IF_INET6 = Path("/proc/net/if_inet6")
ARP_IGNORE = "/proc/sys/net/ipv4/conf/{}/arp_ignore"
_GLOBAL = "00"
_PERMANENT = 0x80
"""Flag of an address that no router's advertisement has made (IFA_F_PERMANENT)."""


class ProviderPorts:
    """The own ports of one host's provider bridges."""

    def __init__(self, bridges: Iterable[str], own_address: str) -> None:
        """`own_address`: the host's in the cluster, which stays reachable wherever it lies."""
        self._bridges = tuple(sorted(bridges))
        self._own = ip_address(own_address)
        self._closed: tuple[str, ...] | None = None
        self._table = ManagedTable("inet", "ovenbird")

    async def reconcile(self, *, is_filtered: bool) -> None:
        """Filter what has no address; `is_filtered`: nobody changed the packet filter. Raises `OvenbirdError`."""
        closed = tuple(name for name in self._bridges if not _has_address(name, self._own))
        for name in closed:
            setting = Path(ARP_IGNORE.format(name))
            with suppress(FileNotFoundError):  # ovs-vswitchd is away; it makes userspace's ports anew
                if setting.read_text(encoding="ascii").strip() == "0":
                    setting.write_text("1\n", encoding="ascii")
        if not self._bridges or (is_filtered and closed == self._closed):
            return
        await self._table.ensure(_chains(closed))
        self._closed = closed


def _chains(bridges: Iterable[str]) -> str:
    """Return the chains of nft(8); the host does not forward either what comes from there."""
    names = [f'        iifname "{name}"' for name in bridges]
    return "\n".join(
        (
            "    chain input {",
            "        type filter hook input priority filter; policy accept;",
            *(f"{name} meta l4proto != {{ icmp, ipv6-icmp }} drop" for name in names),
            "    }",
            "    chain forward {",
            "        type filter hook forward priority filter; policy accept;",
            *(f"{name} drop" for name in names),
            "    }\n",
        )
    )


def _has_address(interface: str, own: IPv4Address | IPv6Address) -> bool:
    """Whether somebody gave an interface an address: any of IPv4, or one of IPv6 that is not the kernel's own."""
    if first_address(interface):
        return True
    with suppress(OSError):
        for line in IF_INET6.read_text(encoding="ascii").splitlines():
            address, _, _, scope, flags, name = line.split()
            is_given = (scope == _GLOBAL and int(flags, 16) & _PERMANENT) or address == own.packed.hex()
            if name == interface and is_given:
                return True
    return False
