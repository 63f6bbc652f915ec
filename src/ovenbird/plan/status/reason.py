"""Findings, and the health status with its reasons: the values that the rules produce."""

from dataclasses import dataclass, replace
from enum import Enum

from ovenbird.plan.status.rule import Rule

UNKNOWN_GRACE_S = 15.0
"""A measurement may be missing for this long, as after a start or a change, before it degrades the cluster."""
TRAFFIC_CONTINUES = "existing traffic continues, with exceptions (ovenbird docs databases-down)"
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


@dataclass(frozen=True, slots=True, kw_only=True)
class Repair:
    """A shell command that repairs a fault. An empty host stands for any central host."""

    host: str
    command: str


@dataclass(frozen=True, slots=True)
class Remedy:
    """What an operator should do. It is always shown as a step."""

    text: str
    command: str = ""
    """The shell command in `text` that repairs the fault. A command that only shows something is no repair."""
    host: str = ""
    """Where to run it; "" for any central host."""

    @property
    def repair(self) -> Repair | None:
        """The command with its host, if there is one."""
        return Repair(host=self.host, command=self.command) if self.command else None

    @classmethod
    def run(cls, host: str, command: str, purpose: str = "") -> Remedy:
        """Return the remedy that is one command."""
        return cls(f"On {host or 'a central host'}, run `{command}` {purpose}".rstrip(), command, host)

    @classmethod
    def ending_in(cls, lead: str, command: str, host: str = "") -> Remedy:
        """Return the remedy whose sentence starts with `lead` and ends with a command."""
        place = f" on {host}" if host else ""
        return cls(f"{lead} `{command}`{place}", command, host)


@dataclass(frozen=True, slots=True)
class Note:
    """What a finding means, or what happens next. It asks for nothing."""

    text: str = ""


_NOTHING = Note()


@dataclass(frozen=True, slots=True, kw_only=True)
class StatusFinding(Finding):
    """A finding of `status`, whose rule is named `section.rule`. Unless it is a `Reason`, it is a warning."""

    subject: str
    """The affected object: a database, a host or a router."""
    remedy: Remedy | None = None
    """Set if the hint says what to do."""

    @property
    def section(self) -> str:
        """Section of the status that shows it."""
        return self.rule.partition(".")[0]

    @property
    def text(self) -> str:
        """The message and the hint as one sentence."""
        return f"{self.message}; {self.hint}" if self.hint else self.message


@dataclass(frozen=True, slots=True, kw_only=True)
class Reason(StatusFinding):
    """One reason why the cluster is not healthy."""

    verdict: HealthStatus
    is_unknown: bool = False
    """Whether evidence is missing, as opposed to evidence of a fault."""
    hosts: frozenset[str] = frozenset()
    """The hosts that it concerns, if the subject is a service or a pair of hosts."""
    suspects: frozenset[str] = frozenset()
    """Other hosts whose failure would explain it. It says nothing about their condition."""

    def on(self, *hosts: str) -> Reason:
        """Return the reason with these `hosts`."""
        return replace(self, hosts=frozenset(hosts))

    def explained_by(self, *hosts: str) -> Reason:
        """Return the reason with these `suspects`."""
        return replace(self, suspects=frozenset(hosts))

    def involves(self, host: str) -> bool:
        """Whether a failure of this host would explain the reason."""
        is_subject = host == self.subject and self.section in _HOST_SECTIONS
        return is_subject or host in self.hosts or host in self.suspects


_HOST_SECTIONS = ("address", "agent", "certificate", "chassis", "gateway", "host", "pacemaker", "tunnel")
"""Sections whose subject may be a host. A router, a port or a client may have the name of a host too."""


def _remedy(advice: Remedy | Note) -> Remedy | None:
    return advice if isinstance(advice, Remedy) and advice.text else None


def warning(rule: str, subject: str, message: str, advice: Remedy | Note = _NOTHING) -> StatusFinding:
    """Return a finding that does not change the status. docs/reference/warnings.md lists their rules."""
    return StatusFinding(rule, message, advice.text, subject=subject, remedy=_remedy(advice))


def degraded(rule: Rule, subject: str, message: str, advice: Remedy | Note = _NOTHING) -> Reason:
    """Return a reason that makes the status DEGRADED."""
    return Reason(
        str(rule), message, advice.text, verdict=HealthStatus.DEGRADED, subject=subject, remedy=_remedy(advice)
    )


def unknown(rule: Rule, subject: str, message: str, advice: Remedy | Note = _NOTHING) -> Reason:
    """Return a reason for missing evidence. It makes the status DEGRADED, never DOWN."""
    return replace(degraded(rule, subject, message, advice), is_unknown=True)


def down(rule: Rule, subject: str, message: str, advice: Remedy | Note = _NOTHING) -> Reason:
    """Return a reason that makes the status DOWN."""
    return replace(degraded(rule, subject, message, advice), verdict=HealthStatus.DOWN)


def because(why: str) -> str:
    """Return an explanation in parentheses, if there is one."""
    return f" ({why})" if why else ""
