"""Asks ovn-controller what it has downloaded, computed and installed. Calls raise `OvsdbError` or `OSError`."""

import re
from dataclasses import dataclass

from ovenbird.model.reports.facts import CONNECTED
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.daemon import DaemonSpec

IDLE_S = 5.0
"""A request waits for as long as ovn-controller computes, and this much longer."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Usage:
    """The reply to `memory/show`, which omits what is zero."""

    southbound_cells: int
    desired_flows_kb: int
    installed_flows_kb: int
    has_unconfirmed_flows: bool
    """Whether it has sent changes that ovs-vswitchd has not confirmed. It already counts them as installed."""

    @property
    def has_installed_flows(self) -> bool:
        """Whether it has replaced the flows of its predecessor."""
        return self.installed_flows_kb > 0

    @property
    def is_settled(self) -> bool:
        """Whether the switch should have exactly the flows, groups and meters that ovn-controller lists."""
        return self.has_installed_flows and not self.has_unconfirmed_flows


async def usage(controller: DaemonSpec) -> Usage:
    """Return the sizes of ovn-controller's tables."""
    reply = await daemon.appctl_patiently(controller, "memory/show", idle_s=IDLE_S)
    sizes = {name: int(size) for name, size in re.findall(r"(\S+):(\d+)", reply)}
    return Usage(
        southbound_cells=sizes.get("idl-cells-OVN_Southbound", 0),
        desired_flows_kb=sizes.get("ofctrl_desired_flow_usage-KB", 0),
        installed_flows_kb=sizes.get("ofctrl_installed_flow_usage-KB", 0),
        has_unconfirmed_flows=sizes.get("oflow_update_usage-KB", 0) > 0,
    )


async def is_connected(controller: DaemonSpec) -> bool:
    """Return whether ovn-controller is connected to SB."""
    return (await daemon.appctl_patiently(controller, "connection-status", idle_s=IDLE_S)).strip() == CONNECTED


async def can_reinstall(controller: DaemonSpec) -> bool:
    """Return whether a restart would bring the flows back: SB is reachable, and nobody has paused ovn-controller."""
    if not await is_connected(controller):
        return False
    return (await daemon.appctl_patiently(controller, "debug/status", idle_s=IDLE_S)).strip() == "running"


async def numbered(controller: DaemonSpec, kind: str) -> dict[int, str]:
    """Return what each OpenFlow "group" or "meter" of ovn-controller stands for."""
    listed = await daemon.appctl_patiently(controller, f"{kind}-table-list", idle_s=IDLE_S)
    return {int(key): name for name, key in re.findall(r"^(.*): (\d+)$", listed, re.M)}
