"""Attachments and guests."""

from __future__ import annotations

from typing import Literal, NotRequired

from pydantic import Field

from ovenbird.api.http.replies import Body, Force
from ovenbird.model.replies import Reply
from ovenbird.plan.workloads.inventory import Fault, State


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


class Connection(Reply, total=False):
    """How a workload is connected, as it was requested. `guest` and `foreign` were plugged in by other systems."""

    type: Literal["namespace", "interface", "guest", "foreign"]
    interface: str
    address: Literal["dhcp", "static"]


class WorkloadStatus(Reply, total=False):
    """The state of a workload; empty until its host reports it."""

    state: State
    address: str
    detail: str
    fault: Fault


class Placement(Reply):
    """A workload's host, connection and state."""

    node: str
    spec: Connection
    status: WorkloadStatus
    """Empty until the host reports it."""


class FloatingAddresses(Reply):
    """A floating IP."""

    name: str
    addresses: list[str]


class Attachment(Placement):
    """A port on a host."""

    port: str


class Workload(Attachment):
    """A port on a host, with its network and addresses if it is declared."""

    network: NotRequired[str]
    """Only a declared port has this key, `addresses` and `floating_ips`."""
    addresses: NotRequired[list[str]]
    floating_ips: NotRequired[list[FloatingAddresses]]


class Attachments(Reply):
    """The ports that Ovenbird has attached."""

    attachments: list[Workload]


class Guests(Reply):
    """The workloads that other systems have plugged in."""

    guests: list[Workload]
