"""A guest with a VLAN trunk, for kernels without VLAN interfaces: a bridge of Open vSwitch tags its frames."""

from collections.abc import Mapping


def plug_trunk(parent: str, vlans: Mapping[str, int]) -> str:
    """Return a script that connects interfaces to a parent port, each with its VLAN or with 0 for untagged frames."""
    bridge = f"t-{parent}"
    access = (f"-- add-port {bridge} {name} {f'tag={vlan}' if vlan else 'trunks=0'}" for name, vlan in vlans.items())
    return f"""
        ip link add {bridge}-a up type veth peer name {bridge}-b; ip link set {bridge}-b up
        ovs-vsctl add-br {bridge} -- set Bridge {bridge} datapath_type="$(ovs-vsctl get Bridge br-int datapath_type)" \\
            -- add-port {bridge} {bridge}-b {" ".join(access)} \\
            -- add-port br-int {bridge}-a -- set Interface {bridge}-a external_ids:iface-id={parent}
    """


def unplug_trunk(parent: str) -> str:
    """Return a script that undoes `plug_trunk`, if that has run."""
    return (
        f"ovs-vsctl --if-exists del-port t-{parent}-a -- --if-exists del-br t-{parent}; ip link del t-{parent}-a || :"
    )
