"""What a gateway reports about external addresses, and how it is asked whether addresses are free."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from ovenbird.model.host_requests import HostRequest

SURVEY_MARK = ":addresses"
"""No host has such a name: the other marks are by host."""
MAX_SURVEY_ADDRESSES = 1280
"""Addresses in one order."""
SURVEY_PASSES = 2
SURVEY_PROBES_PER_S = 1000
"""Probes a second."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AddressConflict:
    """An address of a router that is active on this gateway, for which another machine answers."""

    address: str = ""
    localnet: str = ""
    """Localnet port of the logical switch that has the address."""
    physnet: str = ""
    vlan: int = 0
    port: str = ""
    """The router's gateway port."""
    mac: str = ""
    other_mac: str = ""
    """The same as `mac` if a second gateway answers."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Unchecked:
    """Why a gateway does not probe on a physical network."""

    why: str = ""
    since_s: float = 0.0
    """Unix seconds by that host's clock."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SurveyedNetwork:
    """IPv4 addresses of an ExternalNetwork that are about to be allocated."""

    name: str
    physnet: str
    vlan: int = 0
    cidr: str
    ranges: tuple[str, ...]
    """Each "FIRST-LAST", or one address."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SurveyRequest(HostRequest):
    """Asks one gateway to probe addresses once."""

    host: str
    networks: tuple[SurveyedNetwork, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class SurveyReport:
    """The result of a `SurveyOrder`."""

    id: str
    taken: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """ExternalNetwork -> address -> MAC address that answered for it."""
    trouble: str = ""
    """Why the probes could not be sent."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AddressesReport:
    """The external addresses of one gateway with uplinks."""

    conflicts: tuple[AddressConflict, ...] = field(default_factory=tuple)
    unchecked: Mapping[str, Unchecked] = field(default_factory=dict)
    """By physical network."""
    survey: SurveyReport | None = None
    """Only while an apply waits for it."""
