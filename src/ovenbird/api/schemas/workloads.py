"""Attachments and guests."""

from __future__ import annotations

from typing import Literal

from pydantic import Field

from ovenbird.api.schemas.base import Body, Force


class AttachmentSpec(Body):
    """How a workload is connected."""

    type: Literal["namespace", "interface"] = "namespace"
    interface: str = ""
    address: Literal["dhcp", "static"] = "dhcp"


class Attach(Body):
    """The port to attach, and its host."""

    port: str
    node: str
    spec: AttachmentSpec = Field(default_factory=AttachmentSpec)
    force: Force = False
