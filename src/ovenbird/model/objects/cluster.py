"""The fields of `cluster.yaml`, with their types and bounds.

Each field is validated on its own. Rules that involve several fields are in `model.manifests.cluster_file`.
"""

import re
from collections.abc import Callable
from functools import partial
from typing import Annotated, Any, Literal

from pydantic import AfterValidator, BaseModel, ConfigDict, Field

from ovenbird.model.addresses import parse_address, parse_mac
from ovenbird.model.cluster import GATEWAY_BOUNDS, MAX_PROBE_MS, SB_PROBE_MS, Bfd, GatewaySettings
from ovenbird.model.input.spellings import Spelling
from ovenbird.model.names import Name, Physnet
from ovenbird.model.objects.spec import since

MAX_TIMER_MS = 2**31 - 1
"""ovn-controller reads its timers as C integers."""
_INTERFACE = re.compile(r"[^\s/]{1,15}")
_DIRECTORY = re.compile(r"(/(?!\.\.?(/|$))[\w.+-]+)+")
_PASSWORD = re.compile(r"[ !#-~]{0,80}")
_BRIDGE = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,14}")
_OVN_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]*")
_CMS_OPTION = re.compile(r"[!-+\--~]{1,255}")
_RESERVED_ASNS = (23456, 65535)
"""AS_TRANS (RFC 6793) and the last 16-bit AS number (RFC 7300)."""


def _checked_address(text: str) -> str:
    parse_address(text)
    return text


def _checked_address_or_empty(text: str) -> str:
    return text and _checked_address(text)


def _checked_interface(text: str) -> str:
    if not _INTERFACE.fullmatch(text) or text in (".", ".."):
        raise ValueError(f"{text!r} is not a valid network interface name (1 to 15 characters, no '/' or space)")
    return text


def _checked_bridge(text: str) -> str:
    if not _BRIDGE.fullmatch(text):
        raise ValueError(f"{text!r} is not a valid bridge name (1 to 15 letters, digits, '_', '-' and '.')")
    return text


def _checked_ovn_name(text: str) -> str:
    if text and not _OVN_NAME.fullmatch(text):
        raise ValueError(f"{text!r} is not a valid name; use letters, digits, '_', '-' and '.'")
    return text


def _checked_cms_option(text: str) -> str:
    if not _CMS_OPTION.fullmatch(text):
        raise ValueError(f"{text!r} is not a valid CMS option; write KEY or KEY=VALUE, without spaces and commas")
    if text == "enable-chassis-as-gw":
        raise ValueError(f"{text!r} follows from the role gateway; give the host that role instead")
    return text


def _checked_directory(text: str) -> str:
    if not _DIRECTORY.fullmatch(text):
        raise ValueError(f"{text!r} is not a valid directory; use an absolute path without spaces or '..'")
    return text


def _checked_asn(number: int) -> int:
    if number in _RESERVED_ASNS:
        raise ValueError(f"AS number {number} is reserved; private AS numbers are 64512 to 65534")
    return number


def checked_password(text: str) -> str:
    """Return a BGP password that BIRD can take. Raises `ValueError`."""
    if not _PASSWORD.fullmatch(text):
        raise ValueError("a BGP password must have at most 80 printable ASCII characters and no double quote")
    return text


Interface = Annotated[str, AfterValidator(_checked_interface)]
Bridge = Annotated[str, AfterValidator(_checked_bridge)]
OvnName = Annotated[str, AfterValidator(_checked_ovn_name)]
Asn = Annotated[int, Field(ge=1, le=4294967294), AfterValidator(_checked_asn)]


class Fields(BaseModel):
    """Base model that rejects unknown fields."""

    model_config = ConfigDict(frozen=True, extra="forbid", use_attribute_docstrings=True)


class BfdFields(Fields):
    """BFD timers."""

    min_rx_ms: Annotated[int, Field(ge=10, le=60000)] = Bfd().min_rx_ms
    """Minimum interval between received BFD packets, in milliseconds."""
    min_tx_ms: Annotated[int, Field(ge=10, le=60000)] = Bfd().min_tx_ms
    """Minimum interval between transmitted BFD packets, in milliseconds."""
    mult: Annotated[int, Field(ge=1, le=255)] = Bfd().mult
    """Number of consecutive missed packets after which the peer is declared down."""


def _bounded(name: str, field: Callable[..., Any] = Field) -> Any:
    least, most = GATEWAY_BOUNDS[name]
    return field(default=getattr(GatewaySettings(), name), ge=least, le=most)


class GatewayFields(Fields):
    """Timers and limits of gateways."""

    hold_down_s: int = _bounded("hold_down_s")
    """Seconds that a failed gateway must stay healthy until it counts as recovered. Doubles with each new failure."""
    longest_hold_down_s: int = _bounded("longest_hold_down_s")
    """Upper limit of the doubled hold-down time, in seconds."""
    lost_after_s: int = _bounded("lost_after_s")
    """Seconds after which a gateway that has not been healthy gets the lowest priority wherever it is a standby."""
    arp_frames_per_s: int = _bounded("arp_frames_per_s", partial(since, "0.2.0"))
    """ARP and neighbor discovery frames per second that an idle gateway may send on each uplink."""
    move_on_loss: bool = since("0.2.0", False, strict=True)
    """Whether routers leave a gateway that loses some of their packets. Set it only if no link is ever full."""
    prepare_takeover: bool = since("0.3.0", True, strict=True)
    """Whether a standby holds the flows of its routers ready, so that a failover does not wait for ovn-controller."""


class NeighborFields(Fields):
    """A BGP neighbor: an upstream router to which the gateway advertises routes."""

    address: Annotated[str, AfterValidator(_checked_address)]
    """IPv4 address of the neighbor, in a subnet that this host is directly connected to."""
    asn: Asn
    """AS number of the neighbor."""
    password: Annotated[str, AfterValidator(checked_password)] = ""
    """TCP MD5 password of the session. Put a new one in /etc/ovenbird/bgp-passwords/ADDRESS on the gateway instead."""


class BgpFields(Fields):
    """BGP settings of a gateway that reaches physical networks by routing."""

    asn: Asn
    """AS number of this host."""
    physnets: tuple[Physnet, ...]
    """Physical networks that this host reaches by routing instead of through an uplink."""
    neighbors: tuple[NeighborFields, ...]
    """Upstream routers to advertise routes to, each with address and asn."""
    bfd: BfdFields | None = None
    """BFD timers for the BGP sessions. Defaults to the BFD timers of the tunnels."""


class HostSettings(Fields):
    """The settings of a host, except its name."""

    address: Annotated[str, AfterValidator(_checked_address)]
    """IPv4 address of the host for database connections and the API, and by default for tunnels."""
    tunnel_address: Annotated[str, AfterValidator(_checked_address_or_empty)] = since("0.2.0", "")
    """IPv4 address of the host in a separate tunnel network. Defaults to `address`."""
    roles: tuple[Annotated[str, Spelling.KEYWORD], ...]
    """Roles of the host: one or more of central, gateway and compute."""
    uplinks: dict[Physnet, Interface] = {}
    """Maps each physical network to the host interface that is connected to it, e.g. {ext: eth1}."""
    underlay_interface: Interface | Literal[""] = ""
    """Interface that the userspace datapath uses for tunnels. Defaults to the interface that has `address`."""
    zone: Name | Literal[""] = ""
    """Availability zone of the host."""
    weight: Annotated[int, Field(ge=1, le=100)] = 1
    """For a gateway: its share of the active routers, relative to the other gateways."""
    bgp: BgpFields | None = None
    """For a gateway: BGP settings for the physical networks that it reaches by routing."""
    chassis: OvnName = since("0.2.0", "", max_length=64)
    """OVN chassis name (`system-id`). Defaults to the host's name, and is fixed once the host has joined."""
    hostname: OvnName = since("0.2.0", "", max_length=253)
    """Hostname of the chassis in SB, by which Neutron and Nova know the host. Defaults to the host's name."""
    bridges: dict[Physnet, Bridge] = since("0.2.0", {})
    """Names of the uplinks' provider bridges, e.g. {ext: br-ex}. The default is br-PHYSNET."""
    bridge_mappings: dict[Physnet, Bridge] = since("0.2.0", {})
    """Additional entries for `ovn-bridge-mappings`. Ovenbird neither creates nor checks these bridges."""
    cms_options: tuple[Annotated[str, AfterValidator(_checked_cms_option)], ...] = since("0.2.0", ())
    """Additional entries for `ovn-cms-options`, e.g. [enable-chassis-as-extport-host]."""
    chassis_macs: dict[Physnet, Annotated[str, AfterValidator(parse_mac)]] = since("0.2.0", {})
    """Entries for `ovn-chassis-mac-mappings`. They replace the addresses that Ovenbird derives."""
    monitor_all: bool = since("0.2.0", False)
    """`ovn-monitor-all`. It is always on for a gateway."""
    sb_probe_ms: int = since("0.2.0", SB_PROBE_MS, ge=0, le=MAX_TIMER_MS)
    """`ovn-remote-probe-interval`: ovn-controller's inactivity probe for SB. 0 disables it."""
    wait_before_clear_ms: int = since("0.2.0", 0, ge=0, le=MAX_TIMER_MS)
    """`ovn-ofctrl-wait-before-clear`: how long a restarted ovn-controller keeps the existing flows."""


class HostFields(HostSettings):
    """One host."""

    name: str
    """Name of the host, as printed by `hostname`."""


class ClusterSettings(Fields):
    """Cluster-wide settings."""

    datapath: Literal["auto", "system", "netdev"] = "auto"
    """Open vSwitch datapath: "system" (kernel), "netdev" (userspace), or "auto" (kernel if its module is available)."""
    underlay_mtu: Annotated[int, Field(ge=1280, le=9216)] = 1500
    """MTU of the network that carries the tunnels. With `ipsec`, that network needs 37 bytes more."""
    election_timer_ms: Annotated[int, Field(ge=100, le=600000)] = 1000
    """Raft election timer in milliseconds: the minimum time before the databases elect a new leader."""
    inactivity_probe_ms: Annotated[int, Field(ge=0, le=MAX_PROBE_MS)] = since("0.2.0", 0)
    """With Raft: the minimum inactivity probe of the NB and SB servers, in milliseconds."""
    timers: Literal["conservative", "normal", "fast"] = "normal"
    """BFD timer preset, which determines how quickly a failed gateway is detected."""
    bfd: BfdFields | None = None
    """Explicit BFD timers, which override `timers`."""
    gateways: GatewayFields = GatewayFields()
    """Timers that determine when a gateway counts as recovered or lost."""
    tls: Annotated[str, AfterValidator(_checked_directory)] = ""
    """Directory with the TLS keys and certificates. The path is the same on every host."""
    unencrypted: tuple[Name, ...] = ()
    """Central hosts whose databases still use plain TCP. `ovenbird cert encrypt` converts them one at a time."""
    databases: Literal["raft", "active-backup"] = "raft"
    """Database HA mode: "raft" (majority quorum) or "active-backup" (one active host, managed by Pacemaker)."""
    address: Annotated[str, AfterValidator(_checked_address)] | Literal[""] = ""
    """With active-backup: the virtual IP of the databases, which follows the active host."""
    load_balancer: bool = False
    """With active-backup: whether your own load balancer holds `address` and forwards to the active host."""
    witness: Annotated[str, AfterValidator(_checked_address)] | Literal[""] = ""
    """With active-backup on two hosts: the address of the witness (quorum device). Set by `ovenbird host witness`."""
    accepted_risk: Literal["", "two-actives"] = ""
    """With active-backup: "two-actives" accepts the risk of split brain on two hosts without a witness or fencing."""
    manage_foreign_routers: bool = since("0.2.0", False)
    """Whether Ovenbird fails over, drains and moves the routers of other systems, such as Neutron and Incus."""
    connection_replication: Literal["planned", "continuous", "off"] = since("0.2.0", "planned")
    """When gateways copy connection state to each other: before "planned" moves, "continuous" too, or "off"."""
    ipsec: Literal["off", "keys", "sending", "on"] = since("0.2.0", "off")
    """Whether tunnels are encrypted. Set by `ovenbird ipsec`, which passes through "keys" and "sending"."""


class ClusterFields(ClusterSettings):
    """The complete cluster file."""

    name: Name
    """Name of the cluster."""
    hosts: tuple[HostFields, ...]
    """The hosts of the cluster, each with name, address and roles."""
