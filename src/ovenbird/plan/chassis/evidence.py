"""The measurements that a host of given roles must have before it counts as healthy, and which of them are missing.

A measurement with a bad result is not missing: other rules report it. Pure.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from ovenbird.model.cluster import Host, Role
from ovenbird.model.reports.facts import NORTHD, CheckResult, HostFacts, State
from ovenbird.plan.gateways.requirements import BRIDGE, FLOWS, OVN_CONTROLLER, OVS_VSWITCHD, UPLINK

DROPS = "drops"
OPENFLOW_VERSION, TLS_KEYS = "OpenFlow version", "TLS keys"
"""Findings that are reported only if they are bad."""
MOVE = "move of "
"""The name prefix of the finding about an interface whose addresses belong on a bridge."""
NOT_MEASURED = CheckResult(State.UNKNOWN, "not measured yet")


def missing_evidence(host: Host, facts: HostFacts) -> dict[str, str]:
    """Return the measurements that are unknown for a host, each with the reason."""
    # The status has separate rules for ovn-northd, which is unresponsive while it computes a large network.
    unresponsive = (name for name, daemon in facts.daemons.items() if daemon.alive is None and name != NORTHD)
    missing = {name: facts.daemons[name].activity or "no response on its control socket" for name in unresponsive}
    if host.is_chassis:
        missing = dict(_of_chassis(host, facts)) | missing
    return missing


def _of_chassis(host: Host, facts: HostFacts) -> Iterator[tuple[str, str]]:
    if facts.running.get(OVN_CONTROLLER) and facts.is_connected is None:
        yield OVN_CONTROLLER, "it does not report whether it is connected to SB"
    required = {FLOWS: facts.switch.get(FLOWS, NOT_MEASURED)} if facts.running.get(OVS_VSWITCHD) else {}
    if Role.GATEWAY in host.roles:
        for physnet in sorted(host.physnets):
            measured = facts.fitness.physnets.get(physnet, {})
            required |= {f"{what} of {physnet}": measured.get(what, NOT_MEASURED) for what in (UPLINK, BRIDGE)}
        if facts.southbound is None or facts.southbound.works_alone is None:
            why = facts.southbound.why if facts.southbound is not None else ""
            yield "failover without the central hosts", why or NOT_MEASURED.evidence
    else:
        required |= {name: facts.switch.get(name, NOT_MEASURED) for name in map(uplink_name, host.uplinks)}
    yield from ((what, finding.evidence) for what, finding in required.items() if finding.state is State.UNKNOWN)


def uplink_name(physnet: str) -> str:
    """Return the name of the measurement of a compute host's uplink."""
    return f"{UPLINK} of {physnet}"


@dataclass(slots=True)
class Grace:
    """Reports only measurements that have been missing for the whole grace period."""

    period_s: float
    _since_s: dict[str, float] = field(default_factory=dict)

    def overdue(self, missing: Mapping[str, str], now_s: float) -> dict[str, str]:
        """Process the currently missing measurements, and return those that have been missing for too long."""
        self._since_s = {what: self._since_s.get(what, now_s) for what in missing}
        return {what: why for what, why in missing.items() if now_s - self._since_s[what] >= self.period_s}
