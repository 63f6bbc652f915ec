"""Computes a chassis host's desired Open vSwitch configuration, and the steps that reconcile it. Pure.

Only our own bridges, ports and keys are compared. Others, such as ovn-controller's tunnels and patch ports or an
operator's settings, are never touched. A workload's port is removed only on explicit request, because a restarted agent
may not know about it yet.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum
from fnmatch import fnmatchcase

from ovenbird.model.addresses import derived_mac
from ovenbird.model.cluster import (
    INTEGRATION_BRIDGE,
    TUNNEL_BRIDGE_PREFIX,
    UNDERLAY_BRIDGE,
    Cluster,
    Host,
    provider_bridge,
    tunnel_bridge,
)
from ovenbird.plan.chassis.controller_settings import controller_settings
from ovenbird.plan.chassis.controller_start import KEEP_FLOWS, Stage, wait_before_clear_ms
from ovenbird.plan.objects.names import vlan_physnet

MARK = "ovenbird-port"
"""The external_ids key that tags a Port as ours. Its value gives the port's purpose."""
TO_VLANS, FROM_VLANS = "to-vlan-bridge", "to-provider-bridge"
"""The tags of the patch ports that join a provider bridge and its VLAN bridge."""
INTERNAL = "internal"
"""The tag of a bridge's own port that had to be recreated."""
STATIC_MARKS = frozenset({"uplink", "underlay", TO_VLANS})
"""The tags of ports that depend only on the cluster configuration."""
MAPPINGS = "ovn-bridge-mappings"
OWN_MAPPINGS = "ovenbird-mapped"
"""The external_ids key that lists the physical networks which the agent has mapped. Other mappings are not its own."""
OPENFLOW = "OpenFlow10"
"""The version that the agent speaks."""


class Datapath(Enum):
    """Where packets are switched."""

    SYSTEM = "system"
    """In the kernel."""
    NETDEV = "netdev"
    """In ovs-vswitchd itself."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WantedPort:
    """A port with its one interface."""

    name: str
    mark: str
    """Its ownership tag, such as `uplink` or `attachment:vm1`."""
    interface_ids: Mapping[str, str] = field(default_factory=dict)
    """external_ids of the Interface."""
    peer: str = ""
    """The other end, if this is a patch port."""
    mtu: int = 0
    """The MTU that the agent has given to a workload's interface."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WantedBridge:
    """A bridge with the ports that we manage."""

    name: str
    datapath: Datapath
    secure: bool = False
    """Drop all packets until a controller has installed flows."""
    mac: str = ""
    """The MAC address of the bridge's internal port; "" lets Open vSwitch choose."""
    not_mac: str = ""
    """A MAC address that the bridge must give up, because another interface now has it."""
    ports: tuple[WantedPort, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class WantedSwitch:
    """The desired Open vSwitch configuration of this host. A key with the value None must be absent."""

    external_ids: Mapping[str, str | None]
    bridges: tuple[WantedBridge, ...]
    absent: frozenset[str] = frozenset()
    """The tags of ports to remove."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PortView:
    """An existing port."""

    uuid: str
    mark: str
    interface_uuid: str
    interface_ids: Mapping[str, str]


@dataclass(frozen=True, slots=True, kw_only=True)
class BridgeView:
    """An existing bridge."""

    uuid: str
    datapath_type: str
    """Both "system" and "" mean the kernel datapath (ovs-vswitchd.conf.db(5))."""
    secure: bool
    mac: str
    ports: Mapping[str, PortView]
    lacks_own_port: bool = False
    protocols: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True, kw_only=True)
class SwitchView:
    """The current Open vSwitch configuration."""

    uuid: str
    """The UUID of the Open_vSwitch row; "" if the database is new."""
    external_ids: Mapping[str, str]
    bridges: Mapping[str, BridgeView]

    def bridge_of(self, port: str) -> str:
        """Return the bridge that has a port, or ""."""
        return next((name for name, bridge in self.bridges.items() if port in bridge.ports), "")


@dataclass(frozen=True, slots=True)
class SetKeys:
    """Set and remove keys of Open_vSwitch.external_ids."""

    set: Mapping[str, str]
    remove: frozenset[str]


@dataclass(frozen=True, slots=True)
class AddBridge:
    """Create a bridge with all of its ports."""

    bridge: WantedBridge


@dataclass(frozen=True, slots=True)
class SetBridge:
    """Correct the bridge columns that we manage."""

    uuid: str
    bridge: WantedBridge
    protocols: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class AddPort:
    """Add a port to an existing bridge."""

    bridge_uuid: str
    port: WantedPort


@dataclass(frozen=True, slots=True)
class SetInterface:
    """Set keys of an interface's external_ids."""

    interface_uuid: str
    keys: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class RemovePort:
    """Remove one of our ports that is no longer wanted."""

    bridge_uuid: str
    port_uuid: str
    name: str


@dataclass(frozen=True, slots=True)
class RemoveBridge:
    """Remove one of our bridges that is no longer needed."""

    uuid: str


SwitchStep = SetKeys | AddBridge | SetBridge | AddPort | SetInterface | RemovePort | RemoveBridge


def creates_link(step: SwitchStep) -> bool:
    """Return whether a bridge's own interface may be new after a step."""
    return isinstance(step, AddBridge | SetBridge) or (isinstance(step, AddPort) and step.port.mark == INTERNAL)


def routed_mac(physnet: str) -> str:
    """Return the gateways' MAC address on a routed physical network.

    It is the same on all gateways, because SB has only one MAC binding for the next hop.
    """
    return derived_mac("routed", physnet)


def vlan_bridge(physnet: str) -> str:
    """Return the name of the bridge for a physical network's VLAN Networks, which is patched to its provider bridge.

    They cannot share the provider bridge: Neutron rejects a chassis that maps one bridge twice.
    """
    return provider_bridge(vlan_physnet(physnet))


def managed_bridges(host: Host) -> set[str]:
    """Return br-int and the bridges of a host's uplinks and routed networks."""
    return {INTEGRATION_BRIDGE, *map(host.bridge, host.physnets), *map(vlan_bridge, host.uplinks)}


def localnet_patch(localnet: str) -> str:
    """Return ovn-controller's name for the end of a localnet port's patch that is not in br-int."""
    return f"patch-{localnet}-to-{INTEGRATION_BRIDGE}"


def parse_mappings(mappings: str) -> dict[str, str]:
    """Return the bridge of each physical network in `ovn-bridge-mappings`."""
    pairs = (pair.strip().partition(":") for pair in mappings.split(","))
    return {name: bridge for name, _, bridge in pairs if bridge}


def usable_protocols(protocols: Iterable[str], bridge: str) -> frozenset[str]:
    """Return a bridge's `protocols` with the versions of the agent and ovn-controller. An empty set allows all."""
    allowed = frozenset(protocols)
    needed = {OPENFLOW, "OpenFlow15" if bridge == INTEGRATION_BRIDGE else "OpenFlow13"}  # 1.0 has no bundles
    return allowed | needed if allowed else allowed


def wanted_switch(
    cluster: Cluster,
    host: Host,
    datapath: Datapath,
    *,
    underlay_bridge: str = UNDERLAY_BRIDGE,
    underlay_mac: str = "",
    attached: tuple[WantedPort, ...] = (),
    absent: frozenset[str] = frozenset(),
    southbound: str = "",
) -> WantedSwitch:
    """Return the desired Open vSwitch configuration of this host. `attached` are the workloads' ports.

    `underlay_bridge` has the host's cluster address, and therefore the MAC address of the original interface.
    `southbound` is ovn-controller's SB remote; "" selects all members.
    """
    bridges = [
        WantedBridge(name=INTEGRATION_BRIDGE, datapath=datapath, secure=True, ports=attached),
        *(
            WantedBridge(
                name=host.bridge(physnet),
                datapath=datapath,
                mac=underlay_mac if host.bridge(physnet) == underlay_bridge else "",
                not_mac=underlay_mac if host.bridge(physnet) != underlay_bridge else "",
                ports=(WantedPort(name=interface, mark="uplink"), _patch(physnet, vlan_physnet(physnet), TO_VLANS)),
            )
            for physnet, interface in sorted(host.uplinks.items())
        ),
        *(_wanted_vlan_bridge(physnet, datapath) for physnet in sorted(host.uplinks)),
        *(
            WantedBridge(name=provider_bridge(physnet), datapath=datapath, mac=routed_mac(physnet))
            for physnet in sorted(host.routed)
        ),
    ]
    if datapath is Datapath.NETDEV and host.underlay_interface:
        underlay = WantedPort(name=host.underlay_interface, mark="underlay")
        bridges.append(WantedBridge(name=UNDERLAY_BRIDGE, datapath=datapath, mac=underlay_mac, ports=(underlay,)))
    keys = _external_ids(cluster, host, datapath)
    if southbound:
        keys["ovn-remote"] = southbound
    return WantedSwitch(external_ids=keys, bridges=tuple(bridges), absent=absent)


def wanted_tunnel_bridge(interface: str) -> WantedBridge:
    """Return the bridge through which the userspace datapath reaches a separate tunnel network."""
    port = WantedPort(name=interface, mark="underlay")
    return WantedBridge(name=tunnel_bridge(interface), datapath=Datapath.NETDEV, ports=(port,))


def _wanted_vlan_bridge(physnet: str, datapath: Datapath) -> WantedBridge:
    patch = _patch(vlan_physnet(physnet), physnet, FROM_VLANS)
    return WantedBridge(name=vlan_bridge(physnet), datapath=datapath, ports=(patch,))


def _patch(here: str, there: str, mark: str) -> WantedPort:
    # Named like OVN's, so that an isolated gateway blocks it with them (`host.gateways.announcing.bridge_rules`).
    return WantedPort(name=f"patch-{here}-to-{there}", mark=mark, peer=f"patch-{there}-to-{here}")


def keeping_flows(wanted: WantedSwitch, host: Host) -> WantedSwitch:
    """Add the setting of `plan.chassis.controller_start`, as a host has it while ovn-controller runs."""
    wait_ms = wait_before_clear_ms(host, Stage.RUNNING)
    return replace(wanted, external_ids={**wanted.external_ids, KEEP_FLOWS: str(wait_ms) if wait_ms else None})


def _external_ids(cluster: Cluster, host: Host, datapath: Datapath) -> dict[str, str | None]:
    names = (*host.physnets, *map(vlan_physnet, host.uplinks))
    bridges = {**host.bridge_mappings, **{name: host.bridge(name) for name in names}}
    return {
        **controller_settings(cluster, host),
        "ovn-bridge": INTEGRATION_BRIDGE,
        "ovn-bridge-datapath-type": datapath.value if datapath is Datapath.NETDEV else None,
        MAPPINGS: _mappings_text(bridges),
        OWN_MAPPINGS: ",".join(sorted(bridges)) or None,
    }


def _mappings_text(bridges: Mapping[str, str]) -> str | None:
    return ",".join(f"{name}:{bridge}" for name, bridge in sorted(bridges.items())) or None


def _merged_mappings(wanted: WantedSwitch, view: SwitchView) -> str | None:
    """Return `ovn-bridge-mappings` with the entries that other systems, such as Incus, have added for their bridges."""
    present = view.external_ids.get(MAPPINGS, "")
    own = parse_mappings(wanted.external_ids[MAPPINGS] or "")
    own_bridges = {*own.values(), *(bridge.name for bridge in wanted.bridges)}
    mapped_before = view.external_ids.get(OWN_MAPPINGS, "").split(",")
    foreign = {
        physnet: bridge
        for physnet, bridge in parse_mappings(present).items()
        if physnet not in mapped_before and bridge not in own_bridges
    }
    merged = _mappings_text(foreign | own)
    has_same_entries = merged is not None and sorted(merged.split(",")) == sorted(present.split(","))
    return present if has_same_entries else merged


def plan_switch(wanted: WantedSwitch, view: SwitchView) -> tuple[SwitchStep, ...]:
    """Return the steps of one transaction; empty if nothing needs to change."""
    steps: list[SwitchStep] = []
    keys = dict(wanted.external_ids)
    if MAPPINGS in keys:
        keys[MAPPINGS] = _merged_mappings(wanted, view)
    set_keys = {key: value for key, value in keys.items() if value is not None and view.external_ids.get(key) != value}
    remove = frozenset(key for key, value in keys.items() if value is None and key in view.external_ids)
    if set_keys or remove or not view.uuid:
        steps.append(SetKeys(set_keys, remove))
    if MAPPINGS in set_keys:
        steps += _stranded_patches(parse_mappings(set_keys[MAPPINGS]), view)
    for bridge in wanted.bridges:
        present = view.bridges.get(bridge.name)
        if present is None:
            steps.append(AddBridge(bridge))
        else:
            steps += _bridge_steps(bridge, present)
    wanted_names = {bridge.name: {port.name for port in bridge.ports} for bridge in wanted.bridges}
    for name, present in view.bridges.items():
        if name not in wanted_names and _is_left_over(name, present, wanted):
            steps.append(RemoveBridge(present.uuid))
            continue
        steps += [
            RemovePort(present.uuid, port.uuid, port_name)
            for port_name, port in present.ports.items()
            if port.mark in wanted.absent or (port.mark in STATIC_MARKS and port_name not in wanted_names.get(name, ()))
        ]
    return tuple(steps)


def _stranded_patches(mappings: Mapping[str, str], view: SwitchView) -> list[SwitchStep]:
    """Remove OVN's patch ports from a bridge whose network gets another one: their names block the new ports."""
    before = parse_mappings(view.external_ids.get(MAPPINGS, ""))
    left = {bridge for name, bridge in before.items() if name in mappings} - set(mappings.values())
    return [
        RemovePort(view.bridges[bridge].uuid, port.uuid, name)
        for bridge in sorted(left & view.bridges.keys())
        for name, port in view.bridges[bridge].ports.items()
        if fnmatchcase(name, localnet_patch("*"))
    ]


def describe_steps(steps: Iterable[SwitchStep], view: SwitchView) -> str:
    """Describe what the steps change."""
    bridges = {bridge.uuid: name for name, bridge in view.bridges.items()}

    def word(step: SwitchStep) -> str:
        match step:
            case SetKeys():
                return f"settings {', '.join(sorted({*step.set, *step.remove}))}"
            case AddBridge() | SetBridge():
                return f"bridge {step.bridge.name}"
            case AddPort():
                return f"port {step.port.name} of {bridges.get(step.bridge_uuid, '')}"
            case RemovePort():
                return f"port {step.name} of {bridges.get(step.bridge_uuid, '')}"
            case RemoveBridge():
                return f"bridge {bridges.get(step.uuid, '')}"
        return f"settings {', '.join(sorted(step.keys))} of an interface"

    return ", ".join(dict.fromkeys(map(word, steps)))


def _is_left_over(name: str, present: BridgeView, wanted: WantedSwitch) -> bool:
    """Return whether an unwanted bridge is ours to remove: a VLAN bridge, or br-phy with the kernel datapath."""
    if any(port.mark == FROM_VLANS for port in present.ports.values()):
        return True
    is_system = any(bridge.datapath is Datapath.SYSTEM for bridge in wanted.bridges)
    others = [port for port_name, port in present.ports.items() if port_name != name and port.mark != "underlay"]
    return (name == UNDERLAY_BRIDGE or name.startswith(TUNNEL_BRIDGE_PREFIX)) and is_system and not others


def _bridge_steps(bridge: WantedBridge, present: BridgeView) -> list[SwitchStep]:
    steps: list[SwitchStep] = []
    wrong_mac = (bridge.mac and present.mac != bridge.mac) or (bridge.not_mac and present.mac == bridge.not_mac)
    # ovn-controller replaces an empty value with "system", so reverting that would cause an endless loop.
    wrong_datapath = (present.datapath_type or Datapath.SYSTEM.value) != bridge.datapath.value
    protocols = usable_protocols(present.protocols, bridge.name)
    if wrong_datapath or present.secure != bridge.secure or wrong_mac or protocols != present.protocols:
        steps.append(SetBridge(present.uuid, bridge, protocols))
    if present.lacks_own_port:
        steps.append(AddPort(present.uuid, WantedPort(name=bridge.name, mark=INTERNAL)))
    for port in bridge.ports:
        there = present.ports.get(port.name)
        if there is None:
            steps.append(AddPort(present.uuid, port))
            continue
        wrong = {key: value for key, value in port.interface_ids.items() if there.interface_ids.get(key) != value}
        if wrong:
            steps.append(SetInterface(there.interface_uuid, wrong))
    return steps
