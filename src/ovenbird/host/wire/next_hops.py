"""The upstream next hops on one physical network: asked a few times per second whether they are still there.

How often each is asked follows from what is known of it (`plan.gateways.probing`). Must never have more than one
question on its way to a next hop, nor ask one that answers more often than that says because of another one; nor hold
against it what a switch that is too busy to forward has kept.
"""

from __future__ import annotations

import time
from collections.abc import Mapping
from dataclasses import dataclass, field

from ovenbird.host.wire.arp_probe import BROADCAST, ArpSocket, Target
from ovenbird.model.facts import Finding, State
from ovenbird.plan.gateways.probing import FAILURE_THRESHOLD, FAST_INTERVAL_S, NORMAL_INTERVAL_S, ProbeState

EARLY_S = 0.005
"""A tick may come this much before a question is due."""


@dataclass(slots=True)
class _NextHop:
    target: Target
    probing: ProbeState = field(default_factory=ProbeState)
    mac: bytes = BROADCAST
    """Where it is asked."""
    last_mac: str = ""
    """Hardware address of its last answer."""
    is_pending: bool = False
    """A probe is on its way."""
    due_s: float = 0.0
    """When it is asked again, and the answer to the last probe has been waited for (monotonic)."""
    sent_s: float = 0.0
    """When the last probe left (monotonic)."""


class NextHops:
    """The next hops behind one provider bridge, by the name of their measurement."""

    def __init__(self, bridge: str) -> None:
        self._bridge = bridge
        self._socket: ArpSocket | None = None
        self._hops: dict[str, _NextHop] = {}

    def macs(self) -> dict[str, str]:
        """Return the hardware addresses of those that answer."""
        return {name: hop.last_mac for name, hop in self._hops.items() if hop.probing.state is State.OK}

    def mac(self, name: str) -> str:
        """Return the hardware address of one, "" as soon as it leaves a question unanswered."""
        mac = self._hops[name].mac if name in self._hops else BROADCAST
        return mac.hex(":") if mac != BROADCAST else ""

    def missed(self, name: str) -> int:
        """Return how many questions in a row one has left unanswered."""
        return self._hops[name].probing.missed

    def set_targets(self, wanted: Mapping[str, Target]) -> None:
        """Ask these from now on. One that stays keeps what is known of it."""
        self._hops = {
            name: hop if (hop := self._hops.get(name)) is not None and hop.target == target else _NextHop(target)
            for name, target in wanted.items()
        }

    def close(self) -> None:
        """Stop asking."""
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    @property
    def pause_s(self) -> float:
        """Time until `tick` should be called again, seconds: shorter while a next hop is in doubt."""
        return (
            FAST_INTERVAL_S
            if any(hop.probing.pause_s == FAST_INTERVAL_S for hop in self._hops.values())
            else NORMAL_INTERVAL_S
        )

    @property
    def has_suspect(self) -> bool:
        """Whether one has missed a probe, and not yet so many that it counts as silent."""
        probings = (hop.probing for hop in self._hops.values())
        return any(each.state is not State.BAD and 0 < each.missed < FAILURE_THRESHOLD for each in probings)

    def tick(self, *, count_silence: bool, switch_turned_s: float) -> dict[str, Finding]:
        """Read the answers, ask those that are due, and return what is known. To be called every `pause_s`.

        `switch_turned_s` is the latest moment (monotonic) of which it is known that ovs-vswitchd worked after it: once
        there is doubt, silence counts only if it did after the probe had left.
        """
        if not self._hops:
            self.close()
            return {}
        try:
            self._exchange(count_silence=count_silence, switch_turned_s=switch_turned_s)
        except OSError as error:
            # The bridge is not there or was made anew: nobody could be asked, which says nothing of the next hop.
            self.close()
            return {name: Finding(State.UNKNOWN, f"{self._bridge}: {error.strerror}") for name in self._hops}
        return {name: _finding(hop) for name, hop in self._hops.items()}

    def _exchange(self, *, count_silence: bool, switch_turned_s: float) -> None:
        ipv6 = any(hop.target.is_ipv6 for hop in self._hops.values())
        if self._socket is not None and self._socket.ipv6 != ipv6:
            self.close()
        if self._socket is None:
            self._socket = ArpSocket(self._bridge, ipv6=ipv6)
            for hop in self._hops.values():
                hop.is_pending = False
        answers, now_s = dict(self._socket.answers()), time.monotonic()
        for hop in self._hops.values():
            if (mac := answers.get(hop.target)) is not None:
                hop.probing, hop.mac, hop.last_mac, hop.is_pending = hop.probing.after_reply(), mac, mac.hex(":"), False
            if now_s < hop.due_s - EARLY_S:
                continue
            if hop.is_pending:
                if count_silence and (not hop.probing.missed or switch_turned_s >= hop.sent_s):
                    hop.probing = hop.probing.after_timeout()
                # Its hardware address may have changed, as when another router took over there.
                hop.mac = BROADCAST
            self._socket.send(hop.target, hop.mac)
            hop.is_pending, hop.sent_s, hop.due_s = True, now_s, now_s + hop.probing.pause_s


def _finding(hop: _NextHop) -> Finding:
    address = hop.target.address
    how = "neighbor solicitations" if hop.target.is_ipv6 else "ARP"
    match hop.probing.state:
        case State.OK:
            return Finding(State.OK, address)
        case State.BAD:
            return Finding(State.BAD, f"{address} does not answer {how}")
        case _:
            unanswered = FAILURE_THRESHOLD if hop.probing.missed >= FAILURE_THRESHOLD else None
            return Finding(State.UNKNOWN, f"{address} has never answered {how}", unanswered_probes=unanswered)
