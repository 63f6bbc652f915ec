"""What a chassis reports about its encrypted tunnels, and about the checks before they are turned on."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from ovenbird.model.records.requests import HostRequest

MAX_PEERS = 16
"""How many peers with a problem a report names."""


@dataclass(frozen=True, slots=True, kw_only=True)
class IpsecReport:
    """The encryption of one chassis' tunnels."""

    stage: str = ""
    """The value of `IpsecStage` whose policies are in the kernel; "" if that is not known."""
    peers: int = 0
    peers_with_keys: int = 0
    without_keys: Mapping[str, str] = field(default_factory=dict)
    """Peer that has had no keys for longer than a negotiation takes -> why."""
    not_renewed: Mapping[str, str] = field(default_factory=dict)
    """Peer whose keys are still in the kernel, but could not be replaced -> why."""
    trouble: str = ""
    """Why this host cannot negotiate with any peer."""
    errors: Mapping[str, int] = field(default_factory=dict)
    """The counters of /proc/net/xfrm_stat that are not zero."""


@dataclass(frozen=True, slots=True, kw_only=True)
class IpsecCheckRequest(HostRequest):
    """Asks all chassis at once whether they could encrypt their tunnels."""

    endpoints: Mapping[str, str]
    packet_bytes: int


@dataclass(frozen=True, slots=True, kw_only=True)
class IpsecCheckReport:
    """A host's result for the latest `IpsecCheckRequest`. It names the peers from which a probe did not arrive."""

    id: str
    trouble: str = ""
    no_ike: tuple[str, ...] = field(default_factory=tuple)
    no_esp: tuple[str, ...] = field(default_factory=tuple)
    only_small_esp: tuple[str, ...] = field(default_factory=tuple)
