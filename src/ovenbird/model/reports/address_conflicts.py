"""A gateway's reports about external addresses, and the request to probe whether addresses are free."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from ovenbird.model.records.requests import HostRequest

MAX_SURVEY_ADDRESSES = 1280
"""Maximum number of addresses in one request."""
SURVEY_PASSES = 2
SURVEY_PROBES_PER_S = 1000
"""Rate at which a gateway sends the probes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AddressConflict:
    """An address that another machine answers for, although it belongs to a router that is active on this gateway."""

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
    """The reason why a gateway does not probe for conflicts on a physical network."""

    why: str = ""
    since_s: float = 0.0
    """Unix time in seconds, by the gateway's clock."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SurveyedNetwork:
    """IPv4 addresses of an ExternalNetwork that are about to be allocated."""

    name: str
    physnet: str
    vlan: int = 0
    cidr: str
    ranges: tuple[str, ...]
    """Each item is "FIRST-LAST" or a single address."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SurveyRequest(HostRequest):
    """A request to one gateway to probe addresses once."""

    host: str
    networks: tuple[SurveyedNetwork, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class SurveyReport:
    """The result of a `SurveyRequest`."""

    id: str
    taken: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """ExternalNetwork -> address -> MAC address that answered for it."""
    trouble: str = ""
    """Why the probes could not be sent."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AddressesReport:
    """The state of the external addresses on one gateway that has uplinks."""

    conflicts: tuple[AddressConflict, ...] = field(default_factory=tuple)
    unchecked: Mapping[str, Unchecked] = field(default_factory=dict)
    """Keyed by physical network."""
    survey: SurveyReport | None = None
    """Present only while an apply is waiting for the result."""
