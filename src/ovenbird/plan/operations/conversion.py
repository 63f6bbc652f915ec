"""By which steps a cluster's databases change between RAFT and active-backup, while traffic flows. Pure.

First one host alone keeps them: the others lose the role central, as they would by hand. That host then has nobody to
agree with, and makes its files those of the other model. At last the others get their role back, and copies with it.
Each step follows from what is seen, so nothing is lost when somebody interrupts this, or wants to go back.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace

from ovenbird.model.cluster import Cluster
from ovenbird.model.lenient_json import from_json
from ovenbird.model.untrusted_json import read_object

MARK = ":databases"
"""Mark in the row `Cluster`: the `Change` as JSON, until it is over."""
RAFT = "raft"


def with_model(cluster: Cluster, databases: str, address: str = "", accepted_risk: str = "") -> Cluster:
    """Return the description with databases of that model, and nothing that only the other one has."""
    return replace(
        cluster, databases=databases, address=address, load_balancer=False, witness="", accepted_risk=accepted_risk
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class Conversion:
    """What somebody wants."""

    to: str
    """As in `Cluster.databases`."""
    at: str
    """Host that keeps the databases all the while."""
    hosts: tuple[str, ...]
    """Those that are to have them in the end."""
    address: str = ""
    accepted_risk: str = ""
    had: Mapping[str, int] = field(default_factory=dict)
    """Rows that were counted before."""


def current_conversion(marks: Mapping[str, str]) -> Conversion | None:
    """Return what is under way; None for nothing."""
    return from_json(Conversion, read_object(marks.get(MARK, "")))


def conversion_warnings(marks: Mapping[str, str]) -> Iterator[str]:
    """Yield what people should know of a change that is not over."""
    if (change := current_conversion(marks)) is not None:
        address = f" --address {change.address}" if change.address else ""
        command = f"`ovenbird databases {change.to}{address}` there"
        yield f"{change.at} may have the only databases, which are on their way to {change.to}: {command} goes on"


@dataclass(frozen=True, slots=True)
class Settle:
    """Wait until the databases are as declared."""

    why: str


@dataclass(frozen=True, slots=True)
class RemoveCentralRole:
    """Take the role central from these hosts."""

    hosts: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Convert:
    """Declare the other model: the only host with databases follows."""


@dataclass(frozen=True, slots=True)
class RestoreCentralRole:
    """Give these hosts the role central again."""

    hosts: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Done:
    """All is as it was wanted."""


Step = Settle | RemoveCentralRole | Convert | RestoreCentralRole | Done


def next_step(cluster: Cluster, change: Conversion, unsettled: str) -> Step:
    """Return what comes next. `unsettled`: why the databases are not as declared, or ""."""
    if unsettled:
        return Settle(unsettled)
    if cluster.databases == change.to:
        away = tuple(name for name in change.hosts if (host := cluster.host(name)) and not host.is_central)
        return RestoreCentralRole(away) if away else Done()
    others = tuple(host.name for host in cluster.centrals if host.name != change.at)
    if not others:
        return Convert()
    # Of a majority one goes at a time: two that leave could pass its leadership to each other for ever.
    # Of active-backup databases all go at once: two hosts alone would need a third vote.
    return RemoveCentralRole(others if cluster.is_active_backup else others[-1:])
