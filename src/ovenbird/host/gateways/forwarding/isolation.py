"""Gathers what the decision about isolation needs: the state of ovn-controller, and what the other gateways do.

Isolated gateways hear each other by multicast frames on their uplinks, or by ICMP through their BGP neighbors.
"""

import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import closing

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.chassis.southbound.rows import SouthboundRows
from ovenbird.host.chassis.southbound.source import Southbound
from ovenbird.host.gateways.announcing.announcer import Announcer
from ovenbird.host.gateways.probes.checks import GatewayHealthChecks
from ovenbird.host.wire.packet_socket import Link
from ovenbird.host.wire.routed_beacon import ISOLATED, RoutedBeacons
from ovenbird.host.wire.vlan_beacon import BeaconSocket
from ovenbird.model.addresses import derived_mac
from ovenbird.model.cluster import Host
from ovenbird.model.reports.facts import CONNECTED
from ovenbird.plan.gateway_host.announcing.schedule import lowest_vlans
from ovenbird.process.daemons.hang_detector import reply_of

POLL_S, ISOLATED_POLL_S = 0.5, 0.2
QUERY_TIMEOUT_S = 0.5
GROUP = bytes.fromhex("036f76626973")
"""A locally administered multicast address."""
_SENDER = slice(14, 20)


def _identifier(host: Host) -> bytes:
    return bytes.fromhex(derived_mac("isolated", host.name, host.address).replace(":", ""))


class IsolationBeacons:
    """The beacons of one gateway. A forged beacon can only make the gateway behave like stock OVN."""

    def __init__(self, host: Host, hosts: Iterable[Host], link: Callable[[str], Link]) -> None:
        self._link = link
        self.routed = RoutedBeacons(host.bgp, ISOLATED)
        self.link_addresses: dict[str, Sequence[str]] = {}
        """Gateway -> the addresses of its routed uplinks, from its last message."""
        self._host = host
        self._names = {_identifier(each): each.name for each in hosts}
        self._sockets: dict[str, BeaconSocket] = {}
        self.heard_s: dict[str, float] = {}
        """Host -> when its last beacon arrived (monotonic)."""

    def exchange(self, vlans: Mapping[str, int]) -> None:
        """Send a beacon on the given VLAN of each physical network, and read those of the others."""
        for physnet in vlans.keys() & self._host.uplinks.keys():
            try:
                if physnet not in self._sockets:
                    self._sockets[physnet] = BeaconSocket(self._link(physnet), GROUP)
                self._sockets[physnet].send(vlans[physnet], _identifier(self._host))
                for frame, _, ago_s in self._sockets[physnet].frames():
                    if name := self._names.get(frame[_SENDER]):
                        self.heard_s[name] = time.monotonic() - ago_s
            except OSError:  # the health checks report the uplink
                if (broken := self._sockets.pop(physnet, None)) is not None:
                    broken.close()
        if self._host.bgp is not None:
            names = {address: name for name, addresses in self.link_addresses.items() for address in addresses}
            self.heard_s |= {names[address]: time.monotonic() for address in self.routed.exchange(list(names))}

    def close(self) -> None:
        """Stop listening, and forget what was heard."""
        self.heard_s.clear()
        self.routed.close()
        while self._sockets:
            self._sockets.popitem()[1].close()


async def watch_isolation(
    host: Host,
    chassis: Chassis,
    southbound: Southbound,
    rows: SouthboundRows,
    announcer: Announcer,
    health: GatewayHealthChecks,
) -> None:
    """Watch until cancelled."""
    await chassis.settled.wait()
    forwarding = chassis.forwarding
    with closing(IsolationBeacons(host, chassis.cluster.hosts, chassis.bonds.link)) as beacons:
        while True:
            # The gateways exchange their addresses through the tunnels, and need them when those have failed.
            health.link_addresses = beacons.routed.own_addresses()
            beacons.link_addresses |= {name: one.link_addresses for name, one in health.peers.messages.items()}
            if forwarding.decision.is_isolated:
                chassis.observe_sessions()  # no change says that the server of conf.db has gone
            decided, follows_sb = forwarding.decision, None
            if decided.is_isolated:
                beacons.exchange(lowest_vlans(forwarding.seen.known))
                forwarding.observe(isolated_peers_s=dict(beacons.heard_s))
                follows_sb = await _follows_sb(chassis, southbound)
            else:
                beacons.close()
            may_be_stale = forwarding.seen.is_controller_bad or decided.rules.suppressed
            ports = rows.claimed_by_others(host.chassis_name) if may_be_stale else ()
            served = forwarding.seen.served if ports else ()
            forwarding.observe(
                follows_sb=follows_sb,
                isolated_peers_s=dict(beacons.heard_s),
                claimed_elsewhere=frozenset(one for one in served if announcer.gateway_port(one) in ports),
            )
            await forwarding.change_from(decided, ISOLATED_POLL_S if decided.is_isolated else POLL_S)


async def _follows_sb(chassis: Chassis, southbound: Southbound) -> bool:
    """Return whether ovn-controller responds and has a working SB connection.

    It takes ten seconds to notice an unresponsive member, and does nothing while a commit is pending there.
    """
    if not southbound.is_alive:
        return False
    return await reply_of(chassis.controller_spec, "connection-status", QUERY_TIMEOUT_S) == CONNECTED
