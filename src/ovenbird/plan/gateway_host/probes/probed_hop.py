"""A next hop that a host probes, and what its probes have shown so far (`arp`). Pure; times are monotonic."""

import math
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field
from zlib import crc32

from ovenbird.model.reports.facts import State
from ovenbird.plan.gateway_host.probes.loss import LossWindow

FAILURE_THRESHOLD = 5
"""The fewest consecutive misses after which a next hop is down."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Subject[Address]:
    """A next hop to probe."""

    target: Address
    """Its address. If that changes, probing starts afresh."""
    mtu: int = 1500
    """The size of its full-size probes. With 0, all its probes are small."""
    has_alternative: bool = False
    """Whether it is one of several for a prefix, so that a failure matters even if all gateways share it."""


@dataclass(frozen=True, slots=True)
class Probe:
    """A probe to send."""

    name: str
    mac: str
    """Empty for a broadcast."""
    size_bytes: int = 0
    """The size to which its payload is padded."""


@dataclass(slots=True, eq=False)
class NextHop[Address]:
    """The probes of one next hop."""

    name: str
    subject: Subject[Address]
    state: State = State.UNKNOWN
    mac: str = ""
    replaced_mac: str = ""
    """The MAC address that stopped answering when `mac` began to."""
    other_replies: int = 0
    """Consecutive replies that came only from other MAC addresses."""
    missed: int = 0
    """Consecutive misses, apart from those of full-size probes."""
    answered: int = 0
    pending: Probe | None = None
    sent_s: float = -math.inf
    lost_full_size: bool = False
    owed: deque[tuple[float, LossWindow]] = field(default_factory=lambda: deque(maxlen=2 * FAILURE_THRESHOLD))
    """The last misses, whose replies may still arrive: when and where each was counted."""
    checks: int = 1
    """Probes to send out of turn."""
    lost_s: float = -math.inf
    silent_since_s: float = -math.inf
    """When the first of the missed probes was sent."""
    forwarded_s: float = -math.inf
    """When an IP packet from its MAC address last arrived. The caller sets it while the next hop is suspect."""
    window: LossWindow = field(default_factory=LossWindow)

    @property
    def key(self) -> int:
        """Its entry in `Experience.silent`."""
        return crc32(self.name.encode())

    @property
    def is_suspect(self) -> bool:
        """Whether it has missed a probe, but is not down yet."""
        return self.state is State.OK and (self.missed > 0 or self.lost_full_size)

    def fail(self) -> None:
        """Count it as down, and probe it once more at once."""
        self.state, self.answered, self.checks = State.BAD, 0, 1

    def follow(self, mac: str) -> None:
        """Probe the MAC address that OVN has learned. It stays for as long as it answers."""
        if mac != self.mac:
            # Another gateway may have been just ahead in finding the same replacement.
            self.replaced_mac = self.mac if self.missed or self.other_replies else ""
            self.mac, self.other_replies = mac, 0

    def identify(self, macs: Sequence[str]) -> None:
        """Take the senders of its replies. After a failover upstream, the former master may answer too."""
        if self.replaced_mac in macs:
            self.replaced_mac = ""
        self.mac = self.mac or macs[0]
        self.other_replies = 0 if self.mac in macs else self.other_replies + 1
        if self.other_replies >= FAILURE_THRESHOLD:
            self.mac, self.replaced_mac, self.other_replies = macs[0], self.mac, 0
        elif self.other_replies:
            self.checks = max(1, self.checks)
