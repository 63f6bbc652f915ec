"""What the sources of evidence say about the gateways on one path. `avoidance` judges it. Pure."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from ovenbird.model.reports.loss import Loss
from ovenbird.plan.gateways.values import Fault


@dataclass(frozen=True, slots=True, kw_only=True)
class Finding:
    """One thing that seems to be wrong with one gateway."""

    name: str
    """What was measured. A gateway has at most one finding with each name."""
    fault: Fault
    why: str
    """The sentence for users."""
    physnets: frozenset[str]
    """Where it was measured."""
    better: frozenset[str] = frozenset()
    """The gateways that are known not to have this fault, or to be clearly less affected."""
    wait_s: float = 0.0
    """How long the fault must last."""
    is_certain: bool = False
    """Whether the finding counts even if no gateway is better. Otherwise it counts only while a gateway is better."""
    is_shared: bool = False
    """Whether the other gateways have the fault too, so that its cause is probably outside them."""
    settle_s: float = 0.0
    """How much later than the others a gateway may notice that a shared fault has ended."""
    partial_loss: Loss | None = None
    """Loss that the router's own traffic may cause, so that it would follow the router to the next gateway."""
    needs_trial: bool = False
    """Whether only a router can show its end. The time until that trial takes the place of the hold-down."""


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class Evidence:
    """The findings of one or more sources. It is compared by identity, so that ports can share it cheaply."""

    findings: Mapping[str, tuple[Finding, ...]] = field(default_factory=dict)
    """By gateway."""
    unknown: frozenset[tuple[str, str]] = frozenset()
    """Each gateway with the name of each measurement that has no result there."""
    silent: frozenset[str] = frozenset()
    """The gateways without a report."""
    unable: frozenset[str] = frozenset()
    """The gateways that cannot take over a router."""

    def __or__(self, other: Evidence) -> Evidence:
        """Add what another source says about these gateways."""
        return Evidence(
            findings={gateway: own + other.findings.get(gateway, ()) for gateway, own in self.findings.items()},
            unknown=self.unknown | other.unknown,
            silent=self.silent | other.silent,
            unable=self.unable | other.unable,
        )


NO_EVIDENCE = Evidence()
