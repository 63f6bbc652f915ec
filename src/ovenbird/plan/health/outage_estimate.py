"""How long a change of gateways was felt, estimated from what the hosts concerned have seen of it.

Nobody measures the traffic itself. What is known: when the new gateway took the router and when the outside answered it
(one clock), how long before that its BFD session with the old one went down, when the old one let go (another host's
clock), and for how long the controller had been told that something was bad. Each estimate says what it was made from;
where evidence is missing there is none. Pure.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from ovenbird.model.facts import ClaimReport, ClaimState
from ovenbird.plan.gateways.failback import Cause
from ovenbird.plan.gateways.health import BRIDGE, NEXT_HOP, OVN_CONTROLLER, OVS_VSWITCHD, UPLINK
from ovenbird.plan.host.next_hop_answers import REPORT_FOR_S

PREEMPTED = "preempted"
PARTITION = "partition"
BY_BFD = frozenset({Cause.FAILOVER.value, Cause.UNPAIRED.value})
NEW_CONNECTIONS = "new connections"
"""The kernel goes on forwarding what it knows while ovs-vswitchd is away; only what it has to ask for waits."""
NEAR_MS = 15_000
"""A claim that is further than this from the change that SB told of is another one (clocks may differ)."""
DETECTION_MS = {UPLINK: 200, BRIDGE: 200, NEXT_HOP: 550, OVS_VSWITCHD: 650}
"""How long an agent needs to find something bad (its tries) and to tell (some 50 ms); others cost traffic nothing."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Estimate:
    """What is known of one change. None: not known."""

    detected_ms: int | None = None
    """From the last sign that all was well until it was noticed, at most; None for what was planned."""
    outage_ms: int | None = None
    """From that sign (planned: from when the old gateway let go) until the outside answered the new one."""
    outside: str = ""
    """Whether the outside has learnt it: a value of `model.facts.Learnt`; "" when the gateway's agent told nothing."""
    outside_ms: int | None = None
    """From the claim until it answered."""
    felt_by: str = ""
    """`NEW_CONNECTIONS` where running ones were forwarded all the time; "" where that is not known."""
    evidence: str = ""

    def to_json(self) -> dict[str, Any]:
        """Return it as the API shows it."""
        return {
            "detected_ms": self.detected_ms,
            "outage_ms": self.outage_ms,
            "outside": self.outside,
            "outside_ms": self.outside_ms,
            "felt_by": self.felt_by,
            "evidence": self.evidence,
        }


NO_ESTIMATE = Estimate()


def read_estimate(told: Mapping[str, Any]) -> Estimate:
    """Return what `to_json` has put into the database."""
    numbers = {name: _number(told.get(name)) for name in ("detected_ms", "outage_ms", "outside_ms")}
    return Estimate(
        **numbers,
        outside=str(told.get("outside", "")),
        felt_by=str(told.get("felt_by", "")),
        evidence=str(told.get("evidence", "")),
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class FailoverEvidence:
    """What the hosts concerned have told of one change."""

    at_ms: int
    """When the controller saw it in SB (unix milliseconds)."""
    before: str
    cause: str
    claim: ClaimReport | None
    """Of the new gateway."""
    released_ms: int | None
    """When the old gateway let go, by its clock (unix milliseconds)."""
    detect_ms: int
    """What BFD needs to find a peer dead, at most."""
    bad: tuple[str, int] | None = None
    """What was bad of the old gateway, and for how many milliseconds the controller had been told so."""
    kernel_kept_forwarding: bool = False
    """Whether the old gateway lacked nothing but its ovs-vswitchd, and its kernel forwards."""


def estimate(seen: FailoverEvidence) -> Estimate:
    """Return what can be said."""
    claim = _effective_claim(seen)
    if claim is None or claim.taken_ms is None or not _is_near(claim.taken_ms, seen.at_ms):
        return NO_ESTIMATE
    outside, answered_ms = claim.state.value if claim.state else "", claim.answered_ms
    known = Estimate(outside=outside, outside_ms=answered_ms)
    if not seen.before or seen.cause == PARTITION:
        return known
    detected_ms, unheard_ms, why = _until_claim(seen, claim, claim.taken_ms)
    if unheard_ms is None:
        return Estimate(outside=outside, outside_ms=answered_ms, evidence=why)
    if answered_ms is None and outside != ClaimState.UNKNOWN.value:
        return Estimate(detected_ms=detected_ms, outside=outside, evidence=f"{why}; the outside has not answered")
    told = f"answered {answered_ms} ms after the claim" if answered_ms is not None else "nobody outside could be asked"
    went_on = seen.kernel_kept_forwarding and seen.cause in BY_BFD | {Cause.UNFIT.value}
    if went_on:
        told += f"; only ovs-vswitchd of {seen.before} was away, and its kernel went on forwarding what it knew"
    return Estimate(
        detected_ms=detected_ms,
        outage_ms=max(0, unheard_ms + (answered_ms or 0)),
        outside=outside,
        outside_ms=answered_ms,
        felt_by=NEW_CONNECTIONS if went_on else "",
        evidence=f"{why}; {told}",
    )


def merge_estimates(known: Estimate, found: Estimate) -> Estimate:
    """Return what is known of a change after another look at what its hosts tell: it may grow, and is never lost.

    Agents forget: one that was started again, or whose gateway has lost the router meanwhile, tells nothing of the
    claim any more, and another controller does not know for how long something was bad.
    """
    numbers = ((known.detected_ms, found.detected_ms), (known.outage_ms, found.outage_ms))
    if not found.outside or any(before is not None and now is None for before, now in numbers):
        return known
    is_final = known.outside == ClaimState.ANSWERED.value
    if is_final and (found.outside, found.outside_ms) != (known.outside, known.outside_ms):
        return known
    return replace(found, felt_by=found.felt_by or known.felt_by)


def _effective_claim(seen: FailoverEvidence) -> ClaimReport | None:
    """Return the new gateway's claim; that of before as one of now, if it never let go.

    A router that goes back in the middle of a planned move finds its old gateway held, with its flows
    (`ovenbird.host.gateway.move_pause`). It says nothing of BFD then, and the outside was not asked again.
    """
    taken_ms = seen.claim.taken_ms if seen.claim is not None else None
    if seen.claim is None or taken_ms is None or seen.cause in BY_BFD | {PREEMPTED, PARTITION}:
        return seen.claim
    if not NEAR_MS < seen.at_ms - taken_ms <= 1000 * REPORT_FOR_S:
        return seen.claim
    is_answered = seen.claim.state is ClaimState.ANSWERED
    return ClaimReport(taken_ms=seen.at_ms, state=seen.claim.state, answered_ms=0 if is_answered else None)


def _until_claim(seen: FailoverEvidence, claim: ClaimReport, taken_ms: int) -> tuple[int | None, int | None, str]:
    """Return how long it took to notice, how long before the claim all was well, and what says so."""
    down_ms = claim.lost.get(seen.before)
    if seen.cause in BY_BFD:
        if down_ms is None:
            return None, None, f"BFD to {seen.before} was not seen to go down before the claim"
        why = f"BFD to {seen.before} down {down_ms} ms before the claim, which it needs up to {seen.detect_ms} ms for"
        return seen.detect_ms, seen.detect_ms + down_ms, why
    if seen.cause == Cause.UNFIT.value and seen.bad is not None and seen.bad[0] != OVN_CONTROLLER:
        what, told_ms = seen.bad
        noticed_ms = next((ms for name, ms in DETECTION_MS.items() if what.startswith(name)), 0)
        why = f"{what} of {seen.before} was told to be bad for {told_ms} ms, after some {noticed_ms} ms"
        return noticed_ms + told_ms, noticed_ms + told_ms, why
    if seen.released_ms is not None and _is_near(seen.released_ms, taken_ms):
        after_ms = taken_ms - seen.released_ms
        said = f"{after_ms} ms before" if after_ms >= 0 else f"{-after_ms} ms after"
        return None, after_ms, f"{seen.before} let go {said} the claim, if the clocks of both hosts agree"
    if seen.cause == PREEMPTED:
        return None, None, f"{seen.before} does not tell when it let go"
    return None, 0, f"{seen.before} does not tell when it let go: taken to be at the claim"


def _number(value: object) -> int | None:
    return value if isinstance(value, int) and not isinstance(value, bool) else None


def _is_near(value: int, at_ms: int) -> bool:
    return abs(value - at_ms) <= NEAR_MS
