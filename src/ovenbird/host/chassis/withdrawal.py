"""Stops a host from forwarding for its cluster. Open vSwitch keeps running: the host's own address may depend on it."""

from contextlib import suppress
from dataclasses import replace

from ovenbird.host.chassis.southbound.source import copy_spec, relay_spec
from ovenbird.host.chassis.startup_gate import KEY as FLOW_RESTORE_WAIT
from ovenbird.host.host_network.move import AddressMove
from ovenbird.host.host_network.rollback import moves_dir
from ovenbird.host.switch.daemons import ovn_controller
from ovenbird.model.cluster import INTEGRATION_BRIDGE, Cluster
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.process.command import run
from ovenbird.process.daemons import daemon

_OVN_PORTS = ("ovn-chassis-id", "ovn-localnet-port")
"""The external_ids keys of the tunnels and patch ports that ovn-controller creates."""


async def withdraw(cluster: Cluster, layout: Layout, *, deletes_chassis: bool) -> None:
    """Stop ovn-controller and delete its flows and ports, which would keep answering for the routers.

    Without `deletes_chassis`, SB is not changed, because the chassis may belong to another machine with this name.
    """
    controller = ovn_controller(cluster, layout)
    if deletes_chassis:
        controller = replace(controller, exit_command=("exit",))  # ovn-controller(8)
    for spec in (controller, relay_spec(cluster, layout), copy_spec(layout)):
        await daemon.stop_or_kill(spec)
    with suppress(OvenbirdError):  # without Open vSwitch, nothing is forwarded
        await run("ovs-ofctl", "--timeout=5", "del-flows", f"unix:{layout.openflow_socket(INTEGRATION_BRIDGE)}")
    vsctl = ("ovs-vsctl", "--timeout=5", "--no-wait", f"--db={layout.ovs_socket}")
    with suppress(OvenbirdError):
        commands = ["remove", "Open_vSwitch", ".", "other_config", FLOW_RESTORE_WAIT]
        for key in _OVN_PORTS:
            ports = await run(*vsctl, "--bare", "--columns=name", "find", "Port", f'external_ids:{key}!=""')
            commands += (word for port in ports.split() for word in ("--", "--if-exists", "del-port", port))
        await run(*vsctl, *commands)


async def revert_pending_moves(layout: Layout) -> None:
    """Undo the address moves that a stopped agent has not confirmed.

    Otherwise their watchdogs would record a failure up to a minute later, which the next agent would not retry.
    """
    for folder in sorted(moves_dir(layout).glob("*")):
        move = AddressMove(folder.name, layout, in_userspace=False)  # the rollback script exists already
        if move.is_pending:
            await move.revert()
