"""The transit addresses between a router and its gateway routers. They are the same for every router.

Each router has its own transit switch, so the addresses never collide. Workloads have no route to them. A network
behind the router with the same addresses would conflict, so admission rejects it.
"""

from __future__ import annotations

from ovenbird.model.addresses import format_address, parse_address
from ovenbird.model.ipv6 import offset_address6

TRANSIT = "169.254.64.0/28"
"""Link-local (RFC 3927), and clear of the metadata address 169.254.169.254."""
TRANSIT_PREFIX = 28
DISTRIBUTED_ADDRESS = "169.254.64.1"
WATCH_ADDRESS = "169.254.64.14"
TRANSIT6 = "fd6f:7665:6e62:40::/64"
"""Unique local (RFC 4193). Link-local addresses would do for routes, but ICMP errors are sent from a port's address."""
DISTRIBUTED_ADDRESS6 = "fd6f:7665:6e62:40::1"
_WATCH_BASE = "169.254.64.16"


def transit_address(number: int) -> str:
    """Return the transit address of the gateway router with a 1-based number."""
    return format_address(parse_address(DISTRIBUTED_ADDRESS) + number)


def transit_address6(number: int) -> str:
    """Return the IPv6 transit address of the gateway router with a 1-based number."""
    return offset_address6(DISTRIBUTED_ADDRESS6, number)


def watch_address(number: int) -> str:
    """Return the address of the watch port with a 1-based number. No traffic is ever sent to it."""
    return format_address(parse_address(_WATCH_BASE) + number)
