"""The default names of a host's Open vSwitch bridges."""

from __future__ import annotations

from zlib import crc32

INTEGRATION_BRIDGE = "br-int"
UNDERLAY_BRIDGE = "br-phy"
INTERFACE_NAME_LIMIT = 15
"""The maximum length of a Linux interface name (IFNAMSIZ - 1)."""


def provider_bridge(physnet: str) -> str:
    """Return the default name of a physical network's bridge; `Host.bridge` returns the actual one."""
    return interface_name("br-", physnet)


def interface_name(prefix: str, name: str) -> str:
    """Build an interface name from a prefix and a name. If it is too long, its end is replaced by a checksum."""
    whole = f"{prefix}{name}"
    if len(whole) <= INTERFACE_NAME_LIMIT:
        return whole
    return f"{whole[: INTERFACE_NAME_LIMIT - 6]}{crc32(name.encode()) & 0xFFFFFF:06x}"
