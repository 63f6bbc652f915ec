"""Preflight check that the host's addresses can move from their interfaces to the OVS bridges."""

import asyncio
from pathlib import Path

from ovenbird.model.cluster import UNDERLAY_BRIDGE, Host, tunnel_bridge
from ovenbird.model.errors import Down, Problem
from ovenbird.plan.chassis.links import can_be_port, config_of, has_address
from ovenbird.process.command import run
from ovenbird.process.system.links import find_obstacles, has_addresses, read_state

_KERNEL_MODULE = Path("/sys/module/openvswitch")


def move_problems(own_interface: str, host: Host, datapath: str) -> list[Problem]:
    """Return the problems that would stop the agent. `own_interface` has the tunnel endpoint."""
    return asyncio.run(_problems(own_interface, host, datapath))


def is_userspace(datapath: str) -> bool:
    """Return whether a cluster's `datapath` setting selects the userspace datapath on this host."""
    return asyncio.run(_in_userspace(datapath))


def future_bridges(own_interface: str, host: Host, datapath: str) -> dict[str, str]:
    """Return the interfaces whose addresses the agent will move, each with its bridge."""
    return asyncio.run(_bridges(own_interface, host, datapath))


def switch_notes(host: Host, datapath: str) -> list[str]:
    """Return what users should know about a chassis whose agent is about to start: its datapath, and what moves."""
    state = asyncio.run(read_state())
    own_interface = next((name for name in state.links if has_address(config_of(state, name), host.endpoint)), None)
    moves = future_bridges(own_interface, host, datapath) if own_interface else {}
    note = f"{host.name} uses the kernel datapath"
    if is_userspace(datapath):
        note = f"{host.name} uses the userspace datapath, which is slower; see `ovenbird docs userspace-datapath`"
    return [
        note,
        *(
            f"the addresses of {name} move to the bridge {bridge}; firewall rules for {name} must now name {bridge}"
            for name, bridge in moves.items()
        ),
    ]


async def _problems(own_interface: str, host: Host, datapath: str) -> list[Problem]:
    state, in_userspace = await read_state(), await _in_userspace(datapath)
    return [
        problem
        for name, bridge in (await _bridges(own_interface, host, datapath)).items()
        for problem in await find_obstacles(state, name, bridge, in_userspace=in_userspace)
    ]


async def _bridges(own_interface: str, host: Host, datapath: str) -> dict[str, str]:
    state, in_userspace = await read_state(), await _in_userspace(datapath)
    bridges = {name: host.bridge(physnet) for physnet, name in host.uplinks.items()}
    if in_userspace and can_be_port(state.links[own_interface]):
        is_shared = has_address(config_of(state, own_interface), host.address) or not host.has_tunnel_network
        bridges.setdefault(own_interface, UNDERLAY_BRIDGE if is_shared else tunnel_bridge(own_interface))
    return {name: bridge for name, bridge in bridges.items() if await has_addresses(state, name)}


async def _in_userspace(datapath: str) -> bool:
    return datapath == "netdev" or (datapath == "auto" and not await _has_kernel_datapath())


async def _has_kernel_datapath() -> bool:
    if _KERNEL_MODULE.exists():
        return True
    try:
        await run("modprobe", "--dry-run", "openvswitch")
    except Down:
        return False
    return True
