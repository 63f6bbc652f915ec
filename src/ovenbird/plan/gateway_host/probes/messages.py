"""What gateways tell each other through their tunnels. The field names are JSON keys, as in a host report. Pure."""

import math
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from ovenbird.plan.gateway_host.forwarding.returning import Grants
from ovenbird.plan.gateway_host.forwarding.yielding import Offer

ROUND_S = 0.5
VALID_S = 2.0
PAGE_S = 2 * ROUND_S
"""How long each page of the grants is sent, so that no round misses one."""
POLICED_RATE = 0.15
"""If all gateways miss this many probes, the misses may not be independent: a policer can starve one of them."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Experience:
    """What a gateway tells the others about its probes on one physical network."""

    silent: tuple[int, ...] = ()
    """The CRC-32 of the names of the next hops that have missed their last probe."""
    missed_percent: int = 0
    is_lossy: bool = False
    """Whether it keeps losing probes, or has slowed down for that reason."""
    loses_frames: bool = False
    """Whether it also loses other gateways' frames, which no policer explains."""

    @property
    def suspects_policer(self) -> bool:
        """Whether it misses many probes, and nothing else."""
        return self.missed_percent >= 100 * POLICED_RATE and not self.loses_frames


@dataclass(frozen=True, slots=True, kw_only=True)
class IpNews:
    """What a gateway tells the others about its IP probes on one physical network."""

    recovered: tuple[str, ...] = field(default_factory=tuple)
    """The paths whose failure has just ended."""
    working: tuple[str, ...] = field(default_factory=tuple)
    """Some of the paths on which it serves a router and gets replies."""
    is_blocked: bool = False
    """Whether it passes no IP packets, or passed none when it last served a router."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Message:
    """One gateway's state. It is sent in every round, and when it changes."""

    token: int = 0
    """A random number that marks its frames on the external networks, where anyone could imitate them otherwise."""
    macs: Mapping[str, str] = field(default_factory=dict)
    """Physical network -> where it receives such frames."""
    link_addresses: tuple[str, ...] = field(default_factory=tuple)
    """Its own addresses on the links to its BGP neighbors."""
    probes: Mapping[str, Experience] = field(default_factory=dict)
    ip_paths: Mapping[str, IpNews] = field(default_factory=dict)
    lossy_hosts: tuple[str, ...] = field(default_factory=tuple)
    request: int = 0
    heard_request: int = 0
    """The recipient's last `request`."""
    can_serve: tuple[str, ...] = field(default_factory=tuple)
    unreached: tuple[str, ...] = field(default_factory=tuple)
    grants: str = ""
    """The gateway ports for which the sender does not outrank the recipient (`forwarding.returning.Grants`)."""
    grants_page: str = ""
    """One of `Grants.pages`, if the sender has newer priorities than the recipient."""
    sb: str = ""
    """The UUID of SB_Global. After a restore from a backup, the gateways that have SB may have the older priorities."""
    outdated_at: int | None = None
    """While the sender's priorities may be outdated: the last nb_cfg that it has seen."""
    has_failed: bool = False
    """Whether it has lost its flows, or one of its physical networks."""
    gives_flows: bool = False
    """Whether a standby may ask for its flows. Version 0.2.0 would close that standby's replication stream."""

    def addressed(self, heard: Message, grants: Grants | None, now_s: float) -> Message:
        """Return this message for one recipient, given the last one from it."""
        if grants is None:
            return replace(self, heard_request=heard.request)
        own = math.inf if self.outdated_at is None else self.outdated_at
        is_newer = heard.outdated_at is not None and heard.sb == self.sb and own > heard.outdated_at
        page = grants.pages[int(now_s / PAGE_S) % len(grants.pages)] if is_newer else ""
        return replace(self, heard_request=heard.request, grants=grants.mask, grants_page=page)

    @property
    def offer(self) -> Offer:
        """What the recipient needs to know before it yields."""
        return Offer(
            physnets=frozenset(self.can_serve),
            blocked=frozenset(physnet for physnet, news in self.ip_paths.items() if news.is_blocked),
            request=self.heard_request,
            unreached=frozenset(self.unreached),
        )
