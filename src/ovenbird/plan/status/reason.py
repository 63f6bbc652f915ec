"""Findings, and the health status with its reasons: the values that the rules produce."""

from __future__ import annotations

from dataclasses import dataclass, replace
from enum import Enum

UNKNOWN_GRACE_S = 15.0
"""A measurement may be missing for this long, as after a start or a change, before it degrades the cluster."""
TRAFFIC_CONTINUES = (
    "existing traffic continues, with exceptions (ovenbird docs database-ha#traffic-while-the-databases-are-down)"
)
"""For an outage of the databases or ovn-northd. It has no backticks, which would turn a hint into a step."""


class HealthStatus(Enum):
    """The health status. The values appear in the API."""

    HEALTHY = "healthy"
    DEGRADED = "degraded"
    DOWN = "down"


@dataclass(frozen=True, slots=True)
class Finding:
    """What a rule of `status`, `check`, `trace` or `client` has found. Each adds its own grade and subject."""

    rule: str
    """The name of the rule, for scripts."""
    message: str
    hint: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Reason(Finding):
    """One reason why the cluster is not healthy. Its rule is named `section.rule`."""

    verdict: HealthStatus
    subject: str
    """The affected object: a database, a host or a router."""
    is_unknown: bool = False
    """Whether evidence is missing, as opposed to evidence of a fault."""
    hosts: frozenset[str] = frozenset()
    """The hosts that it concerns, if the subject is a service or a pair of hosts."""

    def on(self, *hosts: str) -> Reason:
        """Return the reason with these `hosts`."""
        return replace(self, hosts=frozenset(hosts))

    @property
    def section(self) -> str:
        """Section of the status that shows it."""
        return self.rule.partition(".")[0]


def degraded(rule: str, subject: str, message: str, hint: str = "") -> Reason:
    """Return a reason that makes the status DEGRADED."""
    return Reason(verdict=HealthStatus.DEGRADED, rule=rule, subject=subject, message=message, hint=hint)


def unknown(rule: str, subject: str, message: str, hint: str = "") -> Reason:
    """Return a reason for missing evidence. It makes the status DEGRADED, never DOWN."""
    return Reason(
        verdict=HealthStatus.DEGRADED, rule=rule, subject=subject, message=message, hint=hint, is_unknown=True
    )


def down(rule: str, subject: str, message: str, hint: str = "") -> Reason:
    """Return a reason that makes the status DOWN."""
    return Reason(verdict=HealthStatus.DOWN, rule=rule, subject=subject, message=message, hint=hint)


def because(why: str) -> str:
    """Return an explanation in parentheses, if there is one."""
    return f" ({why})" if why else ""
