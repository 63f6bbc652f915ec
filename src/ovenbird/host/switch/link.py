"""Prepares interfaces for the userspace datapath, which reads them through packet sockets, alongside the kernel."""

import asyncio
import fcntl
import json
import os
import socket
import struct
import sys
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from pathlib import Path

from ovenbird.process.command import CommandFailed, run

NFT_TABLE = "ovenbird"
SYSFS = Path("/sys/class/net")
MAX_INTERFACES = 100
_SIOCGIFADDR = 0x8915
_ETH_P_ALL = "0003"
_RTMGRP_LINK = 1
_RTNLGRP_IP_CONFIG = (5, 7, 8, 9, 11, 19, 32)
"""The rtnetlink groups for IPv4 and IPv6 addresses, routes and rules, and for nexthop objects."""
_RTM_ADDRESS = (20, 21)
_RTA_OIF = struct.pack("HH", 8, 4)
"""Length and type of the attribute that holds the output interface of a route with a single next hop."""
_MESSAGE_BYTES = 1024


async def give_to_userspace(*interfaces: str) -> None:
    """Reserve interfaces for ovs-vswitchd. Idempotent.

    The kernel still sees incoming packets, so it would send duplicate replies, or let a workload reach the host without
    passing Open vSwitch. An nftables netdev ingress chain, which runs after the packet socket and before the IP stack,
    drops them all. Checksum offload is turned off (`tx off`), because nothing after ovs-vswitchd computes checksums.
    """
    if not interfaces:
        return
    chains = [
        f"add chain netdev {NFT_TABLE} on-{name} {{ type filter hook ingress device {name} priority 0; policy drop; }}"
        for name in interfaces
    ]
    await run("nft", "-f", "-", stdin="\n".join([f"add table netdev {NFT_TABLE}", *chains]) + "\n")
    for name in interfaces:
        await run("ethtool", "-K", name, "tx", "off")


async def has_checksum_offload(interface: str, enter: tuple[str, ...] = ()) -> bool:
    """Return whether checksum offload is on, which `give_to_userspace` turns off. `enter` changes the namespace."""
    return "tx-checksumming: on" in await run(*enter, "ethtool", "--show-offload", interface)


async def keep_in_userspace(*interfaces: str) -> tuple[str, ...]:
    """Restore the drop rule of interfaces that have lost it, and return those interfaces."""
    listed = json.loads(await run("nft", "-j", "list", "chains", "netdev"))["nftables"]
    chains = [each["chain"] for each in listed if "chain" in each]
    there = {each["name"] for each in chains if each["table"] == NFT_TABLE and each.get("policy") == "drop"}
    lost = tuple(name for name in interfaces if f"on-{name}" not in there)
    await give_to_userspace(*lost)
    return lost


def has_interface(name: str) -> bool:
    """Return whether an interface with this name exists."""
    return (SYSFS / name).exists()


def is_running_alone(name: str) -> bool:
    """Return whether an interface has a carrier, and is in no Linux bridge or bond."""
    with suppress(OSError):
        return (SYSFS / name / "carrier").read_text("ascii").strip() == "1" and not _master(name)
    return False


def interface_indexes(names: Iterable[str]) -> dict[str, int]:
    """Return the index of each of these interfaces that exists. A recreated interface has a new index."""
    found = {}
    for name in names:
        with suppress(OSError):
            found[name] = socket.if_nametoindex(name)
    return found


def replaced_interfaces(names: Iterable[str]) -> list[str]:
    """Return the interfaces that no packet socket reads, if a socket is still bound to a deleted interface.

    The userspace datapath does not reopen an interface that is deleted and created again, and reports no error.
    """
    sockets = (line.split() for line in Path("/proc/net/packet").read_text("ascii").splitlines()[1:])
    read = {int(index) for _, _, _, protocol, index, *_ in sockets if protocol == _ETH_P_ALL}
    return [name for name, index in interface_indexes(names).items() if index not in read] if -1 in read else []


def possible_uplinks(of_workloads: Collection[str]) -> tuple[str, ...] | None:
    """Return the interfaces that could be used as uplinks, or None if there are too many to report."""
    names = (name for _, name in socket.if_nameindex() if name != "lo" and name not in of_workloads)
    found = tuple(sorted(name for name in names if _master(name) in ("", "ovs-system")))
    return found if len(found) <= MAX_INTERFACES else None


def linux_bond_members() -> dict[str, str]:
    """Return the bond of each interface that is a member of a Linux bond."""
    members: dict[str, str] = {}
    with suppress(OSError):  # the bonding module is not loaded, or a bond was deleted meanwhile
        for bond in (SYSFS / "bonding_masters").read_text().split():
            members |= dict.fromkeys((SYSFS / bond / "bonding/slaves").read_text().split(), bond)
    return members


def linux_vlans() -> list[tuple[str, int, str]]:
    """Return the name, the VLAN and the parent of each Linux VLAN interface."""
    try:
        lines = Path("/proc/net/vlan/config").read_text().splitlines()[2:]
    except OSError:  # the 8021q module is not loaded
        return []
    rows = ([cell.strip() for cell in line.split("|")] for line in lines)
    return [(row[0], int(row[1]), row[2]) for row in rows if len(row) == 3]


async def watch_links(changed: asyncio.Event) -> None:
    """Set an event whenever an interface is added, removed or changed (rtnetlink(7)), until cancelled."""
    await _watch(_RTMGRP_LINK, changed)


async def watch_ip_config(changed: asyncio.Event, links: Collection[str]) -> None:
    """Set an event whenever an address, route or rule that may affect these links changes, until cancelled."""

    def matters(message: bytes) -> bool:
        return concerns_interfaces(message, interface_indexes(links).values())

    await _watch(sum(1 << (group - 1) for group in _RTNLGRP_IP_CONFIG), changed, matters)


def concerns_interfaces(message: bytes, indexes: Iterable[int]) -> bool:
    """Return whether an rtnetlink message may affect the interfaces with these indexes."""
    packed = [struct.pack("I", index) for index in indexes]
    if int.from_bytes(message[4:6], sys.byteorder) in _RTM_ADDRESS:
        return message[20:24] in packed
    return _RTA_OIF not in message or any(_RTA_OIF + index in message for index in packed)


async def _watch(groups: int, changed: asyncio.Event, is_relevant: Callable[[bytes], bool] = bool) -> None:
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.NETLINK_ROUTE) as events:
        events.bind((0, groups))
        while True:
            try:
                if is_relevant(await asyncio.get_running_loop().sock_recv(events, _MESSAGE_BYTES)):
                    changed.set()
            except OSError:  # ENOBUFS: events were dropped, so assume a change
                changed.set()
            await asyncio.sleep(0)


def _master(interface: str) -> str:
    """Return the Linux bridge or bond that an interface belongs to; "ovs-system" is the kernel datapath."""
    try:
        return os.readlink(f"{SYSFS}/{interface}/master").rpartition("/")[2]  # noqa: PTH115 - this is polled
    except OSError:
        return ""


def first_address(interface: str) -> str:
    """Return an interface's first IPv4 address (netdevice(7)), or "" if it has none. Cheap enough to poll."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock, suppress(OSError):
        result = fcntl.ioctl(sock, _SIOCGIFADDR, struct.pack("256s", interface.encode()[:15]))
        return socket.inet_ntoa(result[20:24])
    return ""


async def return_to_kernel(name: str) -> None:
    """Return an interface to the kernel's IP stack. It is no error if it was never taken or no longer exists."""
    with suppress(CommandFailed):
        await run("nft", "delete", "chain", "netdev", NFT_TABLE, f"on-{name}")
