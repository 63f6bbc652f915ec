"""Checks, packet traces and connectivity probes."""

from typing import Annotated, Literal, NotRequired, Self

from pydantic import Field, model_validator

from ovenbird.api.http.replies import Body, DryRun, Query
from ovenbird.model.replies import FromTo, Reply
from ovenbird.plan.diagnosis.topology import Severity
from ovenbird.plan.status.reason import Repair
from ovenbird.plan.status.views.failure_impact import Consequence
from ovenbird.plan.trace.path import TraceResult

PortNumber = Annotated[int, Field(ge=0, le=65535)]
ProbeState = Literal["answered", "arrived", "sent", "closed", "small", "silent", "refused", "unknown"]


class Packet(Query):
    """The packet to trace."""

    source: str = Field(alias="from")
    """A name or an address."""
    to: str
    """A name or an address."""
    protocol: Literal["icmp", "tcp", "udp"] = "icmp"
    port: PortNumber = 0
    """The destination port, which TCP and UDP require."""
    raw: bool = False
    """Include the output of ovn-trace."""

    @model_validator(mode="after")
    def _has_port(self) -> Self:
        if self.protocol != "icmp" and not self.port:
            raise ValueError(f"{self.protocol} needs a 'port' from 1 to 65535")
        return self


class Probe(Body):
    """The probes to send: pings, unless `tcp` or `udp` is a port number."""

    ports: list[str] = Field(default_factory=list)
    """The attached ports to test. If empty, a sample of every network and host is tested."""
    tcp: PortNumber = 0
    udp: PortNumber = 0
    to: str = ""
    """A name or an address. If empty, the workloads probe each other, and pings also go to the external network."""
    dry_run: DryRun = False

    @model_validator(mode="after")
    def _has_one_protocol(self) -> Self:
        if self.tcp and self.udp:
            raise ValueError("'tcp' and 'udp' are mutually exclusive")
        return self


class DropReason(Reply):
    """Why a packet does not arrive."""

    rule: str
    message: str
    hint: str


class Hop(Reply):
    """An object on a packet's path."""

    object: str
    host: str
    notes: list[str]
    next_hop: str
    """The address to which a router forwards the packet; empty if the destination is connected."""
    translates_source: bool
    translates_destination: bool


class Trace(Reply, FromTo):
    """The path of a packet."""

    protocol: str
    verdict: TraceResult
    why: DropReason | None
    hops: list[Hop]
    warnings: list[str]
    raw: NotRequired[list[str]]


class ProbeResult(Reply, FromTo):
    """The result of one probe."""

    about: str
    host: str
    bytes: int
    state: ProbeState | None
    """Null in a dry run."""
    why: DropReason | None


class ProbeResults(Reply):
    """The results of a connectivity check."""

    cluster: str
    observer: str
    pings: list[ProbeResult]
    workloads: int
    attached: int
    without_keys: list[str]
    """The hosts that have no IPsec keys with each other, and why."""
    left_out: dict[str, str]
    """The reason for each port that was not tested."""


class RuleCounter(Reply):
    """The traffic that a rule has allowed or dropped since it was installed."""

    rule: str
    """Its direction and number, such as `in 1`."""
    text: str
    packets: int
    bytes: int


class RuleCounters(Reply):
    """The counters of a security group."""

    rules: list[RuleCounter]
    not_counted: dict[str, str]
    """The reason for each host that sent no counters."""


class Finding(Reply):
    """A single point of failure or a misconfiguration."""

    severity: Severity
    rule: str
    subject: str
    message: str
    hint: str
    repair: Repair | None


class Findings(Reply):
    """The result of `ovenbird check`."""

    cluster: str
    observer: str
    findings: list[Finding]
    unknown: list[str]
    """What could not be checked."""


class FailureImpact(Reply):
    """The impact that the failure of a host would have now."""

    host: str
    hosts: list[str]
    consequences: list[Consequence]


class Audit(Reply):
    """What a full audit would still change in NB."""

    revision: int
    epoch: int | None
    """Null if the controller became a standby during the audit."""
    holder: str
    steps: int
    """The number of changes."""
    conflicts: int
    shown: list[str]
    """Describes up to 100 steps and 100 conflicts."""


class HostLogs(Reply):
    """The most recent lines of a host's log files, or why there are none."""

    logs: dict[str, str]
    why: str
    """Why the host sent no logs."""


class Logs(Reply):
    """The logs of all other hosts."""

    hosts: dict[str, HostLogs]
