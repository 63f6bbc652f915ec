"""The upstream host, named `outside`: the router of the physical network and the peer of all external traffic.

Untagged addresses are assigned to its interface. For tagged addresses it runs its own Open vSwitch, with a trunk port
and one access port per VLAN; the userspace datapath avoids the need for the 8021q module. This module must not affect a
node that runs an agent.
"""

from collections.abc import Sequence

from ovenbird.process.daemons import cpu_priority
from ovenbird_lab.lab import wiring
from ovenbird_lab.lab.node import Node
from ovenbird_lab.lab.topology import OutsideAddress

INTERFACE = "eth0"
BRIDGE = "br-trunk"
_START = """
set -eu
mkdir -p /run/openvswitch /var/log/openvswitch
[ -e /etc/openvswitch/conf.db ] || ovsdb-tool create /etc/openvswitch/conf.db /usr/share/openvswitch/vswitch.ovsschema
options="--no-chdir --pidfile --detach --log-file -vconsole:off"
ovsdb-server /etc/openvswitch/conf.db --remote=punix:/run/openvswitch/db.sock $options
ovs-vsctl --no-wait init
ovs-vswitchd $options
"""


def configure(node: Node, addresses: Sequence[OutsideAddress]) -> None:
    """Configure the addresses of the freshly booted upstream host."""
    untagged = [item.address for item in addresses if item.vlan is None]
    wiring.configure(node.require_init(), [(INTERFACE, untagged)])
    tagged: dict[int, list[str]] = {}
    for item in addresses:
        if item.vlan is not None:
            tagged.setdefault(item.vlan, []).append(item.address)
    if not tagged:
        return
    node.run(["sh", "-c", _START], timeout_s=30).checked(subject=node.name)
    # It stands for hardware. If it waited for a CPU behind the hosts' daemons, it would delay and drop their traffic.
    switch = node.daemon("vswitchd")
    cpu_priority.set_session_niceness(switch.pid, cpu_priority.SWITCH)
    cpu_priority.set_realtime(switch.pid, frozenset({"ovs-vswitchd"}))
    node.run(["ovs-vsctl", "--timeout=20", *_bridge(tagged, untagged)], timeout_s=30).checked(subject=node.name)
    # The kernel still receives the port's frames, and would answer ARP with a second MAC address.
    batch = [f"link set {INTERFACE} arp off"]
    if untagged:  # the interface is now a bridge port, so untagged traffic arrives on the bridge's own port
        batch.append(f"addr flush dev {INTERFACE}")
    for interface, values in [(BRIDGE, untagged), *((f"vlan{tag}", values) for tag, values in tagged.items())]:
        batch.extend(wiring.address_line(address, interface) for address in values)
        batch.append(f"link set {interface} up")
    wiring.in_network_of(node.require_init(), ["ip", "-batch", "-"], stdin="\n".join(batch) + "\n").checked(
        subject=node.name
    )


def _bridge(tagged: dict[int, list[str]], untagged: Sequence[str]) -> list[str]:
    command = ["--may-exist", "add-br", BRIDGE, "--", "set", "Bridge", BRIDGE, "datapath_type=netdev"]
    command += ["--", "--may-exist", "add-port", BRIDGE, INTERFACE]
    for tag in tagged:
        name = f"vlan{tag}"
        command += ["--", "--may-exist", "add-port", BRIDGE, name, f"tag={tag}"]
        command += ["--", "set", "Interface", name, "type=internal"]
    return command
