"""Replication of conntrack entries between gateways: the controller's request, and a gateway's report (ADR 0037).

Ports are named as logical router ports, because agents know only SB.
"""

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from ovenbird.model.lenient_json import from_json, to_json
from ovenbird.model.untrusted_json import read_object


@dataclass(frozen=True, slots=True, kw_only=True, order=True)
class CopyRequest:
    """Asks a port's active gateway to copy its connections to the target of a planned move."""

    port: str
    source: str
    target: str
    number: int

    @property
    def key(self) -> str:
        """Identifies the requests that the source answers together."""
        return f"{self.number}:{self.target}"


@dataclass(frozen=True, slots=True)
class _Requests:
    copies: tuple[CopyRequest, ...] = ()


def format_requests(requests: Iterable[CopyRequest]) -> str:
    """Serialize requests; "" if there are none."""
    copies = tuple(sorted(requests))
    return json.dumps(to_json(_Requests(copies)), separators=(",", ":")) if copies else ""


def read_requests(text: str) -> tuple[CopyRequest, ...]:
    """Return the valid requests in a stored value."""
    return (from_json(_Requests, read_object(text)) or _Requests()).copies


@dataclass(frozen=True, slots=True, kw_only=True)
class PortReplication:
    """How many of a gateway port's connections another gateway has."""

    standby: str = ""
    connections: int = 0
    replicated: int = 0
    lag_s: int | None = None
    """The greatest age that the standby's copy has had recently; None before the first copy."""
    problem: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplicationReport:
    """The connections that a gateway sends to others."""

    copied: tuple[str, ...] = field(default_factory=tuple)
    """The keys of the requests that have been carried out, or have failed."""
    ports: Mapping[str, PortReplication] = field(default_factory=dict)
    """The ports that are being replicated and have connections."""
    incomplete_moves: Mapping[str, PortReplication] = field(default_factory=dict)
    """The ports that have recently left in a planned move without all their connections."""
    problem: str = ""
    """Why the conntrack table cannot be read."""
