"""The steps that convert a cluster's databases between Raft and active-backup without affecting traffic. Pure.

First, all central hosts but one lose the central role, as if an operator had removed it. The remaining host needs no
consensus, and converts its files to the other service model. Finally, the others get the role back and replicate the
databases. Each step follows from the observed state, so a conversion can be interrupted or reversed without loss.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace

from ovenbird.model.cluster import Cluster
from ovenbird.model.lenient_json import from_json
from ovenbird.model.untrusted_json import read_object

MARK = ":databases"
"""Key in `Cluster.marks` while a conversion is in progress: the `Conversion` as JSON."""
RAFT = "raft"


def with_model(cluster: Cluster, databases: str, address: str = "", accepted_risk: str = "") -> Cluster:
    """Return the configuration for a service model, without the settings that only the other model has."""
    return replace(
        cluster, databases=databases, address=address, load_balancer=False, witness="", accepted_risk=accepted_risk
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class Conversion:
    """A requested conversion."""

    to: str
    """As in `Cluster.databases`."""
    at: str
    """The host that keeps the databases throughout."""
    hosts: tuple[str, ...]
    """The hosts that must have the databases at the end."""
    address: str = ""
    accepted_risk: str = ""
    had: Mapping[str, int] = field(default_factory=dict)
    """Row counts from before the conversion."""


def current_conversion(marks: Mapping[str, str]) -> Conversion | None:
    """Return the conversion in progress; None if there is none."""
    return from_json(Conversion, read_object(marks.get(MARK, "")))


def conversion_warnings(marks: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning if a conversion is incomplete."""
    if (change := current_conversion(marks)) is not None:
        address = f" --address {change.address}" if change.address else ""
        command = f"`ovenbird db convert {change.to}{address}`"
        yield (
            f"the conversion to {change.to} is incomplete, and {change.at} may hold the only copy of the "
            f"databases; to resume, run {command} on {change.at}"
        )


@dataclass(frozen=True, slots=True)
class Settle:
    """Wait until the databases match the configuration."""

    why: str


@dataclass(frozen=True, slots=True)
class RemoveCentralRole:
    """Remove the central role from these hosts."""

    hosts: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Convert:
    """Declare the new service model, which makes the remaining central host convert its files."""


@dataclass(frozen=True, slots=True)
class RestoreCentralRole:
    """Give the central role back to these hosts."""

    hosts: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Done:
    """The conversion is complete."""


Step = Settle | RemoveCentralRole | Convert | RestoreCentralRole | Done


def next_step(cluster: Cluster, change: Conversion, unsettled: str) -> Step:
    """Return the next step. `unsettled` says why the databases do not match the configuration, or is ""."""
    if unsettled:
        return Settle(unsettled)
    if cluster.databases == change.to:
        away = tuple(name for name in change.hosts if (host := cluster.host(name)) and not host.is_central)
        return RestoreCentralRole(away) if away else Done()
    others = tuple(host.name for host in cluster.centrals if host.name != change.at)
    if not others:
        return Convert()
    # Raft members leave one at a time: two leaving members could transfer leadership to each other forever.
    # Active-backup standbys all leave at once: a pair of hosts would need a witness.
    return RemoveCentralRole(others if cluster.is_active_backup else others[-1:])
