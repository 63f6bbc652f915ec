"""Checks for attaching an existing interface: whether the host uses it, and which machine is behind it.

Attaching an interface that the host itself uses would disconnect the host, so that is refused with the reason.
"""

import asyncio
import json
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from ovenbird.host.wire.arp_probe import ArpSocket, Target
from ovenbird.process.command import run

REPLY_TIMEOUT_S = 0.3
"""How long the machine behind an interface may take to reply."""
_IFF_UP = 1


def is_admin_up(name: str) -> bool:
    """Return whether the interface exists and has been set up, with or without a carrier."""
    try:
        return bool(int(Path("/sys/class/net", name, "flags").read_text("ascii"), 16) & _IFF_UP)
    except OSError:
        return False


async def host_usage(name: str) -> str:
    """Describe how the host itself uses an interface; return "" if it does not."""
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
    """Yield the destinations of configured routes, skipping the kernel's link-local and multicast routes."""
    for route in routes:
        to = str(route.get("dst", ""))
        if route.get("type", "unicast") == "unicast" and not to.startswith(("fe80:", "ff00:")):
            yield to


async def responds_to_arp(name: str, address: str, mac: str) -> bool:
    """Return whether the machine behind an interface answers ARP for this IPv4 address with this MAC address."""
    try:
        probe = ArpSocket(name)
    except OSError:
        return False
    try:
        probe.send(Target(address))
        await asyncio.sleep(REPLY_TIMEOUT_S)
        return (Target(address), bytes.fromhex(mac.replace(":", ""))) in probe.answers()
    except OSError:
        return False
    finally:
        probe.close()
