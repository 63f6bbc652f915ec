"""Stops an isolated gateway, or one without a working ovn-controller, from answering for other gateways' addresses.

An isolated gateway is blocked completely if its ovn-controller cannot release its routers. Otherwise only the addresses
that it does not serve are muted, until it sees the other gateways again. Traffic from the routers is dropped on the
provider bridge, by flows that expire if the agent dies. The host's other traffic is not affected.
`ovenbird.plan.gateway_host.isolation` makes the decisions.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Collection
from contextlib import closing

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.chassis.southbound import Southbound
from ovenbird.host.chassis.southbound_rows import SouthboundRows
from ovenbird.host.gateways.announcer import Announcer
from ovenbird.host.gateways.bridge_rules import BridgeRules
from ovenbird.host.gateways.isolation_beacons import IsolationBeacons
from ovenbird.host.switch.database import bfd_interfaces
from ovenbird.model.cluster import Host
from ovenbird.model.errors import OvenbirdError
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.gateway_host.announcing import Announcement, lowest_vlans
from ovenbird.plan.gateway_host.isolation import (
    STALE_AFTER_S,
    Isolation,
    are_all_isolated,
    evaluate,
    is_isolated,
    muted,
    stale_addresses,
)
from ovenbird.process.daemons import daemon

_log = logging.getLogger(__name__)


class StaleFlows:
    """Tracks the stale flows that a dead or hung ovn-controller has left on this gateway.

    Until ovn-controller works again, which can take long in a crash loop, these flows keep answering and forwarding for
    routers that are now active elsewhere. Those addresses must be muted. Addresses that no other gateway claims are
    never muted: a gateway that forwards without ovn-controller is better than none.
    """

    def __init__(self, name: str, rows: SouthboundRows, announcer: Announcer, works: Callable[[], bool]) -> None:
        """`works` returns whether this host's ovn-controller is believed to be working."""
        self._name = name
        self._rows = rows
        self._announcer = announcer
        self._works = works
        self._since_s: dict[Announcement, float] = {}
        """Address -> when another gateway claimed it (monotonic)."""

    def addresses_to_mute(self) -> frozenset[Announcement]:
        """Return the addresses that must be muted."""
        now_s = time.monotonic()
        works = self._works()
        ports = frozenset() if works else self._rows.claimed_by_others(self._name)
        served = self._announcer.served if ports else frozenset()
        elsewhere = {one for one in served if self._announcer.gateway_port(one) in ports}
        self._since_s = stale_addresses(served, elsewhere, works, self._since_s, now_s)
        return frozenset(one for one, since_s in self._since_s.items() if now_s - since_s >= STALE_AFTER_S)


BLOCKED = "isolation.silenced"
RELEASED = "isolation.released"
RESTRICTED = "isolation.wary"
UNRESTRICTED = "isolation.trusting"
STALE_FLOWS = "isolation.left_behind"
BLOCK_FAILED = "isolation.not_silenced"
POLL_S = 0.5
RECOVERY_POLL_S = 0.1
QUERY_TIMEOUT_S = 0.5


def bfd_sessions(chassis: Chassis) -> dict[str, bool | None]:
    """Return the BFD session states by peer; empty while the startup gate, which has its own logic, is closed."""
    replica = chassis.replica
    if replica is None or not replica.synced or chassis.held:
        return {}
    found: dict[str, bool | None] = {}
    for remote, interface in bfd_interfaces(replica):
        peer = chassis.host_of(remote)
        up = {"up": True, "down": False, "init": False}.get(str(interface["bfd_status"].get("state")))
        found[peer] = True if found.get(peer) else up
    return found


class IsolationGuard:
    """Detects the isolation of one gateway, and applies the resulting rules."""

    def __init__(
        self,
        host: Host,
        chassis: Chassis,
        southbound: Southbound,
        announcer: Announcer,
        rules: BridgeRules,
        gateways: Collection[Host],
        stale_flows: StaleFlows,
    ) -> None:
        """`announcer` knows which addresses this host serves. `gateways` are all gateways of the cluster."""
        self._stale_flows = stale_flows
        self._chassis = chassis
        self._southbound = southbound
        self._announcer = announcer
        self._rules = rules
        self._gateways = {each.name for each in gateways} - {host.name}
        self._beacons = IsolationBeacons(host, gateways)
        self._known = Isolation()
        self._muted: frozenset[Announcement] = frozenset()
        self._served: frozenset[Announcement] = frozenset()

    @property
    def is_blocked(self) -> bool:
        """Whether all of OVN's traffic to the provider networks must be blocked."""
        return self._known.blocked

    async def run(self) -> None:
        """Watch until cancelled."""
        await self._chassis.settled.wait()
        with closing(self._beacons):
            while True:
                await self._check()
                await asyncio.sleep(RECOVERY_POLL_S if self._known.recovering else POLL_S)

    async def _check(self) -> None:
        # A gateway whose only peer has failed is not isolated.
        sessions = {} if self._southbound.failed_peer else bfd_sessions(self._chassis)
        works = None
        if is_isolated(sessions) or self._known.restricted:
            self._beacons.exchange(lowest_vlans(self._announcer.known))
            works = await self._controller_works()
        else:
            self._beacons.close()
        fresh = self._southbound.on_members
        before, now_s = self._known, time.monotonic()
        is_shared = are_all_isolated(sessions, self._gateways, self._beacons.heard_s, now_s)
        now = self._known = evaluate(sessions, self._gateways, works, before, now_s, fresh=fresh, is_shared=is_shared)
        try:
            if now.blocked:
                await self._rules.block_all()
            stale = self._stale_flows.addresses_to_mute()
            if stale or now.restricted or now.alone_since_s is not None or self._rules.muted:
                await self._mute(now, stale)
            if before.blocked and not now.blocked:
                await self._rules.unblock_all()
        except OvenbirdError as error:
            _log.error(BLOCK_FAILED, extra={"error": str(error)})
        if now.blocked != before.blocked:
            _log.warning(BLOCKED if now.blocked else RELEASED)
            self._announcer.wake()
        if now.restricted != before.restricted:
            _log.info(RESTRICTED if now.restricted else UNRESTRICTED, extra={"addresses": len(self._muted)})

    async def _mute(self, now: Isolation, stale: frozenset[Announcement]) -> None:
        """Mute addresses that were not served in both this check and the previous one: flows may be ahead of BFD."""
        known, served = self._announcer.known, self._announcer.served
        steady, self._served = served & self._served, served
        self._muted = muted(known, steady, self._muted, now)
        to_mute = self._muted | stale
        if to_mute or self._rules.muted:
            before = self._rules.muted
            await self._rules.mute(to_mute)
            if self._rules.muted != before:
                self._announcer.wake()
                if stale:
                    _log.warning(STALE_FLOWS, extra={"addresses": len(stale)})

    async def _controller_works(self) -> bool:
        """Return whether ovn-controller responds and has a working SB connection.

        It takes ten seconds to notice an unresponsive member, and does nothing while a commit is pending there.
        """
        if not self._southbound.is_alive:
            return False
        try:
            status = await daemon.appctl(self._chassis.controller_spec, "connection-status", timeout_s=QUERY_TIMEOUT_S)
        except (OvsdbError, OSError):
            return False
        return status.strip() == "connected"
