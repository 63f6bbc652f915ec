"""Sends the probes that a `Prober` asks for on one interface, and hands it the replies."""

import time
from collections.abc import Mapping

from ovenbird.host.wire.arp_probe import BROADCAST, ArpSocket, Target, request
from ovenbird.model.reports.facts import CheckResult, State
from ovenbird.plan.gateway_host.probes.arp import Prober
from ovenbird.plan.gateway_host.probes.probed_hop import FAILURE_THRESHOLD, Subject

HEADER_BYTES, TAG_BYTES = 14, 4


class NextHops:
    """The next hops behind a provider bridge or a workload's interface, by measurement name."""

    def __init__(self, interface: str, prober: Prober[Target]) -> None:
        self.prober = prober
        self._interface = interface
        self._socket: ArpSocket | None = None

    def set_targets(self, targets: Mapping[str, Target]) -> None:
        """Set the next hops, for a host that does not measure loss and so needs no full-size probes."""
        self.prober.set_subjects({name: Subject(target=target, mtu=0) for name, target in targets.items()})

    def close(self) -> None:
        """Stop probing."""
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    def tick(self, *, count_misses: bool) -> dict[str, CheckResult]:
        """Read the replies, send the probes that are due, and return the results."""
        if not self.prober.hops:
            self.close()
            return {}
        try:
            self.exchange(time.monotonic() if count_misses else None)
        except OSError as error:
            self.close()
            return self.results_after(error)
        return self.results()

    def exchange(self, switch_alive_s: float | None) -> None:
        """Read the replies and send the probes that are due; see `Prober.tick`. It may raise `OSError`."""
        if self._socket is None:
            self._socket = ArpSocket(self._interface, ipv6=True)
            switch_alive_s = None  # the replies to earlier probes were lost with the old socket
        answers = self._socket.answers()
        targets = {name: hop.subject.target for name, hop in self.prober.hops.items()}
        replies = [(name, mac.hex(":")) for responder, mac in answers for name in targets if targets[name] == responder]
        for probe in self.prober.tick(replies, time.monotonic(), switch_alive_s):
            target = targets[probe.name]
            destination = bytes.fromhex(probe.mac.replace(":", "")) or BROADCAST
            frame_bytes = HEADER_BYTES + (TAG_BYTES if target.vlan else 0) + probe.size_bytes
            self._socket.send_frame(request(target, self._socket.own, destination).ljust(frame_bytes, b"\0"))

    def results(self) -> dict[str, CheckResult]:
        """Return the state of each next hop."""
        return {
            name: finding_of(hop.subject.target, self.prober.state_of(hop), hop.missed)
            for name, hop in self.prober.hops.items()
        }

    def results_after(self, error: OSError) -> dict[str, CheckResult]:
        """Return unknown results: the interface is missing or was recreated, so no probe could be sent."""
        return dict.fromkeys(self.prober.hops, CheckResult(State.UNKNOWN, f"{self._interface}: {error.strerror}"))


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
