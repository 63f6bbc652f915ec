"""Determines which flows a fault affected when flows are spread over several gateways. Pure.

The gateway of each flow is inferred: a flow with a gap longer than half the detection time must have used the failed
gateway, because nothing else causes such a long gap.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

SPREAD = "spread-"
"""Name prefix of these streams."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FlowImpact:
    """The impact of a fault on the flows."""

    flows: int
    affected: int
    """Number of flows that were down until the failure was detected."""
    spared_outage_ms: float
    """Largest gap in the other flows."""

    @property
    def affected_share(self) -> float:
        """Fraction of the flows that were affected."""
        return self.affected / self.flows

    def to_json(self) -> dict[str, float]:
        """Return the impact in the format of `verdict.json`."""
        return {
            "flows": self.flows,
            "felt": self.affected,
            "felt_share": round(self.affected_share, 2),
            "spared_outage_ms": round(self.spared_outage_ms, 1),
        }

    def failures(self, limit_ms: float) -> list[str]:
        """Return the failure reasons, unless some flows were affected and the others stayed within the limit."""
        if self.affected == 0:
            return ["no flow used the failed gateway"]
        if self.affected == self.flows:
            return [f"all {self.flows} flows were affected, so they were not spread over the gateways"]
        if self.spared_outage_ms > limit_ms:
            waited = f"flows through other gateways had gaps of up to {self.spared_outage_ms:.0f} ms"
            return [f"{waited}, the limit is {limit_ms:.0f} ms"]
        return []


def flow_impact(outages_ms: Mapping[str, float], detect_limit_ms: float) -> FlowImpact | None:
    """Return the impact on the spread flows, given each stream's largest gap, or None if there are no such flows."""
    gaps_ms = [gap_ms for name, gap_ms in outages_ms.items() if name.startswith(SPREAD)]
    unaffected = [gap_ms for gap_ms in gaps_ms if gap_ms < detect_limit_ms / 2]
    if not gaps_ms:
        return None
    return FlowImpact(
        flows=len(gaps_ms), affected=len(gaps_ms) - len(unaffected), spared_outage_ms=max(unaffected, default=0.0)
    )
