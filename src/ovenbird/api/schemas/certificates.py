"""Certificates and the CA."""

from __future__ import annotations

from pydantic import Field

from ovenbird.api.schemas.base import Body


class Renew(Body):
    """The host whose certificate to renew; "" means every host."""

    host: str = ""


class OwnAuthority(Body):
    """The certificate and private key of an external CA, in PEM format."""

    certificate: str
    key: str = Field(repr=False)
