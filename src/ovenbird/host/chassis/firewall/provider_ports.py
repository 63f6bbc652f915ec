"""Blocks access from physical networks to this host's services through its provider bridges.

Each Open vSwitch bridge has an internal port in the host's IP stack, which gets an automatic IPv6 address and answers
ARP for any of the host's addresses. Only ICMP, including neighbor discovery, is accepted on that port. Once an operator
assigns it an address, it is an ordinary interface, and filtering it is the operator's job.
"""

import os
from collections.abc import Iterable
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path

from ovenbird.host.switch.link import first_address
from ovenbird.process.system.ruleset import ManagedTable

IF_INET6 = Path("/proc/net/if_inet6")
ARP_IGNORE = "/proc/sys/net/ipv4/conf/{}/arp_ignore"
_GLOBAL = "00"
_PERMANENT = 0x80
"""The flag of an address that did not come from a router advertisement (IFA_F_PERMANENT)."""


class ProviderPorts:
    """The internal ports of one host's provider bridges."""

    def __init__(self, bridges: Iterable[str], own_address: str) -> None:
        """`own_address` is the host's cluster address, which must stay reachable on any interface."""
        self._bridges = tuple(sorted(bridges))
        self._own = ip_address(own_address)
        self._closed: tuple[str, ...] | None = None
        self._table = ManagedTable("inet", "ovenbird")

    async def reconcile(self, *, is_filtered: bool) -> bool:
        """Filter the bridges that have no address, and return whether one had answered ARP. Raises `OvenbirdError`.

        `is_filtered` means that the nftables ruleset has not changed since the last call.
        """
        closed = tuple(name for name in self._bridges if not _has_address(name, self._own))
        has_answered = False
        for name in closed:
            setting = Path(ARP_IGNORE.format(name))
            with suppress(FileNotFoundError):  # ovs-vswitchd is down; it recreates userspace ports when it starts
                if setting.read_text(encoding="ascii").strip() == "0":
                    setting.write_text("1\n", encoding="ascii")
                    has_answered = True
        if self._bridges and not (is_filtered and closed == self._closed):
            await self._table.ensure(_chains(closed))
            self._closed = closed
        return has_answered


def _chains(bridges: Iterable[str]) -> str:
    """Return the nft(8) chains that drop both input and forwarded traffic from these bridges."""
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
    """Return whether an interface was assigned an address: any IPv4 one, or a non-automatic IPv6 one."""
    if first_address(interface):
        return True
    with suppress(OSError):
        for line in os.fsdecode(IF_INET6.read_bytes()).splitlines():
            address, _, _, scope, flags, name = line.split()
            is_given = (scope == _GLOBAL and int(flags, 16) & _PERMANENT) or address == own.packed.hex()
            if name == interface and is_given:
                return True
    return False
