"""Prepares interfaces for the userspace datapath, which reads them through packet sockets beside the kernel's stack."""

from __future__ import annotations

import asyncio
import fcntl
import json
import socket
import struct
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from pathlib import Path

from ovenbird.process.command import CommandFailed, run

NFT_TABLE = "ovenbird"
SYSFS = Path("/sys/class/net")
MAX_INTERFACES = 100
_SIOCGIFADDR = 0x8915
_RTMGRP_LINK = 1
_RTNLGRP_IP_CONFIG = (5, 7, 8, 9, 11, 19, 32)
"""Addresses, routes and rules of IPv4, the same of IPv6, and nexthop objects."""
_RTM_ADDRESS = (20, 21)
_RTA_OIF = struct.pack("HH", 8, 4)
"""Length and type of the attribute with the link of a route that has one next hop."""
_MESSAGE_BYTES = 1024


async def give_to_userspace(*interfaces: str) -> None:
    """Make interfaces ports of ovs-vswitchd alone; safe to repeat.

    The kernel still sees what arrives and would answer a second time, or let a workload talk to the host behind Open
    vSwitch's back: so it drops all of it (nftables, netdev ingress: behind the packet socket, before the stack). And
    it must fill in checksums when it sends (`tx off`), as nothing after ovs-vswitchd does.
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


async def has_checksum_offload(interface: str) -> bool:
    """Return whether checksum offload is on, which `give_to_userspace` turns off."""
    return "tx-checksumming: on" in await run("ethtool", "--show-offload", interface)


async def is_given_to_userspace(interface: str) -> bool:
    """Return whether the kernel drops what arrives on an interface."""
    try:
        await run("nft", "list", "chain", "netdev", NFT_TABLE, f"on-{interface}")
    except CommandFailed:
        return False
    return True


async def keep_in_userspace(*interfaces: str) -> tuple[str, ...]:
    """Give those to userspace again whose rule somebody has taken away, and return them."""
    listed = json.loads(await run("nft", "-j", "list", "chains", "netdev"))["nftables"]
    chains = [each["chain"] for each in listed if "chain" in each]
    there = {each["name"] for each in chains if each["table"] == NFT_TABLE and each.get("policy") == "drop"}
    lost = tuple(name for name in interfaces if f"on-{name}" not in there)
    await give_to_userspace(*lost)
    return lost


def has_interface(name: str) -> bool:
    """Whether this host has an interface of that name now."""
    return (SYSFS / name).exists()


def interface_indexes(names: Iterable[str]) -> dict[str, int]:
    """Return the index of each of these interfaces that exists; one that is created again has another."""
    found = {}
    for name in names:
        with suppress(OSError):
            found[name] = socket.if_nametoindex(name)
    return found


def possible_uplinks(of_workloads: Collection[str]) -> tuple[str, ...] | None:
    """Return the interfaces that Open vSwitch could take as uplinks; None if there are too many to report."""
    names = (name for _, name in socket.if_nameindex() if name != "lo" and name not in of_workloads)
    found = tuple(sorted(name for name in names if _master(name) in ("", "ovs-system")))
    return found if len(found) <= MAX_INTERFACES else None


async def watch_links(changed: asyncio.Event) -> None:
    """Set an event whenever an interface comes, goes or changes (rtnetlink(7)), until cancelled."""
    await _watch(_RTMGRP_LINK, changed)


async def watch_ip_config(changed: asyncio.Event, links: Collection[str]) -> None:
    """Set an event whenever an address, route or rule changes that may concern these links, until cancelled."""

    def matters(message: bytes) -> bool:
        indexes = [struct.pack("I", index) for index in interface_indexes(links).values()]
        if struct.unpack_from("H", message, 4)[0] in _RTM_ADDRESS:
            return message[20:24] in indexes
        return _RTA_OIF not in message or any(_RTA_OIF + index in message for index in indexes)

    await _watch(sum(1 << (group - 1) for group in _RTNLGRP_IP_CONFIG), changed, matters)


async def _watch(groups: int, changed: asyncio.Event, matters: Callable[[bytes], bool] = bool) -> None:
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.NETLINK_ROUTE) as events:
        events.bind((0, groups))
        while True:
            try:
                if matters(await asyncio.get_running_loop().sock_recv(events, _MESSAGE_BYTES)):
                    changed.set()
            except OSError:  # ENOBUFS: events were dropped, which is a change too
                changed.set()
            await asyncio.sleep(0)


def _master(interface: str) -> str:
    """Return the Linux bridge or bond that an interface belongs to; "ovs-system" is the kernel datapath."""
    try:
        return (SYSFS / interface / "master").readlink().name
    except OSError:
        return ""


def first_address(interface: str) -> str:
    """Return an interface's first IPv4 address (netdevice(7)), "" if it has none: cheap enough to ask all the time."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as asking, suppress(OSError):
        told = fcntl.ioctl(asking, _SIOCGIFADDR, struct.pack("256s", interface.encode()[:15]))
        return socket.inet_ntoa(told[20:24])
    return ""


async def return_to_kernel(name: str) -> None:
    """Let the kernel's stack have an interface again; one that was never taken, or is gone, is no error."""
    with suppress(CommandFailed):
        await run("nft", "delete", "chain", "netdev", NFT_TABLE, f"on-{name}")
