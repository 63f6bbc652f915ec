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
FORWARDED_S = 1.0
"""How long a next hop counts as forwarding after its last IP packet."""
RIVAL_S, RIVAL_CHECK_S = 60.0, 10.0
"""How long another machine with a next hop's address is remembered, and how often a broadcast asks it again."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Subject[Address]:
    """A next hop to probe."""

    target: Address
    """Its address. If that changes, probing starts afresh."""
    mtu: int = 1500
    """The size of its full-size probes. With 0, all its probes are small."""
    has_alternative: bool = False
    """Whether the prefix has other next hops. A failure then matters even if all gateways see it."""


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
    other_since_s: float = -math.inf
    """When the first of those arrived."""
    rival_mac: str = ""
    rival_s: float = -math.inf
    """When that other MAC address last answered."""
    is_shared: bool = False
    """Whether `mac` has answered or forwarded since the other one first did, so that two machines have the address."""
    broadcast_s: float = -math.inf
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
    """When an IP packet from its MAC address last arrived. The caller sets it while the next hop is in doubt."""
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

    def needs_broadcast(self, now_s: float) -> bool:
        """Whether to ask all machines: its MAC address may have changed in an upstream failover, or is disputed."""
        is_check_due = self.is_shared and now_s - self.broadcast_s >= RIVAL_CHECK_S
        return bool(self.missed or self.other_replies) or is_check_due

    def identify(self, macs: Sequence[str], now_s: float) -> None:
        """Take the senders of its replies. After a failover upstream, the former master may answer too."""
        if self.replaced_mac in macs:
            self.replaced_mac = ""
        self.mac = self.mac or macs[0]
        self.other_replies = 0 if self.mac in macs else self.other_replies + 1
        self.other_since_s = now_s if self.other_replies == 1 else self.other_since_s
        if rival := next((mac for mac in macs if mac != self.mac), ""):
            self.rival_mac, self.rival_s = rival, now_s
        # A router whose control plane is busy answers no ARP request, but keeps forwarding.
        forwards = now_s - self.forwarded_s < FORWARDED_S
        is_silent = self.other_replies >= FAILURE_THRESHOLD and now_s - self.other_since_s >= FORWARDED_S
        is_alive = self.mac in macs or (is_silent and forwards)
        self.is_shared = now_s - self.rival_s < RIVAL_S and self.rival_mac != self.mac and (self.is_shared or is_alive)
        if is_silent and not forwards:
            self.mac, self.replaced_mac, self.other_replies, self.is_shared = macs[0], self.mac, 0, False
        elif self.other_replies:
            self.checks = max(1, self.checks)
