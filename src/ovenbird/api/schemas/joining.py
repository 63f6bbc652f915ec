"""The join endpoints, which hosts of different versions call during a rolling upgrade."""

from __future__ import annotations

from typing import Any, ClassVar

from pydantic import Field

from ovenbird.api.schemas.base import Body
from ovenbird.model.names import Name

MAX_BODY_BYTES = 64 * 1024
"""Anyone can reach these endpoints. The largest valid request, from a witness with two certificates, is about 4 kB."""


class HostBody(Body):
    """A request from a host, which may run a later version."""

    max_bytes: ClassVar[int] = MAX_BODY_BYTES

    extensions: dict[str, Any] = Field(default_factory=dict)
    """Data from a later version that the receiver may ignore. An unknown key anywhere else is refused."""


class Join(HostBody):
    """A host that joins the cluster."""

    host: Name
    secret: str = Field(repr=False)
    """The secret of the join token."""
    request: str
    """A certificate signing request in PEM format."""
    settings: dict[str, Any]
    """The spec of the Host object. Without roles, the cluster chooses them."""


class Certify(HostBody):
    """A cluster host that needs a new certificate."""

    host: Name
    secret: str = Field(default="", repr=False)
    """The secret of a join token; empty if the host presents its current certificate."""
    request: str
    """A certificate signing request in PEM format."""


class Leave(HostBody):
    """The calling host leaves the cluster."""

    force: bool = False
    """Proceed even if running workloads would be disconnected."""


class RegisterWitness(HostBody):
    """A witness. It calls first without `certificate`, and then with the certificate that it has signed."""

    host: Name
    secret: str = Field(repr=False)
    """The secret of the join token."""
    address: str
    authority: str
    """The witness's CA certificate."""
    certificate: str = ""
