"""What gateways tell each other through their tunnels. The field names are JSON keys, as in a host report. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from ovenbird.plan.gateway_host.probing import Experience
from ovenbird.plan.gateway_host.yielding import Offer

ROUND_S = 0.5
VALID_S = 2.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Message:
    """One gateway's state. It is sent in every round, and when it changes."""

    token: int = 0
    """A random number that marks its frames on the external networks, where anyone could imitate them otherwise."""
    macs: Mapping[str, str] = field(default_factory=dict)
    """Physical network -> where it receives such frames."""
    probes: Mapping[str, Experience] = field(default_factory=dict)
    lossy_hosts: tuple[str, ...] = field(default_factory=tuple)
    request: int = 0
    heard_request: int = 0
    """The recipient's last `request`."""
    can_serve: tuple[str, ...] = field(default_factory=tuple)
    unreached: tuple[str, ...] = field(default_factory=tuple)

    @property
    def offer(self) -> Offer:
        """What the recipient needs to know before it yields."""
        return Offer(
            physnets=frozenset(self.can_serve), request=self.heard_request, unreached=frozenset(self.unreached)
        )
