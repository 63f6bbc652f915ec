"""What requests of the API carry, for its description (`ovenbird.api.openapi`). The handlers check it."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Annotated, Any, Literal

from pydantic import Field

from ovenbird.model.access import Role
from ovenbird.model.objects import KINDS

_EXAMPLE = "kind: Network\nname: blue\nspec: {cidr: 192.168.1.0/24}\n"
Kind = Annotated[str, Field(json_schema_extra={"enum": list(KINDS)})]
Text = Annotated[str, Field(examples=[_EXAMPLE])]


@dataclass(frozen=True, slots=True)
class File:
    """A text with declarations, and its name for messages."""

    text: Text
    file: str = ""


@dataclass(frozen=True, slots=True)
class Apply:
    """Declarations; all files are one change."""

    documents: list[File]
    dry_run: bool = False
    force: bool = False
    """Also if that cuts off running workloads."""


@dataclass(frozen=True, slots=True)
class Named:
    """An object."""

    kind: Kind
    name: str


@dataclass(frozen=True, slots=True)
class Delete:
    """Objects that go, by name."""

    objects: list[Named]
    dry_run: bool = False
    force: bool = False
    """Also if that cuts off running workloads."""


@dataclass(frozen=True, slots=True)
class Restore:
    """Rows of a backup."""

    rows: dict[Literal["Object", "Batch", "Attachment"], list[dict[str, Any]]]
    dry_run: bool = False
    cluster: str = ""
    """Whose backup it is: refused where another cluster has networks of its own. Empty: not looked at."""
    force: bool = False
    """Also if that cuts off running workloads."""


@dataclass(frozen=True, slots=True)
class Wait:
    """For which revision, and how long."""

    revision: int | None = None
    timeout_s: Annotated[float, Field(ge=0, le=3600)] = 30


@dataclass(frozen=True, slots=True)
class Way:
    """How a workload is connected."""

    type: Literal["namespace", "interface"] = "namespace"
    interface: str = ""
    address: Literal["dhcp", "static"] = "dhcp"


@dataclass(frozen=True, slots=True)
class Attach:
    """A port that is wanted on a host."""

    port: str
    node: str
    spec: Way = field(default_factory=Way)
    force: bool = False
    """Also if that cuts off running workloads."""


@dataclass(frozen=True, slots=True)
class Drain:
    """A gateway that is to carry nothing."""

    node: str
    force: bool = False
    dry_run: bool = False


@dataclass(frozen=True, slots=True)
class Undrain:
    """A gateway that may carry routers again."""

    node: str
    dry_run: bool = False


@dataclass(frozen=True, slots=True)
class Move:
    """A router, and the gateway that is to be its home."""

    router: str
    to: str
    force: bool = False
    dry_run: bool = False


@dataclass(frozen=True, slots=True)
class Plain:
    """Nothing but whether it is meant."""

    dry_run: bool = False


@dataclass(frozen=True, slots=True)
class Databases:
    """The model that they are to have."""

    databases: Literal["raft", "active-backup"]
    address: str = ""
    accepted_risk: Literal["", "two-actives"] = ""
    dry_run: bool = False


@dataclass(frozen=True, slots=True)
class Pause:
    """Why, and for how long."""

    reason: str
    for_s: Annotated[int, Field(ge=1, le=24 * 3600)] = 30 * 60


@dataclass(frozen=True, slots=True)
class Ports:
    """Attached ports; none are some of every network and host."""

    ports: list[str] = field(default_factory=list)
    tcp: int = 0
    dry_run: bool = False


@dataclass(frozen=True, slots=True)
class OfHost:
    """A host, by name."""

    host: str
    dry_run: bool = False


@dataclass(frozen=True, slots=True)
class RemoveHost:
    """A host that leaves the cluster."""

    host: str
    dry_run: bool = False
    force: bool = False
    """Also if that cuts off running workloads."""


@dataclass(frozen=True, slots=True)
class UpgradeHost:
    """A host that gets newer packages; `again`: also if it got some within the last hour."""

    host: str
    again: bool = False
    dry_run: bool = False
    force: bool = False


@dataclass(frozen=True, slots=True)
class Lead:
    """A host that is not to lead these databases; none are all."""

    host: str
    databases: list[Literal["nb", "sb", "ovenbird"]] = field(default_factory=list)
    dry_run: bool = False


@dataclass(frozen=True, slots=True)
class Invite:
    """A host or witness that may join, and for how long. Without roles, the host's first join chooses them."""

    host: str
    valid_s: int = 24 * 3600
    roles: list[Literal["central", "gateway", "compute"]] = field(default_factory=list)
    witness: bool = False


@dataclass(frozen=True, slots=True)
class Renew:
    """A host that is to have a new certificate; "" is every host."""

    host: str = ""


@dataclass(frozen=True, slots=True)
class Nothing:
    """An empty object."""


@dataclass(frozen=True, slots=True)
class OwnAuthority:
    """The site's own certificate authority, both in PEM form."""

    certificate: str
    key: str


@dataclass(frozen=True, slots=True)
class Give:
    """A person who gets access."""

    name: str
    role: Role
    valid_s: int = 90 * 24 * 3600
