"""The packet loss that a gateway measures. None means that there are too few samples."""

from collections.abc import Mapping
from dataclasses import dataclass, field

CLEARLY = 2.0
"""The factor by which two loss rates must differ, in addition to confidence intervals that do not overlap."""


@dataclass(frozen=True, slots=True)
class Loss:
    """A loss rate with its confidence interval, in percent."""

    percent: float = 0.0
    least: float = 0.0
    """0 unless the loss is lasting and significant."""
    most: float = 0.0


NO_LOSS = Loss()


@dataclass(frozen=True, slots=True, kw_only=True)
class UplinkLoss:
    """The loss on one physical network."""

    path: Loss | None = None
    """Of the probes to the next hop that is probed most often."""
    full_size: Loss | None = None
    """Of those among them that are padded to the MTU."""
    next_hops: Mapping[str, Loss] = field(default_factory=dict)
    """Of the other next hops, if they lose any."""
    inbound: Mapping[str, Loss] = field(default_factory=dict)
    """Of the full-size frames from each other gateway."""
    slowdown: int = 1
    """By which factor the probes are slowed, because the upstream router seems to police them."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LossReport:
    """The loss on a gateway's tunnels and uplinks."""

    tunnels: Loss | None = None
    """Of full-size round trips to all hosts but those in `hosts`."""
    hosts: Mapping[str, Loss] = field(default_factory=dict)
    uplinks: Mapping[str, UplinkLoss] = field(default_factory=dict)
