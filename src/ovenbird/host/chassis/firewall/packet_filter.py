"""Keeps the host's IP stack isolated from forwarded traffic when the firewall is reloaded or a link is replaced."""

import asyncio
import logging

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.chassis.firewall.provider_ports import ProviderPorts
from ovenbird.host.switch.link import has_interface, keep_in_userspace, replaced_interfaces
from ovenbird.model.cluster import Host
from ovenbird.model.layout import Layout
from ovenbird.plan.chassis.switch import Datapath, vlan_bridge
from ovenbird.process.agent_state import repair_pause
from ovenbird.process.command import run
from ovenbird.process.system.ruleset import RulesetMonitor

FILTER_RESTORED = "filter.restored"
PORT_REOPENED = "switch.port_reopened"
POLL_S = 2.0

_log = logging.getLogger(__name__)


async def keep_packet_filter(host: Host, layout: Layout, chassis: Chassis) -> None:
    """Run until cancelled."""
    await chassis.settled.wait()
    bridges = (*map(host.bridge, host.uplinks), *map(vlan_bridge, host.uplinks))
    provider_ports = ProviderPorts((name for name in bridges if name not in chassis.addresses.bridges), host.address)
    with RulesetMonitor() as changes:
        while True:
            await chassis.follow_uplinks()
            is_changed = changes.has_changed()
            has_answered_arp = await provider_ports.reconcile(is_filtered=not is_changed)
            if chassis.datapath is Datapath.NETDEV:
                if is_changed and (lost := await keep_in_userspace(*filter(has_interface, chassis.interfaces()))):
                    _log.warning(FILTER_RESTORED, extra={"interfaces": lost})
                    has_answered_arp = True
                await _reopen_ports(layout, chassis)
            if has_answered_arp:
                await chassis.announce_addresses()
            await asyncio.sleep(POLL_S)


async def _reopen_ports(layout: Layout, chassis: Chassis) -> None:
    """Delete the ports of replaced interfaces, so that the reconciliation adds them again."""
    replaced = set(replaced_interfaces(chassis.interfaces())).difference(chassis.bond_members())
    for name in filter(chassis.ports.number, replaced):
        if chassis.is_in_service and not repair_pause.is_active:
            _log.warning(PORT_REOPENED, extra={"interface": name})
            await run("ovs-vsctl", f"--db={layout.ovs_socket}", "--if-exists", "del-port", name)
