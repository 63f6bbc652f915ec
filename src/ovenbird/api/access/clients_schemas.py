"""Clients of NB and SB."""

from __future__ import annotations

from typing import Annotated

from pydantic import Field

from ovenbird.api.http.replies import Body
from ovenbird.model.records.clients import DEFAULT_PROBE_S, INCUS, NEUTRON
from ovenbird.model.replies import Reply, one_of

DAY_S = 24 * 3600
ProbeSeconds = Annotated[int, Field(ge=1, le=3600)]


class RenewClient(Body):
    """The key to issue a certificate for."""

    request: str
    """A certificate signing request in PEM format."""
    valid_s: Annotated[int, Field(ge=1, le=3653 * DAY_S)] = 730 * DAY_S


class AddClient(RenewClient):
    """A new client."""

    name: str
    system: Annotated[str, one_of((NEUTRON, INCUS, ""))] = ""
    sources: list[str]
    """The IPv4 addresses and prefixes that it connects from."""
    databases: list[str]
    """"nb", "sb" or both."""
    probe_s: ProbeSeconds = DEFAULT_PROBE_S


class ChangeClient(Body):
    """The settings to replace."""

    sources: list[str] | None = None
    databases: list[str] | None = None
    probe_s: ProbeSeconds | None = None


class ClientNeed(Reply):
    """Something that an operator must do for a client."""

    rule: str
    message: str
    hint: str
    is_urgent: bool
    """Whether the client does not work, or soon will not."""


class Client(Reply):
    """A client, with the connection string of each of its databases."""

    name: str
    system: str
    sources: list[str]
    connections: dict[str, str]
    probe_s: int
    expires_s: int
    """Of the certificate that it is known to use."""
    pending_hosts: list[str]
    """The running central hosts that have not yet opened their ports."""
    needs: list[ClientNeed]


class Clients(Reply):
    """The clients."""

    clients: list[Client]


class CertifiedClient(Client):
    """A client with its new certificate and the CA certificates, in PEM format."""

    certificate: str
    trusted: str
