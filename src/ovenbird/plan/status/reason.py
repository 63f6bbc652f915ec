"""Findings, and the health status with its reasons: the values that the rules produce."""

from __future__ import annotations

from dataclasses import dataclass, replace
from enum import Enum

UNKNOWN_GRACE_S = 15.0
"""A measurement may be missing for this long, as after a start or a change, before it degrades the cluster."""
TRAFFIC_CONTINUES = (
    "existing traffic continues, with exceptions (ovenbird docs database-ha#traffic-while-the-databases-are-down)"
)
"""For an outage of the databases or ovn-northd."""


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


@dataclass(frozen=True, slots=True)
class Remedy:
    """What an operator should do. It is always shown as a step."""

    text: str
    command: str = ""
    """A shell command that repairs the fault without further steps."""
    host: str = ""
    """Where to run it; "" for any central host."""

    @classmethod
    def run(cls, host: str, command: str, purpose: str = "") -> Remedy:
        """Return the remedy that is one command."""
        return cls(f"On {host or 'a central host'}, run `{command}` {purpose}".rstrip(), command, host)


@dataclass(frozen=True, slots=True)
class Note:
    """What a finding means, or what happens next. It asks for nothing."""

    text: str = ""


_NOTHING = Note()


@dataclass(frozen=True, slots=True, kw_only=True)
class Reason(Finding):
    """One reason why the cluster is not healthy. Its rule is named `section.rule`."""

    verdict: HealthStatus
    subject: str
    """The affected object: a database, a host or a router."""
    remedy: Remedy | None = None
    """Set if the hint says what to do."""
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


def degraded(rule: str, subject: str, message: str, advice: Remedy | Note = _NOTHING) -> Reason:
    """Return a reason that makes the status DEGRADED."""
    remedy = advice if isinstance(advice, Remedy) and advice.text else None
    return Reason(rule, message, advice.text, verdict=HealthStatus.DEGRADED, subject=subject, remedy=remedy)


def unknown(rule: str, subject: str, message: str, advice: Remedy | Note = _NOTHING) -> Reason:
    """Return a reason for missing evidence. It makes the status DEGRADED, never DOWN."""
    return replace(degraded(rule, subject, message, advice), is_unknown=True)


def down(rule: str, subject: str, message: str, advice: Remedy | Note = _NOTHING) -> Reason:
    """Return a reason that makes the status DOWN."""
    return replace(degraded(rule, subject, message, advice), verdict=HealthStatus.DOWN)


def because(why: str) -> str:
    """Return an explanation in parentheses, if there is one."""
    return f" ({why})" if why else ""
