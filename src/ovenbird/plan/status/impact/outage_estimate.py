"""Estimates the outage of a gateway change from the observations of the hosts involved. Pure.

The traffic itself is not measured. The inputs are: when the new gateway claimed the port and when the upstream router
replied (on one clock), how much earlier its BFD session to the old gateway went down, when the old gateway released the
port (on another host's clock), and how long the controller had known of a failed check. Each estimate states its
evidence, and there is no estimate without evidence.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from ovenbird.model.replies import Outage
from ovenbird.model.reports.facts import ClaimReport, ClaimState
from ovenbird.plan.gateway_host.announcing.confirmation import REPORT_FOR_S
from ovenbird.plan.gateways.requirements import (
    BRIDGE,
    FLOWS,
    IP_PROBES,
    NEXT_HOP,
    OVN_CONTROLLER,
    OVS_VSWITCHD,
    TUNNELS,
    UPLINK,
)
from ovenbird.plan.gateways.values import Cause

PREEMPTED = "preempted"
PARTITION = "partition"
RESUMED = "resumed"
"""The cause of a record without a change of gateway: OVN released the router when its gateway lost its last peer."""
BY_BFD = frozenset({Cause.FAILOVER.value, Cause.UNPAIRED.value})
BY_CHECKS = frozenset({Cause.UNFIT.value, Cause.TRIAL.value})
NEW_CONNECTIONS = "new connections"
"""While ovs-vswitchd is down, the kernel keeps forwarding cached flows.

Only packets that need an upcall are affected.
"""
NEAR_MS = 15_000
"""A claim further than this from the change seen in SB belongs to another change. The margin allows for clock skew."""
DETECTION_MS = {UPLINK: 200, BRIDGE: 200, NEXT_HOP: 550, OVS_VSWITCHD: 650, FLOWS: 600, TUNNELS: 650, IP_PROBES: 3000}
"""Time for an agent to detect a failure (its retries) and report it (about 50 ms). Other checks cause no outage."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Estimate:
    """The estimate for one gateway change. None: unknown."""

    detected_ms: int | None = None
    """Maximum time from the last sign of health until detection; None for a planned change."""
    outage_ms: int | None = None
    """From that sign (if planned: from the old gateway's release) until the upstream router replied to the new one."""
    outside: str = ""
    """Whether the upstream network has learned the move: a `ClaimState` value; "" if not reported."""
    outside_ms: int | None = None
    """From the claim until the upstream router replied."""
    felt_by: str = ""
    """`NEW_CONNECTIONS` if established connections were forwarded throughout; "" if that is unknown."""
    evidence: str = ""

    def to_json(self) -> Outage:
        """Return the estimate in the API's format."""
        return {
            "detected_ms": self.detected_ms,
            "outage_ms": self.outage_ms,
            "outside": self.outside,
            "outside_ms": self.outside_ms,
            "felt_by": self.felt_by,
            "evidence": self.evidence,
        }


NO_ESTIMATE = Estimate()


def read_estimate(stored: Mapping[str, Any]) -> Estimate:
    """Parse an estimate that `to_json` has stored in the database."""
    numbers = {name: _number(stored.get(name)) for name in ("detected_ms", "outage_ms", "outside_ms")}
    return Estimate(
        **numbers,
        outside=str(stored.get("outside", "")),
        felt_by=str(stored.get("felt_by", "")),
        evidence=str(stored.get("evidence", "")),
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class FailoverEvidence:
    """The reports of the hosts involved in one gateway change."""

    at_ms: int
    """When the controller saw the change in SB (Unix milliseconds)."""
    before: str
    cause: str
    claim: ClaimReport | None
    """The new gateway's claim."""
    released_ms: int | None
    """When the old gateway released the port, by its own clock (Unix milliseconds)."""
    detect_ms: int
    """The maximum BFD detection time."""
    bad: tuple[str, int] | None = None
    """The old gateway's failed check, and for how many milliseconds the controller had known of it."""
    kernel_kept_forwarding: bool = False
    """Whether only ovs-vswitchd had failed on the old gateway, while its kernel datapath kept forwarding."""


def estimate(seen: FailoverEvidence) -> Estimate:
    """Return the estimate that the evidence supports."""
    claim = _effective_claim(seen)
    if claim is None or claim.taken_ms is None:
        return NO_ESTIMATE
    # While the databases fail over too, SB learns of a takeover long after it happened.
    is_recorded_late = seen.cause == Cause.UNPAIRED.value and seen.before in claim.lost and claim.taken_ms < seen.at_ms
    if not (is_recorded_late or _is_near(claim.taken_ms, seen.at_ms)):
        return NO_ESTIMATE
    outside, answered_ms = claim.state.value if claim.state else "", claim.answered_ms
    known = Estimate(outside=outside, outside_ms=answered_ms)
    if not seen.before or seen.cause == PARTITION:
        return known
    detected_ms, before_claim_ms, why = _until_claim(seen, claim, claim.taken_ms)
    if before_claim_ms is None:
        return Estimate(outside=outside, outside_ms=answered_ms, evidence=why)
    if answered_ms is None and claim.state not in (ClaimState.UNKNOWN, ClaimState.ANSWERED):
        return Estimate(
            detected_ms=detected_ms, outside=outside, evidence=f"{why}; the upstream router has not replied"
        )
    reply = "the upstream router replied" if claim.state is ClaimState.ANSWERED else "no upstream router was probed"
    if answered_ms is not None:
        reply = f"the upstream router replied {answered_ms} ms after the claim"
    kept_forwarding = seen.kernel_kept_forwarding and seen.cause in BY_BFD | {Cause.UNFIT.value}
    if kept_forwarding:
        reply += f"; only ovs-vswitchd on {seen.before} was down, and its kernel kept forwarding cached flows"
    return Estimate(
        detected_ms=detected_ms,
        outage_ms=max(0, before_claim_ms + (answered_ms or 0)),
        outside=outside,
        outside_ms=answered_ms,
        felt_by=NEW_CONNECTIONS if kept_forwarding else "",
        evidence=f"{why}; {reply}",
    )


def is_resumed(claim: ClaimReport, last_change_ms: int) -> bool:
    """Return whether a claim ended an interruption that began after the router's last recorded change."""
    return claim.taken_ms is not None and claim.gap_ms is not None and last_change_ms < claim.taken_ms - claim.gap_ms


def merge_estimates(known: Estimate, found: Estimate) -> Estimate:
    """Merge a stored estimate with a new one for the same change. Information is added but never lost.

    The evidence is transient: an agent that was restarted, or whose gateway has since lost the router, no longer
    reports the claim, and a new controller does not know how long a check had been failing.
    """
    numbers = ((known.detected_ms, found.detected_ms), (known.outage_ms, found.outage_ms))
    if not found.outside or any(before is not None and now is None for before, now in numbers):
        return known
    is_final = known.outside == ClaimState.ANSWERED.value
    if is_final and (found.outside, found.outside_ms) != (known.outside, known.outside_ms):
        return known
    return replace(found, felt_by=found.felt_by or known.felt_by)


def _effective_claim(seen: FailoverEvidence) -> ClaimReport | None:
    """Return the new gateway's claim, treating an old claim as current if the gateway never released the port.

    A router that moves back during a planned move finds its old gateway still held, with its flows
    (`host.gateways.forwarding.planned_move`). The claim then has no BFD data, and the upstream router was not probed
    again.
    """
    taken_ms = seen.claim.taken_ms if seen.claim is not None else None
    if seen.claim is None or taken_ms is None or seen.cause in BY_BFD | {PREEMPTED, PARTITION}:
        return seen.claim
    if not NEAR_MS < seen.at_ms - taken_ms <= 1000 * REPORT_FOR_S:
        return seen.claim
    is_answered = seen.claim.state is ClaimState.ANSWERED
    return ClaimReport(taken_ms=seen.at_ms, state=seen.claim.state, answered_ms=0 if is_answered else None)


def _until_claim(seen: FailoverEvidence, claim: ClaimReport, taken_ms: int) -> tuple[int | None, int | None, str]:
    """Return the detection time, the time from the last sign of health to the claim, and the evidence."""
    if seen.cause == RESUMED:
        return None, claim.gap_ms, f"{seen.before} lost its last BFD peer and released the port for {claim.gap_ms} ms"
    down_ms = claim.lost.get(seen.before)
    if seen.cause in BY_BFD:
        if down_ms is None:
            return None, None, f"BFD to {seen.before} was not seen to go down before the claim"
        why = (
            f"BFD to {seen.before} went down {down_ms} ms before the claim, and detection takes up to "
            f"{seen.detect_ms} ms"
        )
        return seen.detect_ms, seen.detect_ms + down_ms, why
    if seen.cause in BY_CHECKS and seen.bad is not None and seen.bad[0] != OVN_CONTROLLER:
        what, reported_ms = seen.bad
        noticed_ms = next((ms for name, ms in DETECTION_MS.items() if what.startswith(name)), 0)
        why = (
            f"{what} on {seen.before} was reported as failed for {reported_ms} ms, after about {noticed_ms} ms for "
            "detection"
        )
        return noticed_ms + reported_ms, noticed_ms + reported_ms, why
    if seen.cause == Cause.UNFIT.value and seen.bad is None:
        return None, None, f"{seen.before} had been losing packets for an unknown time"
    if seen.released_ms is not None and _is_near(seen.released_ms, taken_ms):
        after_ms = taken_ms - seen.released_ms
        offset = f"{after_ms} ms before" if after_ms >= 0 else f"{-after_ms} ms after"
        return None, after_ms, f"{seen.before} released the port {offset} the claim, assuming synchronized clocks"
    if seen.cause != Cause.UNFIT.value:
        # In a planned move, the old gateway forwards for up to seconds after the claim, and the new one holds back its
        # announcements meanwhile. The time until the reply is then no outage.
        return None, None, f"{seen.before} did not report when it released the port"
    return None, 0, f"{seen.before} did not report when it released the port; assuming the time of the claim"


def _number(value: object) -> int | None:
    return value if isinstance(value, int) and not isinstance(value, bool) else None


def _is_near(value: int, at_ms: int) -> bool:
    return abs(value - at_ms) <= NEAR_MS
