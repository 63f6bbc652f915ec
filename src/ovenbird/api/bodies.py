"""Request bodies for the OpenAPI document (`ovenbird.api.openapi`). The handlers do the validation.

The class names are published as schema titles, and the class docstrings as descriptions.
"""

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
    """The text of a manifest, and a file name for error messages."""

    text: Text
    file: str = ""


@dataclass(frozen=True, slots=True)
class Apply:
    """Manifests to apply in one transaction."""

    documents: list[File]
    dry_run: bool = False
    force: bool = False
    """Proceed even if running workloads would be disconnected."""


@dataclass(frozen=True, slots=True)
class Named:
    """A reference to an object."""

    kind: Kind
    name: str


@dataclass(frozen=True, slots=True)
class Delete:
    """The objects to delete."""

    objects: list[Named]
    dry_run: bool = False
    force: bool = False
    """Proceed even if running workloads would be disconnected."""


@dataclass(frozen=True, slots=True)
class Restore:
    """The rows of a backup to restore."""

    rows: dict[Literal["Object", "Batch", "Attachment"], list[dict[str, Any]]]
    dry_run: bool = False
    cluster: str = ""
    """Name of the backup's cluster. Another cluster that already has networks refuses it; empty skips the check."""
    force: bool = False
    """Proceed even if running workloads would be disconnected."""


@dataclass(frozen=True, slots=True)
class Wait:
    """The revision to wait for, and the timeout."""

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
    """The port to attach, and its host."""

    port: str
    node: str
    spec: Way = field(default_factory=Way)
    force: bool = False
    """Proceed even if running workloads would be disconnected."""


@dataclass(frozen=True, slots=True)
class Drain:
    """The gateway to drain."""

    node: str
    force: bool = False
    dry_run: bool = False


@dataclass(frozen=True, slots=True)
class Undrain:
    """The gateway to return to service."""

    node: str
    dry_run: bool = False


@dataclass(frozen=True, slots=True)
class Move:
    """A router and its new preferred gateway."""

    router: str
    to: str
    force: bool = False
    dry_run: bool = False


@dataclass(frozen=True, slots=True)
class Plain:
    """A request whose only option is `dry_run`."""

    dry_run: bool = False


@dataclass(frozen=True, slots=True)
class Databases:
    """The database model to convert to."""

    databases: Literal["raft", "active-backup"]
    address: str = ""
    accepted_risk: Literal["", "two-actives"] = ""
    dry_run: bool = False


@dataclass(frozen=True, slots=True)
class Pause:
    """The reason for the pause, and its duration."""

    reason: str
    for_s: Annotated[int, Field(ge=1, le=24 * 3600)] = 30 * 60


@dataclass(frozen=True, slots=True)
class Ports:
    """The attached ports to test. If empty, a sample of every network and host is tested."""

    ports: list[str] = field(default_factory=list)
    tcp: int = 0
    dry_run: bool = False


@dataclass(frozen=True, slots=True)
class OfHost:
    """The host to act on."""

    host: str
    dry_run: bool = False


@dataclass(frozen=True, slots=True)
class RemoveHost:
    """The host to remove from the cluster."""

    host: str
    dry_run: bool = False
    force: bool = False
    """Proceed even if running workloads would be disconnected."""


@dataclass(frozen=True, slots=True)
class UpgradeHost:
    """The host to upgrade. `again` starts a new upgrade even if one finished within the last hour."""

    host: str
    again: bool = False
    dry_run: bool = False
    force: bool = False


@dataclass(frozen=True, slots=True)
class Lead:
    """The host that gives up leadership of these databases; of all databases if the list is empty."""

    host: str
    databases: list[Literal["nb", "sb", "ovenbird"]] = field(default_factory=list)
    dry_run: bool = False


@dataclass(frozen=True, slots=True)
class Invite:
    """The host or witness to issue a join token for. Without roles, the host chooses them when it first joins."""

    host: str
    valid_s: int = 24 * 3600
    roles: list[Literal["central", "gateway", "compute"]] = field(default_factory=list)
    witness: bool = False


@dataclass(frozen=True, slots=True)
class Renew:
    """The host whose certificate to renew; "" means every host."""

    host: str = ""


@dataclass(frozen=True, slots=True)
class Nothing:
    """An empty object."""


@dataclass(frozen=True, slots=True)
class OwnAuthority:
    """The certificate and private key of an external CA, in PEM format."""

    certificate: str
    key: str


@dataclass(frozen=True, slots=True)
class Give:
    """The user to grant access to."""

    name: str
    role: Role
    valid_s: int = 90 * 24 * 3600
