"""The fields of `cluster.yaml` with their types and bounds, as they are validated one by one.

What fields must be beside each other is checked in `cluster_file.py` and `cluster_bgp.py`. It must never hold a rule
that needs two fields.
"""

from __future__ import annotations

import re
from typing import Annotated, Any, Literal

from pydantic import AfterValidator, BaseModel, ConfigDict, Field

from ovenbird.model.addresses import parse_address
from ovenbird.model.cluster import GATEWAY_TIME_BOUNDS_S, Bfd, GatewayTimes
from ovenbird.model.names import Name

_INTERFACE = re.compile(r"[^\s/]{1,15}")
_DIRECTORY = re.compile(r"(/(?!\.\.?(/|$))[\w.+-]+)+")
_PASSWORD = re.compile(r"[ !#-~]{0,80}")
_RESERVED_ASNS = (23456, 65535)
"""AS_TRANS (RFC 6793) and the last number of two octets (RFC 7300)."""


def _checked_address(text: str) -> str:
    parse_address(text)
    return text


def _checked_interface(text: str) -> str:
    if not _INTERFACE.fullmatch(text) or text in (".", ".."):
        raise ValueError(f"{text!r} is not a network interface's name (1 to 15 characters, no '/' or space)")
    return text


def _checked_directory(text: str) -> str:
    if not _DIRECTORY.fullmatch(text):
        raise ValueError(f"{text!r} is not a directory as daemons take it: absolute, without spaces or '..'")
    return text


def _checked_asn(number: int) -> int:
    if number in _RESERVED_ASNS:
        raise ValueError(f"{number} is reserved and nobody's autonomous system; private ones are 64512 to 65534")
    return number


def _checked_password(text: str) -> str:
    if not _PASSWORD.fullmatch(text):
        raise ValueError("a password of BGP has at most 80 printable characters of ASCII, and no quotation mark")
    return text


Interface = Annotated[str, AfterValidator(_checked_interface)]
Asn = Annotated[int, Field(ge=1, le=4294967294), AfterValidator(_checked_asn)]


class Fields(BaseModel):
    """Unknown fields are errors."""

    model_config = ConfigDict(frozen=True, extra="forbid", use_attribute_docstrings=True)


class BfdFields(Fields):
    """Timers of BFD."""

    min_rx_ms: Annotated[int, Field(ge=10, le=60000)] = Bfd().min_rx_ms
    """Milliseconds between packets that this end takes"""
    min_tx_ms: Annotated[int, Field(ge=10, le=60000)] = Bfd().min_tx_ms
    """Milliseconds between packets that this end sends"""
    mult: Annotated[int, Field(ge=1, le=255)] = Bfd().mult
    """So many missing packets in a row mean that the other end is lost"""


def _bounded(name: str) -> Any:
    least, most = GATEWAY_TIME_BOUNDS_S[name]
    return Field(default=getattr(GatewayTimes(), name), ge=least, le=most)


class GatewayFields(Fields):
    """Times of gateways."""

    hold_down_s: int = _bounded("hold_down_s")
    """Seconds that a gateway which was unfit must be good; doubled with each relapse"""
    longest_hold_down_s: int = _bounded("longest_hold_down_s")
    """The most that this becomes"""
    lost_after_s: int = _bounded("lost_after_s")
    """A gateway that was not good for so many seconds comes last everywhere"""


class NeighborFields(Fields):
    """A router that is told by BGP."""

    address: Annotated[str, AfterValidator(_checked_address)]
    """The neighbor's IPv4 address, on a leg of this host"""
    asn: Asn
    """The neighbor's autonomous system"""
    password: Annotated[str, AfterValidator(_checked_password)] = ""
    """Password of the BGP session, which the neighbor has to be given as well"""


class BgpFields(Fields):
    """How a gateway routes to physical networks."""

    asn: Asn
    """This host's autonomous system"""
    physnets: tuple[Name, ...]
    """Physical networks that this host reaches by routing"""
    neighbors: tuple[NeighborFields, ...]
    """Routers that are told what this gateway carries, each with address and asn"""
    bfd: BfdFields | None = None
    """Timers of BFD to the neighbors; those of the tunnels when not given"""


class HostSettings(Fields):
    """What is said of a host, beside its name."""

    address: Annotated[str, AfterValidator(_checked_address)]
    """The host's underlay address"""
    roles: tuple[str, ...]
    """What the host is for: central, gateway, compute"""
    uplinks: dict[Name, Interface] = {}
    """Physical network: interface that leads there"""
    underlay_interface: Interface | Literal[""] = ""
    """Interface that the userspace datapath takes for tunnels; found by the address when not given"""
    zone: Name | Literal[""] = ""
    """Availability zone of the host"""
    weight: Annotated[int, Field(ge=1, le=100)] = 1
    """Of a gateway: how many routers it carries beside others"""
    bgp: BgpFields | None = None
    """Of a gateway: which physical networks it reaches by routing"""


class HostFields(HostSettings):
    """One host."""

    name: str
    """The host's name, as `hostname` prints it"""


class ClusterSettings(Fields):
    """What all hosts share."""

    datapath: Literal["auto", "system", "netdev"] = "auto"
    """The kernel's, userspace's, or the kernel's where it has the module openvswitch"""
    underlay_mtu: Annotated[int, Field(ge=1280, le=9216)] = 1500
    """MTU between the hosts"""
    election_timer_ms: Annotated[int, Field(ge=100, le=600000)] = 1000
    """The shortest time after which the databases elect another leader"""
    timers: Literal["conservative", "normal", "fast"] = "normal"
    """How soon a dead gateway is noticed"""
    bfd: BfdFields | None = None
    """Fixes the timers of BFD instead"""
    gateways: GatewayFields = GatewayFields()
    """Times after which gateways count as good, or as lost"""
    tls: Annotated[str, AfterValidator(_checked_directory)] = ""
    """Directory with the keys of each host"""
    unencrypted: tuple[Name, ...] = ()
    """Central hosts whose databases still speak plain TCP; `ovenbird cert encrypt` takes them off one by one"""
    databases: Literal["raft", "active-backup"] = "raft"
    """Whether a majority keeps the databases, or one host, followed by the others, under Pacemaker"""
    address: Annotated[str, AfterValidator(_checked_address)] | Literal[""] = ""
    """With active-backup: the address at which the active databases are found, whichever host has them"""
    load_balancer: bool = False
    """With active-backup: a load balancer of yours has that address, and finds the host that listens"""
    witness: Annotated[str, AfterValidator(_checked_address)] | Literal[""] = ""
    """With active-backup on two hosts: the machine that has the third vote; `ovenbird witness` sets it"""
    accepted_risk: Literal["", "two-actives"] = ""
    """With active-backup: that both of two hosts may become active, without a witness and without fences"""


class ClusterFields(ClusterSettings):
    """The whole file."""

    name: Name
    """Name of the cluster"""
    hosts: tuple[HostFields, ...]
    """The cluster's hosts, each with name, address and roles"""
