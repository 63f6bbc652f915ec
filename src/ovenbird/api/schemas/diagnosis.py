"""Checks, packet traces and connectivity probes."""

from __future__ import annotations

from typing import Annotated, Literal, Self

from pydantic import Field, model_validator

from ovenbird.api.schemas.base import Body, DryRun, Query

PortNumber = Annotated[int, Field(ge=0, le=65535)]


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
