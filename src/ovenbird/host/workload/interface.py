"""Interfaces that others have made, and that an attachment gives to Open vSwitch: whether it may, and who is behind.

An interface that the host itself lives on would be cut off, so it is refused with what speaks against it.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from ovenbird.host.wire.arp_probe import ArpSocket, Target
from ovenbird.process.command import run

REPLY_TIMEOUT_S = 0.3
"""How long a machine behind an interface may take to answer."""


def interface_exists(name: str) -> bool:
    """Whether this host has the interface."""
    return Path("/sys/class/net", name).exists()


async def host_usage(name: str) -> str:
    """Return for what this host itself uses an interface; "" when it does not."""
    links: list[Mapping[str, Any]] = json.loads(await run("ip", "-json", "address", "show", "dev", name) or "[]")
    addresses = [
        f"{one['local']}/{one['prefixlen']}"
        for link in links
        for one in link.get("addr_info", ())
        if one.get("scope") != "link"
    ]
    if addresses:
        return f"has the address {', '.join(addresses)}"
    for family in ("-4", "-6"):
        routes = json.loads(await run("ip", family, "-json", "route", "show", "table", "all", "dev", name) or "[]")
        if found := next(_own_routes(routes), ""):
            return f"has a route to {found}"
    return ""


def _own_routes(routes: list[Mapping[str, Any]]) -> Iterator[str]:
    """Yield the destinations that somebody chose: the kernel gives each interface link-local and multicast routes."""
    for route in routes:
        to = str(route.get("dst", ""))
        if route.get("type", "unicast") == "unicast" and not to.startswith(("fe80:", "ff00:")):
            yield to


async def responds_to_arp(name: str, address: str, mac: str) -> bool:
    """Whether the machine behind an interface has an IPv4 address and a MAC address: it is asked by ARP."""
    try:
        asking = ArpSocket(name)
    except OSError:
        return False
    try:
        asking.send(Target(address))
        await asyncio.sleep(REPLY_TIMEOUT_S)
        return (Target(address), bytes.fromhex(mac.replace(":", ""))) in asking.answers()
    except OSError:
        return False
    finally:
        asking.close()
