"""The OpenFlow rules that the agent adds to a gateway's provider bridges.

    rule        priority      effect
    blocked     65000         drops all traffic from OVN: the gateway is isolated and ovn-controller has failed
    muted       64500         drops traffic from addresses that other gateways now serve
    (`plan.gateway_host.forwarding.isolation`) suppressed  64001, 64000  forwards traffic from moving addresses without
    letting switches learn from it steered     64000         sends inbound traffic for moving addresses to OVN

A provider bridge learns MAC addresses from frames. During a planned move two gateways send with the router's MAC
address, so each bridge learns from the other's announcements that the router is behind the uplink. It would then drop
inbound traffic for up to half a second; the steering rule prevents that. Each late packet that the old gateway forwards
would also redirect the physical switches back to it, so its source is rewritten to the uplink's own MAC address.

All rules expire if the agent dies. `plan.gateway_host.forwarding.decision` decides which addresses need them.
"""

import asyncio
import logging
import re
import time
from collections.abc import Collection, Iterable, Iterator, Set

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.openflow.connection import change_flows, try_flows
from ovenbird.model.cluster import Host
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.plan.gateway_host.announcing.schedule import Announcement
from ovenbird.plan.gateway_host.forwarding.decision import Rules
from ovenbird.process.command import run

BLOCKED, MUTED, SUPPRESSED, STEERED = "0x6f766973", "0x6f76696d", "0x6f766f75", "0x6f766969"
"""One cookie for each kind of rule."""
LIFETIME_S = 5
"""Rules are renewed before they expire. Steering is left to expire: br-int drops traffic for routers that have left."""
SUPPRESS_S = 3
"""The lifetime of a suppression rule. If the agent dies, a router that stays here goes unannounced for this long."""
RENEW_S = 1.5
POLL_S = 0.5
"""Dropping rules follow new patch ports within this time."""
CHANGE_TIMEOUT_S = 2.0
"""Timeout for a flow change."""
SHOW_TIMEOUT_S = 5.0
BLOCK_FAILED = "isolation.not_silenced"
STEER_FAILED = "bridge.not_led_in"
SUPPRESS_FAILED = "bridge.not_quiet"
_PATCH = re.compile(r"^\s*(\d+)\(patch-.*?\):", re.MULTILINE)

_log = logging.getLogger(__name__)


class BridgeRules:
    """The rules of one host."""

    def __init__(self, host: Host, chassis: Chassis, layout: Layout) -> None:
        self._host = host
        self._chassis = chassis
        self._layout = layout
        self._steered: dict[Announcement, float] = {}
        """Steered address -> expiry (monotonic)."""
        self._matches: dict[str, set[str]] = {}
        """Bridge -> the matches of its muting flows."""
        self._muted_s = self._suppressed_s = 0.0
        """When all muting rules, and all suppression rules, were last written (monotonic)."""
        self._applied = Rules()
        self._known: frozenset[Announcement] = frozenset()
        self._is_blocked = False
        self._writing = asyncio.Lock()

    async def run(self) -> None:
        """Apply the forwarding decision until cancelled."""
        await self._chassis.settled.wait()
        forwarding = self._chassis.forwarding
        while True:
            await self.apply()
            has_drops = self._applied.is_blocked or self._applied.muted or self._is_blocked or self._matches
            await forwarding.until(
                lambda decision: decision.rules != self._applied or forwarding.seen.known is not self._known,
                POLL_S if has_drops or self._applied.suppressed or self._applied.steered else None,
            )

    async def apply(self) -> None:
        """Return once the bridges have the rules of the current decision. Failures are logged."""
        async with self._writing:
            before, wanted = self._applied, self._chassis.forwarding.decision.rules
            self._applied, self._known = wanted, self._chassis.forwarding.seen.known
            try:
                await self._drop(wanted)
            except OvenbirdError as error:
                _log.error(BLOCK_FAILED, extra={"error": str(error)})
            soon_s = time.monotonic() + LIFETIME_S / 2
            lasting = {one for one in before.steered if self._steered.get(one, 0.0) > soon_s}
            await self._steer_inbound(wanted.steered - lasting)
            await self._stop_steering()
            await self._delete(SUPPRESSED, "dl_src", before.suppressed - wanted.suppressed, SUPPRESS_FAILED)
            await self._suppress_learning(wanted.suppressed, before.suppressed)

    async def _drop(self, wanted: Rules) -> None:
        if wanted.is_blocked:
            self._is_blocked = True
            await self._block_all()
        await self._mute(wanted.muted)
        if self._is_blocked and not wanted.is_blocked:
            self._is_blocked = False
            for bridge in self._bridges():
                await change_flows(self._layout, bridge, [f"delete cookie={BLOCKED}/-1"], timeout_s=CHANGE_TIMEOUT_S)

    async def _block_all(self) -> None:
        """Drop all traffic from OVN for `LIFETIME_S`."""
        for bridge in self._bridges():
            for port in _PATCH.findall(await run("ovs-ofctl", "show", self._target(bridge), timeout_s=SHOW_TIMEOUT_S)):
                flow = f"cookie={BLOCKED},priority=65000,hard_timeout={LIFETIME_S},in_port={port},actions=drop"
                await change_flows(self._layout, bridge, [f"add {flow}"], timeout_s=CHANGE_TIMEOUT_S)

    async def _mute(self, addresses: Collection[Announcement]) -> None:
        """Drop traffic from exactly these addresses. Call it repeatedly to keep the rules from expiring."""
        wanted, now_s = self._from_routers(addresses), time.monotonic()
        if wanted == self._matches and now_s - self._muted_s < RENEW_S:
            return
        before, self._matches = self._matches, wanted
        for bridge in sorted(before.keys() | wanted.keys()):
            gone = before.get(bridge, set()) - wanted.get(bridge, set())
            lines = [f"delete_strict cookie={MUTED}/-1,priority=64500,{match}" for match in sorted(gone)]
            how = f"add cookie={MUTED},priority=64500,hard_timeout={LIFETIME_S}"
            lines += [f"{how},{match},actions=drop" for match in sorted(wanted.get(bridge, ()))]
            await change_flows(self._layout, bridge, lines, timeout_s=CHANGE_TIMEOUT_S)
        self._muted_s = now_s

    async def _steer_inbound(self, addresses: Collection[Announcement]) -> None:
        """Send inbound traffic for these addresses to OVN for `LIFETIME_S`, regardless of MAC learning."""
        by_bridge: dict[str, set[str]] = {}
        for one in addresses:
            uplinks = filter(None, map(self._chassis.ports.number, self._chassis.bonds.members(one.physnet)))
            patch = self._chassis.ports.patch_number(one.localnet)
            for uplink in uplinks if patch else ():
                match = f"cookie={STEERED},priority=64000,hard_timeout={LIFETIME_S},in_port={uplink},dl_dst={one.mac}"
                by_bridge.setdefault(self._host.bridge(one.physnet), set()).add(f"add {match},actions=output:{patch}")
                self._steered[one] = time.monotonic() + LIFETIME_S
        await try_flows(self._layout, by_bridge, STEER_FAILED)

    async def _stop_steering(self) -> None:
        """Stop steering addresses that were deleted, because their network may get a different patch port."""
        now_s = time.monotonic()
        steered = {one: until_s for one, until_s in self._steered.items() if until_s > now_s}
        self._steered = {one: until_s for one, until_s in steered.items() if one in self._known}
        ended = steered.keys() - self._steered.keys()
        await self._delete(STEERED, "dl_dst", ended, STEER_FAILED)

    async def _suppress_learning(self, wanted: Set[Announcement], before: Set[Announcement]) -> None:
        """Keep forwarding for these addresses, but do not let switches or neighbors learn them. Call it repeatedly."""
        now_s = time.monotonic()
        if is_due := now_s - self._suppressed_s >= RENEW_S or not before:
            self._suppressed_s = now_s
        by_bridge: dict[str, set[str]] = {}
        for one in wanted if is_due else wanted - before:
            by_bridge.setdefault(self._host.bridge(one.physnet), set()).update(self._suppression_flows(one))
        await try_flows(self._layout, by_bridge, SUPPRESS_FAILED)

    def _suppression_flows(self, one: Announcement) -> Iterator[str]:
        uplink = next(iter(self._chassis.bonds.members(one.physnet)), "")
        out, patch = self._chassis.ports.number(uplink), self._chassis.ports.patch_number(one.localnet)
        own = self._chassis.ports.mac(uplink)
        if out and patch and own:
            match = f"cookie={SUPPRESSED},hard_timeout={SUPPRESS_S},in_port={patch},dl_src={one.mac}"
            protocol = "icmp6,icmp_type=136" if ":" in one.address else "arp"  # neighbor advertisement, or ARP
            yield f"add {match},priority=64001,{protocol},actions=drop"
            yield f"add {match},priority=64000,actions=mod_dl_src:{own},output:{out}"

    def _from_routers(self, addresses: Iterable[Announcement]) -> dict[str, set[str]]:
        found: dict[str, set[str]] = {}
        for one in addresses:
            if patch := self._chassis.ports.patch_number(one.localnet):
                found.setdefault(self._host.bridge(one.physnet), set()).add(f"in_port={patch},dl_src={one.mac}")
        return found

    async def _delete(self, cookie: str, field: str, addresses: Iterable[Announcement], failed: str) -> None:
        by_bridge: dict[str, set[str]] = {}
        for one in addresses:
            by_bridge.setdefault(self._host.bridge(one.physnet), set()).add(
                f"delete cookie={cookie}/-1,{field}={one.mac}"
            )
        await try_flows(self._layout, by_bridge, failed)

    def _bridges(self) -> list[str]:
        return [self._host.bridge(physnet) for physnet in sorted(self._host.physnets)]

    def _target(self, bridge: str) -> str:
        return f"unix:{self._layout.openflow_socket(bridge)}"
