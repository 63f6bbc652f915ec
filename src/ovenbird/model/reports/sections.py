"""The sections of a host report about CPU pressure, tunnels, workloads, and what is changed or used up."""

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True, kw_only=True)
class Flap:
    """A BFD session that went down and came back up, as seen from one end."""

    peer: str
    at_s: float
    """Unix time in seconds."""
    waited_ms: int
    """The longest scheduling delay of ovs-vswitchd just before the flap, rounded to a bucket."""
    stolen_ms: int = 0
    """The longest CPU steal time by the hypervisor just before the flap, rounded to a bucket."""

    @property
    def late_ms(self) -> int:
        """The longest delay that BFD may have suffered from either cause."""
        return max(self.waited_ms, self.stolen_ms)


@dataclass(frozen=True, slots=True, kw_only=True)
class CpuPressureReport:
    """The CPU pressure on a host."""

    waited_ms: int = 0
    """The longest recent scheduling delay of ovs-vswitchd, rounded to a bucket (`plan.gateways.bfd_timers`)."""
    flaps: tuple[Flap, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class TunnelFault:
    """A tunnel in use that does not return full-size probes."""

    peer: str = ""
    path_mtu: int = 0
    """The largest outer IP packet that passes in both directions, rounded down to 10 bytes; 0 when none does."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TunnelsReport:
    """The tunnels of one chassis."""

    interface: str = ""
    """The underlay interface; "" when the host's address is not on an Ethernet interface."""
    interface_mtu: int = 0
    """0 when not known."""
    answers: bool = False
    """Whether this host has returned probes for so long that a peer's loss cannot stem from a restart here."""
    unmeasured: str = ""
    """Why tunnels have not been probed for longer than the grace period."""
    faults: tuple[TunnelFault, ...] = field(default_factory=tuple)
    """Limited to a fixed number of faults."""
    silent: tuple[str, ...] | None = None
    """All hosts that return no probes. None from the compute hosts of a large cluster.

    Older agents report it only with a tunnel network.
    """
    has_address: bool | None = None
    """Whether the host has its separate tunnel address."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BondReport:
    """The members of one bond."""

    up: tuple[str, ...] = field(default_factory=tuple)
    down: tuple[str, ...] = field(default_factory=tuple)
    active: str = ""
    """The active member, if the mode has one."""
    bridge: str = ""
    """The bridge of an Open vSwitch bond; "" for a Linux bond."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkloadsReport:
    """The workloads of one chassis. SB lists those that are bound, and `HostFacts.stray_guests` those that are not."""

    plugged: int = 0
    """The number of live interfaces in br-int that name a logical port."""
    flapping: tuple[str, ...] = field(default_factory=tuple)
    """Ports in `stray_guests` that keep losing their binding."""
    once_bound: tuple[str, ...] = field(default_factory=tuple)
    """Ports in `stray_guests` that have been bound at some time since the guest was plugged in."""
    stopped: tuple[str, ...] = field(default_factory=tuple)
    """Ports that are still bound to an interface whose device is gone."""
    unattached: tuple[str, ...] = field(default_factory=tuple)
    """Attachments that the agent has failed to set up for a long time, unless the cause is a stopped machine."""
    kept: tuple[str, ...] = field(default_factory=tuple)
    """Attachments that the agent keeps plugged in although the databases were recreated without them."""
    dead: Mapping[str, str] = field(default_factory=dict)
    """Port -> why the interface that names it cannot pass packets, and after "; " the remedy."""
    not_copied: Mapping[str, str] = field(default_factory=dict)
    """Port that migrates here, or recently did -> why its connections were not copied."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HostFinding:
    """Something that may stop traffic, and that the agent leaves as it is."""

    message: str = ""
    command: str = ""
    """The shell command that undoes it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UsageReport:
    """The use of what the workloads of one chassis share. Shares are rounded down to 5 %."""

    conntrack_percent: int = 0
    conntrack_max: int = 0
    top_user: str = ""
    """Who has the most entries, once there are many."""
    snat_percent: Mapping[str, int] = field(default_factory=dict)
    """Router -> the share of source ports that it uses for its busiest destination."""
    snat_users: Mapping[str, str] = field(default_factory=dict)
    """Router -> that destination, and the workload with the most connections to it."""
    limit_percent: Mapping[str, int] = field(default_factory=dict)
    """Kind/name -> the share of its `max_connections` that it uses."""
    copp_drops: Mapping[str, int] = field(default_factory=dict)
    """Kind/name -> the packets that control plane protection has dropped in the last two minutes."""
