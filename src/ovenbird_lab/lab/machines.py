"""Further machines of the physical network. Each is a network namespace of the upstream host, and ends with it."""

from collections.abc import Sequence

from ovenbird_lab.lab import wiring
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Workload
from ovenbird_lab.lab.outside import BRIDGE, INTERFACE


def add_on_switch(lab: Lab, name: str, addresses: Sequence[str], *, vlan: int = 0) -> Workload:
    """Plug a machine into the external switch, at the port `x-NAME`. One in a VLAN shares the upstream host's trunk."""
    if vlan:
        _run(lab, f"ovs-vsctl add-port {BRIDGE} {name} tag={vlan} -- set Interface {name} type=internal")
    else:
        pair = wiring.VethPair(node=name, interface=name, switch=wiring.OUTSIDE_SWITCH)
        wiring.plug(lab.fabric.require_init(), [(pair, lab.outside.require_init())])
    return _create(lab, name, addresses)


def add_behind_upstream(lab: Lab, name: str, address: str, router_address: str) -> Workload:
    """Connect a machine to the upstream host, which routes for it. Both addresses have a prefix length."""
    _run(
        lab,
        f"ip link add to-{name} up type veth peer name {name}",
        f"ip {wiring.address_line(router_address, f'to-{name}')}",
        "echo 1 > /proc/sys/net/ipv4/ip_forward",
    )
    machine = _create(lab, name, [address])
    _run(lab, f"ip -n {name} route add default via {router_address.partition('/')[0]}")
    return machine


def _create(lab: Lab, name: str, addresses: Sequence[str]) -> Workload:
    _run(
        lab,
        f"ip netns add {name}",
        f"ip link set {name} netns {name}",
        f"ip -n {name} link set {name} name {INTERFACE} up",
        f"ip -n {name} link set lo up",
        f"ip netns exec {name} ethtool -K {INTERFACE} tx off",
        *(f"ip -n {name} {wiring.address_line(address, INTERFACE)}" for address in addresses),
    )
    return lab.outside.workload(name)


def _run(lab: Lab, *commands: str) -> None:
    lab.outside.run(["sh", "-ec", "\n".join(commands)]).checked(subject=lab.outside.name)
