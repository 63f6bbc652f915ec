"""Decides which flows a standby holds ready for a gateway port, and when it uses them (ADR 0066). Pure.

In a failover, ovn-controller computes all flows again before it installs those of the arriving routers. They differ
from the standby's only in the logical flows that test `is_chassis_resident` for the port, and in one physical flow.
"""

import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain

from ovenbird.model.cluster import Bfd
from ovenbird.plan.gateway_host.announcing.schedule import Ingress
from ovenbird.plan.gateway_host.forwarding.orders import outranking

REDIRECT_PREFIX = "cr-"
SMALL_SITE_S = 0.05
"""At a small site, ovn-controller has installed its own flows by then."""
_RESIDENT = re.compile(r'is_chassis_resident\("([^"]*)"\)')
_DEPENDS_ON_MORE = re.compile(r"!\s*is_chassis_resident|!\s*\([^)]*is_chassis_resident|@")
"""A flow that only a standby has would have to be removed. A port group has other members on each host."""
_ADDRESS_SET = re.compile(r"\$([\w.]+)")
_TUNNEL_ERRORS = re.compile(r'icmp4.code == 4.* && !is_chassis_resident\("[^"]*"\) && flags.tunnel_rx == 1$')
"""This flow passes on the errors of a standby's tunnel to the active gateway, which a takeover no longer uses."""
_NEIGHBOR = re.compile(r'outport == "[^"]*" && (xx)?reg0 == [0-9a-f.:]+')


@dataclass(frozen=True, slots=True, kw_only=True)
class Takeover:
    """A distributed gateway port, and the flows that only its active gateway has."""

    port: str
    datapath: str
    """The UUID of its router's datapath."""
    ingress: Ingress
    gateways: tuple[str, ...]
    """By descending priority."""
    senders: frozenset[str]
    """The hosts with workloads behind it (ovn-sb(5), `ref_chassis`)."""
    redirect_cookie: int
    port_cookie: int
    """The cookies of the physical flows of its chassisredirect port, and of the port itself."""
    logical: frozenset[tuple[int, int]]
    """The cookie and the datapath's tunnel key of each logical flow that only the active gateway installs."""
    digest: str
    """Equal on two gateways only if they would install the same flows."""
    problem: str = ""
    """Why the port is left to ovn-controller."""


def redirect_ports(match: str) -> list[str]:
    """Return the chassisredirect ports on whose location a logical flow depends."""
    ports = [port for port in set(_RESIDENT.findall(match)) if port.startswith(REDIRECT_PREFIX)]
    return [] if ports and _TUNNEL_ERRORS.search(match) else ports


def address_sets(match: str) -> tuple[str, ...]:
    """Return the names of the address sets in a match."""
    return tuple(_ADDRESS_SET.findall(match))


def is_copyable(match: str) -> bool:
    """Return whether a logical flow is the same on whichever gateway its one port is."""
    return len(set(_RESIDENT.findall(match))) == 1 and not _DEPENDS_ON_MORE.search(match)


def is_neighbor_entry(match: str) -> bool:
    """Return whether a router's logical flow only resolves the address of a port. These change most often."""
    return bool(_NEIGHBOR.fullmatch(match))


def cookie_of(uuid: str) -> int:
    """Return the cookie of the OpenFlow flows that ovn-controller installs for a row (ovn-architecture(7))."""
    return int(uuid[:8], 16)


def source_for(gateway: str, order: Sequence[str], sessions: Mapping[str, bool | None]) -> str:
    """Return the gateway whose failure would make this one active, or ""."""
    alive = [peer for peer in outranking(gateway, order) if sessions.get(peer)]
    return alive[0] if len(alive) == 1 else ""


def is_active(
    gateway: str, order: Sequence[str], senders: Collection[str], sessions: Mapping[str, bool | None]
) -> bool:
    """Return whether ovn-controller will make a gateway the active one.

    It never does without a live BFD session to another gateway of the port, or to one of its senders.
    """
    is_first = gateway in order and all(sessions.get(peer) is False for peer in outranking(gateway, order))
    return is_first and any(map(sessions.get, chain(order, senders)))


def delay_s(gateway: str, order: Sequence[str], bfd: Bfd) -> float:
    """Return for how long a gateway must have been the active one before it uses the copies."""
    if order[0] == gateway:
        return SMALL_SITE_S
    # If this gateway has lost all its tunnels, the other sessions fail within one interval of the first.
    return bfd.detect_ms / bfd.mult / 1000
