"""Decides which MAC bindings a gateway sends to the other hosts while SB is unreachable, and when (ADR 0041). Pure.

The active gateway learns a router's neighbors, but the host of the workload needs them, because it routes the packet.
Normally SB carries them from one to the other, so the gateway restores them there when SB is back.
"""

import math
from collections.abc import Container, Iterable, Mapping, Sequence
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv6Address, ip_address
from itertools import islice

TICK_S = 0.2
REPEAT_S = 5.0
"""A binding is repeated this often, because nothing acknowledges it."""
LIFETIME_S = 30
"""A host forgets a binding that has not been repeated for this long."""
MAX_BINDINGS = 1000
"""Per gateway."""
BINDINGS_PER_TICK, PACKETS_PER_TICK = 50, 500
"""These bound the load on each receiver, and on the sender's ovs-vswitchd."""
_ROUND_TICKS = 100
"""All bindings must be sent within this many ticks, which is well within their lifetime."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MacBinding:
    """A MAC_Binding row: one neighbor of a router port."""

    uuid: str
    port: str
    address: str
    mac: str
    at_ms: int
    """When it was learned or refreshed (Unix time)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RouterPort:
    """A router port that is active on this gateway."""

    datapath_key: int
    port_key: int
    addresses: str
    """As in `Port_Binding.mac`: "MAC NETWORK..."."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Neighbor:
    """A MAC binding in the terms of OpenFlow."""

    datapath_key: int
    port_key: int
    address: IPv4Address | IPv6Address
    mac: bytes
    is_new: bool
    """Whether it was written since SB was last reachable. If not, the other hosts have it from SB."""


def to_share(bindings: Iterable[MacBinding], ports: Mapping[str, RouterPort], since_ms: int) -> list[Neighbor]:
    """Return the bindings of these ports, the newest first. SB was last reachable at `since_ms`.

    Older ones are needed when SB returns, if their router has aging turned on: ovn-northd then deletes them at once,
    perhaps before this gateway has reconnected and can store them again.
    """
    active = sorted((binding for binding in bindings if binding.port in ports), key=lambda binding: -binding.at_ms)
    neighbors = (_neighbor(binding, ports[binding.port], since_ms) for binding in active)
    return list(islice(filter(None, neighbors), MAX_BINDINGS))


def _neighbor(binding: MacBinding, port: RouterPort, since_ms: int) -> Neighbor | None:
    # An IPv6 binding of the router's own address would match all its packets (`host.openflow.neighbor_flows`).
    if {binding.address, binding.mac} & {word.partition("/")[0] for word in port.addresses.lower().split()}:
        return None
    try:
        address, mac = ip_address(binding.address), bytes.fromhex(binding.mac.replace(":", ""))
    except ValueError:  # any chassis can write any text to SB
        return None
    if len(mac) != 6:
        return None
    is_new = binding.at_ms >= since_ms
    return Neighbor(datapath_key=port.datapath_key, port_key=port.port_key, address=address, mac=mac, is_new=is_new)


def due(neighbors: Sequence[Neighbor], sent_s: Mapping[Neighbor, float], hosts: int, now_s: float) -> list[Neighbor]:
    """Return the bindings to send to `hosts` hosts in this tick: new ones first, then those that waited longest."""
    limit = max(1, min(BINDINGS_PER_TICK, PACKETS_PER_TICK // max(1, hosts)))
    waiting = [
        neighbor
        for neighbor in neighbors[: limit * _ROUND_TICKS]
        if now_s - sent_s.get(neighbor, -math.inf) >= REPEAT_S
    ]
    return sorted(waiting, key=lambda neighbor: sent_s.get(neighbor, -math.inf))[:limit]


def to_keep(bindings: Iterable[MacBinding], declared: Container[str], since_ms: int) -> list[MacBinding]:
    """Return the bindings of the copy that SB should get back. `declared` has the ports of Ovenbird's own routers.

    Another system deletes bindings on purpose, and one that came back might never age out.
    """
    wanted = (binding for binding in bindings if binding.port in declared or binding.at_ms >= since_ms)
    return sorted(wanted, key=lambda binding: -binding.at_ms)[:MAX_BINDINGS]


def to_restore(kept: Iterable[MacBinding], stored: Iterable[MacBinding]) -> tuple[list[MacBinding], list[MacBinding]]:
    """Return the kept bindings that SB needs now, and those that it has but ovn-northd may still age out."""
    in_sb = {(binding.port, binding.address): binding for binding in stored}
    needed, waiting = [], []
    for binding in kept:
        stored_binding = in_sb.get((binding.port, binding.address))
        if stored_binding is not None and stored_binding.mac == binding.mac:
            waiting.append(binding)
        elif stored_binding is None or stored_binding.at_ms < binding.at_ms:
            needed.append(binding)
    return needed, waiting
