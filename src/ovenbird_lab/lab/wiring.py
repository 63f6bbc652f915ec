"""The lab's links and switches: Linux bridges in the fabric's network namespace, and one veth pair per link.

Each pair is created directly in the namespaces of its two ends, so nothing of a lab is ever visible in the host's
network namespace. The switch end is named after the node: `u-NODE` on the underlay switch and `x-NODE` on the external
switch. A gateway's routed link is a two-port switch, with `r-NODE` for the gateway and `o-NODE` for the upstream host.
This module must not touch links in the host's network namespace.
"""

import hashlib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from ovenbird.model.errors import OvenbirdError
from ovenbird_lab.lab import process
from ovenbird_lab.lab.process import Process
from ovenbird_lab.lab.topology import OUTSIDE, ROUTED_INTERFACE, RoutedLink

UNDERLAY_SWITCH = "underlay"
OUTSIDE_SWITCH = "outside"
TUNNEL_SWITCH, SECOND_SWITCH = "tunnels", "outside2"
_PORT_PREFIXES = {UNDERLAY_SWITCH: "u", OUTSIDE_SWITCH: "x", TUNNEL_SWITCH: "t", SECOND_SWITCH: "y"}
JOINT = "joint-out"
_TIMEOUT_S = 20.0


@dataclass(frozen=True, slots=True, kw_only=True)
class VethPair:
    """One link of a node: an interface in the node and a port on a switch."""

    node: str
    interface: str
    switch: str
    mtu: int = 1500
    end: str = ""
    """Name of the switch port, if it differs from the default for that switch."""

    @property
    def port(self) -> str:
        """Name of the switch port."""
        return self.end or f"{_PORT_PREFIXES[self.switch]}-{self.node}"

    @property
    def mac(self) -> str:
        """The MAC address of the node's interface. Like that of a real NIC, it is stable across power cycles."""
        digest = hashlib.sha256(f"{self.node} {self.interface}".encode()).digest()
        return ":".join(f"{octet:02x}" for octet in (0x02, *digest[:5]))  # 02: locally administered, unicast


def routed_link_veths(link: RoutedLink) -> tuple[VethPair, VethPair]:
    """Return the veth pairs of a routed link, for the gateway and for the upstream host.

    As in most data centers, there is a switch in between, so one end does not notice when the other loses carrier.
    """
    switch = routed_link_switch(link)
    return (
        VethPair(node=link.node, interface=ROUTED_INTERFACE, switch=switch, end=f"r-{link.node}"),
        VethPair(node=OUTSIDE, interface=link.interface, switch=switch, end=f"o-{link.node}"),
    )


def routed_link_switch(link: RoutedLink) -> str:
    """Return the name of a routed link's switch."""
    return f"s-{link.node}"


def in_network_of(init: Process, argv: Sequence[str], *, stdin: str = "") -> process.Completed:
    """Run a host command in a node's network namespace, without entering its other namespaces."""
    return process.run(["nsenter", "-t", str(init.pid), "-n", *argv], timeout_s=_TIMEOUT_S, stdin=stdin)


def build_switches(
    fabric: Process, links: Iterable[RoutedLink], *, joined: bool = False, has_bonds: bool = False
) -> None:
    """Create the switches in a new fabric namespace: underlay, tunnels, two external ones, and one per routed link.

    With `joined`, a veth pair bridges the underlay and external switches into one segment.
    """
    batch = ["link set lo up"]
    for switch in (*_PORT_PREFIXES, *map(routed_link_switch, links)):
        batch.append(f"link add {switch} type bridge forward_delay 0 mcast_snooping 0 stp_state 0")
        batch.append(f"link set {switch} mtu 9216 up")
    if joined:
        batch.append(f"link add joint mtu 9216 type veth peer name {JOINT} mtu 9216")
        batch += [f"link set joint master {UNDERLAY_SWITCH} up", f"link set {JOINT} master {OUTSIDE_SWITCH} up"]
    if has_bonds:
        batch.append("link add trunk mtu 9216 type veth peer name trunk2 mtu 9216")
        batch += [f"link set trunk master {OUTSIDE_SWITCH} up", f"link set trunk2 master {SECOND_SWITCH} up"]
    # The switches have no addresses and do no IP filtering. IPv6 in the fabric would only add background traffic.
    settings = (
        "for key in net/ipv6/conf/all/disable_ipv6 net/ipv6/conf/default/disable_ipv6; do"
        " [ ! -e /proc/sys/$key ] || echo 1 > /proc/sys/$key; done;"
        " for key in arptables iptables ip6tables; do file=/proc/sys/net/bridge/bridge-nf-call-$key;"
        " [ ! -e $file ] || echo 0 > $file; done; exec ip -batch -"
    )
    in_network_of(fabric, ["sh", "-c", settings], stdin=_lines(batch)).checked(subject="fabric")


def plug(fabric: Process, veths: Iterable[tuple[VethPair, Process]]) -> None:
    """Create the veth pairs from the fabric to the nodes' network namespaces. The node ends stay down."""
    ends = list(veths)
    batch = []
    for veth, init in ends:
        batch.append(
            f"link add {veth.port} mtu {veth.mtu} type veth"
            f" peer name {veth.interface} mtu {veth.mtu} address {veth.mac} netns {init.pid}"
        )
        batch.append(f"link set {veth.port} master {veth.switch} up")
    if batch:
        in_network_of(fabric, ["sh", "-c", _script([veth.port for veth, _ in ends])], stdin=_lines(batch)).checked()


def disconnect(fabric: Process, veths: Iterable[VethPair]) -> None:
    """Take switch ports down, which is much faster than deleting them. Missing ones are ignored."""
    if batch := [f"link set {veth.port} down" for veth in veths]:
        in_network_of(fabric, ["ip", "-force", "-batch", "-"], stdin=_lines(batch))


def unplug(fabric: Process, veths: Iterable[VethPair]) -> None:
    """Delete veth pairs. Missing ones are ignored, because they disappear with a dead node's namespace."""
    batch = [f"link del {veth.port}" for veth in veths]
    if batch:
        in_network_of(fabric, ["ip", "-force", "-batch", "-"], stdin=_lines(batch))


def configure(init: Process, interfaces: Sequence[tuple[str, Sequence[str]]]) -> None:
    """Bring up loopback and the given interfaces of a node, each with its addresses (`10.99.0.1/24`)."""
    batch = ["link set lo up"]
    for interface, addresses in interfaces:
        batch.append(f"link set {interface} up")
        batch.extend(address_line(address, interface) for address in addresses)
    in_network_of(init, ["sh", "-c", _script([name for name, _ in interfaces])], stdin=_lines(batch)).checked()


def address_line(address: str, interface: str) -> str:
    """Return the `ip -batch` line that adds an address. IPv6 addresses skip DAD, since they are known to be unique."""
    return f"addr add {address} dev {interface}" + (" nodad" if ":" in address else "")


def set_port(fabric: Process, port: str, *, up: bool) -> None:
    """Enable or disable a fabric port, so that the node's end gains or loses carrier."""
    in_network_of(fabric, ["ip", "link", "set", port, "up" if up else "down"]).checked(subject=port)


def ports(fabric: Process) -> dict[str, bool]:
    """Return the switches' ports and whether each is administratively up."""
    listing = in_network_of(fabric, ["ip", "-o", "link", "show", "type", "veth"]).checked(subject="fabric")
    result = {}
    for line in listing.stdout.splitlines():
        fields = line.split()
        if len(fields) < 3:
            raise OvenbirdError("cannot parse the output of `ip -o link`", evidence=line)
        result[fields[1].rstrip(":").partition("@")[0]] = "UP" in fields[2].strip("<>").split(",")
    return result


def underlay_ports(node: str) -> tuple[str, ...]:
    """Return a node's ports in the underlay and the tunnel network, and the one that stands in during a delay."""
    port, tunnels = (VethPair(node=node, interface="", switch=each).port for each in (UNDERLAY_SWITCH, TUNNEL_SWITCH))
    return port, f"d{port}", tunnels


def outside_ports(node: str) -> tuple[str, ...]:
    """Return a node's ports on the external switches. The second one reaches the upstream host through its trunk."""
    first, second = (VethPair(node=node, interface="", switch=each).port for each in (OUTSIDE_SWITCH, SECOND_SWITCH))
    return first, "trunk2" if node == OUTSIDE else second


def divert_port(fabric: Process, veth: VethPair) -> tuple[str, str]:
    """Detach a port from its switch and attach a substitute in its place. Idempotent.

    Returns two fabric interfaces. Relaying frames between them reconnects the node to the switch.
    """
    port, (inner, outer) = veth.port, (f"d{veth.port}", f"r{veth.port}")
    in_network_of(fabric, ["ip", "-force", "-batch", "-"], stdin=f"link del {inner}\n")
    batch = [
        f"link add {inner} mtu {veth.mtu} type veth peer name {outer} mtu {veth.mtu}",
        f"link set {inner} master {veth.switch} up",
        f"link set {outer} up",
        f"link set {port} nomaster",
    ]
    in_network_of(fabric, ["ip", "-batch", "-"], stdin=_lines(batch)).checked(subject=veth.node)
    return port, outer


def restore_port(fabric: Process, veth: VethPair) -> None:
    """Undo `divert_port`, even if it completed only partly."""
    batch = [f"link set {veth.port} master {veth.switch}", f"link del d{veth.port}"]
    in_network_of(fabric, ["ip", "-force", "-batch", "-"], stdin=_lines(batch))


def _script(interfaces: Sequence[str]) -> str:
    """Return a shell script that feeds its stdin to `ip -batch` and then disables checksum offload.

    The userspace datapath reads packets from a raw socket, so an offloaded checksum would never be filled in.
    """
    return " && ".join(["ip -batch -", *(f"ethtool -K {name} tx off >/dev/null" for name in interfaces)])


def _lines(batch: Sequence[str]) -> str:
    return "\n".join(batch) + "\n"
