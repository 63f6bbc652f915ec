"""Certificates and the CA."""

from __future__ import annotations

from pydantic import Field

from ovenbird.api.http.replies import Body
from ovenbird.api.operations.operations_schemas import Wait
from ovenbird.model.replies import Reply


class Renew(Body):
    """The host whose certificate to renew; "" means every host."""

    host: str = ""
    """If omitted, every host."""


class Rotate(Body):
    """How to rotate the CA."""

    wait: Wait = True


class OwnAuthority(Rotate):
    """The certificate and private key of an external CA, in PEM format."""

    certificate: str
    key: str = Field(repr=False)


class HostCertificate(Reply):
    """One host's certificate. The details are null if the host has not reported one."""

    host: str
    issued_to: str | None
    """Null, like the other details, if the host has not reported a certificate."""
    addresses: list[str] | None
    issuer: str | None
    serial: str | None
    begins_s: int | None
    """With `ends_s`, the validity period."""
    ends_s: int | None
    days_left: int | None
    trusted: list[str] | None
    """The CAs that the host trusts, as fingerprint prefixes. The first one signs."""
    signed_by: str | None
    signs: bool | None
    """Whether the host has the CA key."""
    trouble: str
    """Describes any problem."""
    current: bool
    """Whether the host's agent is reporting."""


class RotationProgress(Reply):
    """A CA rotation that has not ended."""

    operation: str
    """The ID of the operation; empty if none is running it."""
    detail: str


class Certificates(Reply):
    """The hosts' certificates."""

    cluster: str
    observer: str
    encrypted: bool
    certificates: list[HostCertificate]
    rotation: RotationProgress | None
    """Null unless a CA rotation is unfinished."""


class Rotated(Certificates):
    """The certificates after a CA rotation."""

    people: list[str]
    """The users, who need a new login token unless they connected during the rotation."""
