"""Probes a few next hops from a compute host. Gateways use `host.gateways.uplink_probes`.

Each next hop's interval depends only on its own state (`plan.gateways.hysteresis`), and it has at most one probe
outstanding.
"""

from __future__ import annotations

import time
from collections.abc import Mapping
from dataclasses import dataclass, field

from ovenbird.host.wire.arp_probe import BROADCAST, ArpSocket, Target
from ovenbird.model.reports.facts import CheckResult, State
from ovenbird.plan.gateways.hysteresis import FAILURE_THRESHOLD, FAST_INTERVAL_S, NORMAL_INTERVAL_S, ProbeState

EARLY_S = 0.005
"""A tick may send a probe this much before it is due."""


@dataclass(slots=True)
class _NextHop:
    target: Target
    probing: ProbeState = field(default_factory=ProbeState)
    mac: bytes = BROADCAST
    """The destination of the next probe."""
    is_pending: bool = False
    """Whether a probe is outstanding."""
    due_s: float = 0.0
    """When the last probe times out and the next one is due (monotonic)."""


class NextHops:
    """The next hops behind one provider bridge, by measurement name."""

    def __init__(self, bridge: str) -> None:
        self._bridge = bridge
        self._socket: ArpSocket | None = None
        self._hops: dict[str, _NextHop] = {}

    def missed(self, name: str) -> int:
        """Return how many consecutive probes a next hop has missed."""
        return self._hops[name].probing.missed

    def set_targets(self, wanted: Mapping[str, Target]) -> None:
        """Set the next hops to probe. Unchanged ones keep their state."""
        self._hops = {
            name: hop if (hop := self._hops.get(name)) is not None and hop.target == target else _NextHop(target)
            for name, target in wanted.items()
        }

    def close(self) -> None:
        """Stop probing."""
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    @property
    def pause_s(self) -> float:
        """The seconds until the next `tick`; shorter while a next hop is suspect."""
        return (
            FAST_INTERVAL_S
            if any(hop.probing.pause_s == FAST_INTERVAL_S for hop in self._hops.values())
            else NORMAL_INTERVAL_S
        )

    @property
    def has_suspect(self) -> bool:
        """Whether a next hop has missed a probe, but not yet enough to be declared down."""
        probings = (hop.probing for hop in self._hops.values())
        return any(each.state is not State.BAD and 0 < each.missed < FAILURE_THRESHOLD for each in probings)

    def tick(self, *, count_misses: bool) -> dict[str, CheckResult]:
        """Read the replies, send the probes that are due, and return the results. Call it every `pause_s`."""
        if not self._hops:
            self.close()
            return {}
        try:
            self._exchange(count_misses=count_misses)
        except OSError as error:
            # The bridge is missing or was recreated. No probe could be sent, so the next hop's state is unknown.
            self.close()
            return {name: CheckResult(State.UNKNOWN, f"{self._bridge}: {error.strerror}") for name in self._hops}
        return {name: finding_of(hop.target, hop.probing.state, hop.probing.missed) for name, hop in self._hops.items()}

    def _exchange(self, *, count_misses: bool) -> None:
        ipv6 = any(hop.target.is_ipv6 for hop in self._hops.values())
        if self._socket is not None and self._socket.ipv6 != ipv6:
            self.close()
        if self._socket is None:
            self._socket = ArpSocket(self._bridge, ipv6=ipv6)
            for hop in self._hops.values():
                hop.is_pending = False
        replies, now_s = dict(self._socket.answers()), time.monotonic()
        for hop in self._hops.values():
            if (mac := replies.get(hop.target)) is not None:
                hop.probing, hop.mac, hop.is_pending = hop.probing.after_reply(), mac, False
            if now_s < hop.due_s - EARLY_S:
                continue
            if hop.is_pending:
                if count_misses:
                    hop.probing = hop.probing.after_timeout()
                # Its MAC address may have changed, for example after an upstream failover.
                hop.mac = BROADCAST
            self._socket.send(hop.target, hop.mac)
            hop.is_pending, hop.due_s = True, now_s + hop.probing.pause_s


def finding_of(target: Target, state: State, missed: int) -> CheckResult:
    """Return the result of probing a next hop."""
    address, how = target.address, "neighbor solicitations" if target.is_ipv6 else "ARP"
    match state:
        case State.OK:
            return CheckResult(State.OK, address)
        case State.BAD:
            return CheckResult(State.BAD, f"{address} does not answer {how}")
        case _:
            unanswered = FAILURE_THRESHOLD if missed >= FAILURE_THRESHOLD else None
            return CheckResult(State.UNKNOWN, f"{address} has never answered {how}", unanswered_probes=unanswered)
