"""Reads and changes the advertised routes in the kernel (rtnetlink(7)).

A failover waits for these changes, and starting `ip` takes several hundred milliseconds on a busy host. The calls run
in a thread, because the kernel blocks them while it reconfigures any interface. The thread is not shared, so that they
stay in order and never wait for a stalled disk.
"""

import asyncio
import errno
import os
import socket
import struct
import sys
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from ovenbird.host.switch.link import interface_indexes
from ovenbird.host.wire import netlink
from ovenbird.plan.bgp.routes import PROTOCOL, TABLE, AdvertisedRoute, RouteChanges

_NEW, _DELETE, _GET = 24, 25, 26
_DESTINATION, _INTERFACE, _GATEWAY = 1, 4, 5
_SCOPE_UNIVERSE, _SCOPE_LINK, _SCOPE_ANY = 0, 253, 255
_UNICAST, _ONLINK = 1, 4
_SOL_NETLINK, _STRICT_CHECK = 270, 12
_RTMSG = struct.Struct("=BB2xBBBBI")
"""struct rtmsg: family, prefix length, table, protocol, scope, type and flags."""
_BATCH = 100
"""The errors of this many requests fit the socket's receive buffer."""
_DATAGRAM_BYTES = 1 << 16
_THREAD = ThreadPoolExecutor(1)


async def read_routes() -> frozenset[AdvertisedRoute]:
    """Return our routes. Raises `OSError`."""
    return await asyncio.wrap_future(_THREAD.submit(_read))


async def change_routes(changes: RouteChanges) -> None:
    """Add routes and then delete routes, continuing after errors. Raises `OSError` for the first that has failed."""
    await asyncio.wrap_future(_THREAD.submit(_change, changes))


def _read() -> frozenset[AdvertisedRoute]:
    found: list[AdvertisedRoute] = []
    with _socket() as link:
        # The kernel then filters by table and protocol, so the routes that BIRD has learned are not read.
        link.setsockopt(_SOL_NETLINK, _STRICT_CHECK, 1)
        link.send(netlink.encode([(_GET, netlink.DUMP, _RTMSG.pack(socket.AF_INET, 0, TABLE, PROTOCOL, 0, 0, 0))]))
        while True:
            for kind, _, message in netlink.messages(link.recv(_DATAGRAM_BYTES)):
                if kind == _NEW:
                    found.append(_route_of(message))
                elif (error := netlink.errno_of(message)) in (0, errno.ENOENT):  # a new table does not exist
                    return frozenset(found)
                else:
                    raise OSError(error, f"cannot read routing table {TABLE}: {os.strerror(error)}")


def _route_of(message: bytes) -> AdvertisedRoute:
    _, length, *_ = _RTMSG.unpack_from(message, netlink.HEADER.size)
    found = {kind: each[4:] for kind, each in netlink.attributes(message, netlink.HEADER.size + _RTMSG.size).items()}
    address, bridge = socket.inet_ntoa(found.get(_DESTINATION, bytes(4))), ""
    with suppress(OSError):  # the route has no interface, or the interface was just deleted
        bridge = socket.if_indextoname(int.from_bytes(found.get(_INTERFACE, b""), sys.byteorder))
    via = socket.inet_ntoa(found[_GATEWAY]) if _GATEWAY in found else ""
    return AdvertisedRoute(address if length == 32 else f"{address}/{length}", bridge, via)


def _change(changes: RouteChanges) -> None:
    indexes = interface_indexes({each.bridge for each in changes.added})
    requests = [_addition(each, indexes.get(each.bridge, 0)) for each in changes.added]
    requests += [(_DELETE, 0, _selector(each, _SCOPE_ANY)) for each in changes.deleted]
    if errors := _send(requests):
        at, error = min(errors.items())
        verb, route = "add" if at < len(changes.added) else "delete", (*changes.added, *changes.deleted)[at]
        raise OSError(error, f"cannot {verb} the route to {route.prefix} on {route.bridge}: {os.strerror(error)}")


def _send(requests: Sequence[netlink.Request]) -> dict[int, int]:
    """Send requests, and return the errors by position."""
    errors = {}
    with _socket() as link:
        for first in range(0, len(requests), _BATCH):
            link.send(netlink.encode(requests[first : first + _BATCH]))
            with suppress(BlockingIOError):  # the kernel has queued all errors before `send` returns
                while True:
                    for _, number, message in netlink.messages(link.recv(_DATAGRAM_BYTES, socket.MSG_DONTWAIT)):
                        errors[first + number] = netlink.errno_of(message)
    return errors


def _addition(route: AdvertisedRoute, index: int) -> netlink.Request:
    interface = netlink.attribute(_INTERFACE, index.to_bytes(4, sys.byteorder))
    if route.via:
        body = _selector(route, _SCOPE_UNIVERSE, _UNICAST, _ONLINK)
        body += netlink.attribute(_GATEWAY, socket.inet_aton(route.via))
    else:
        body = _selector(route, _SCOPE_LINK, _UNICAST)
    return _NEW, netlink.CREATE | netlink.REPLACE, body + interface


def _selector(route: AdvertisedRoute, scope: int, kind: int = 0, flags: int = 0) -> bytes:
    address, _, length = route.prefix.partition("/")
    header = _RTMSG.pack(socket.AF_INET, int(length or 32), TABLE, PROTOCOL, scope, kind, flags)
    return header + netlink.attribute(_DESTINATION, socket.inet_aton(address))


def _socket() -> socket.socket:
    return socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE)
