"""The OpenFlow rules that the agent adds to a gateway's provider bridges.

    rule        priority      effect
    blocked     65000         drops all traffic from OVN: the gateway is isolated and ovn-controller has failed
    muted       64500         drops traffic from addresses that other gateways now serve (`plan.gateway_host.isolation`)
    suppressed  64001, 64000  forwards traffic from moving addresses without letting switches learn from it
    steered     64000         sends inbound traffic for moving addresses to OVN

A provider bridge learns MAC addresses from frames. During a planned move two gateways send with the router's MAC
address, so each bridge learns from the other's announcements that the router is behind the uplink. It would then drop
inbound traffic for up to half a second; the steering rule prevents that. Each late packet that the old gateway forwards
would also redirect the physical switches back to it, so its source is rewritten to the uplink's own MAC address.

All rules expire if the agent dies. The callers decide which addresses need them.
"""

from __future__ import annotations

import re
import time
from collections.abc import Collection, Iterable, Iterator

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.wire.openflow import change_flows, try_flows
from ovenbird.model.cluster import Host
from ovenbird.model.layout import Layout
from ovenbird.plan.gateway_host.announcing import Announcement
from ovenbird.process.command import run

BLOCKED, MUTED, SUPPRESSED, STEERED = "0x6f766973", "0x6f76696d", "0x6f766f75", "0x6f766969"
"""One cookie for each kind of rule."""
LIFETIME_S = 5
"""Longer than a move's pause (`host.gateways.planned_move`).

That is harmless: br-int drops steered traffic for routers that have left. Blocking and muting rules are renewed before
they expire.
"""
SUPPRESS_S = 3
"""If the agent dies, a router that stays here after all goes unannounced for this long."""
RENEW_S = 1.5
CHANGE_TIMEOUT_S = 2.0
"""Timeout for a flow change."""
SHOW_TIMEOUT_S = 5.0
STEER_FAILED = "bridge.not_led_in"
SUPPRESS_FAILED = "bridge.not_quiet"
_PATCH = re.compile(r"^\s*(\d+)\(patch-.*?\):", re.MULTILINE)


class BridgeRules:
    """The rules of one host. Failures of steering and suppression are logged; others raise `OvenbirdError`."""

    def __init__(self, host: Host, chassis: Chassis, layout: Layout) -> None:
        self._host = host
        self._chassis = chassis
        self._layout = layout
        self._steered: dict[Announcement, float] = {}
        """Steered address -> expiry (monotonic)."""
        self._matches: dict[str, set[str]] = {}
        """Bridge -> the matches of its muting flows."""
        self._renewed_s = 0.0
        self.muted: frozenset[tuple[str, str]] = frozenset()
        """The localnet port and MAC address of each muted address."""

    async def block_all(self) -> None:
        """Drop all traffic from OVN for `LIFETIME_S`."""
        for bridge in self._bridges():
            for port in _PATCH.findall(await run("ovs-ofctl", "show", self._target(bridge), timeout_s=SHOW_TIMEOUT_S)):
                flow = f"cookie={BLOCKED},priority=65000,hard_timeout={LIFETIME_S},in_port={port},actions=drop"
                await change_flows(self._layout, bridge, [f"add {flow}"], timeout_s=CHANGE_TIMEOUT_S)

    async def unblock_all(self) -> None:
        """Remove the rules that `block_all` added."""
        for bridge in self._bridges():
            await change_flows(self._layout, bridge, [f"delete cookie={BLOCKED}/-1"], timeout_s=CHANGE_TIMEOUT_S)

    async def mute(self, addresses: Collection[Announcement]) -> None:
        """Drop traffic from exactly these addresses. Call it repeatedly to keep the rules from expiring."""
        wanted, muted = self._from_routers(addresses), frozenset((one.localnet, one.mac) for one in addresses)
        now_s = time.monotonic()
        if (wanted, muted) == (self._matches, self.muted) and now_s - self._renewed_s < RENEW_S:
            return
        before, self._matches = self._matches, wanted
        # An address counts as muted until its rule is gone, so it is not announced before it can reply.
        self.muted |= muted
        for bridge in sorted(before.keys() | wanted.keys()):
            gone = before.get(bridge, set()) - wanted.get(bridge, set())
            lines = [f"delete_strict cookie={MUTED}/-1,priority=64500,{match}" for match in sorted(gone)]
            how = f"add cookie={MUTED},priority=64500,hard_timeout={LIFETIME_S}"
            lines += [f"{how},{match},actions=drop" for match in sorted(wanted.get(bridge, ()))]
            await change_flows(self._layout, bridge, lines, timeout_s=CHANGE_TIMEOUT_S)
        self._renewed_s = now_s
        self.muted = muted

    async def steer_inbound(self, addresses: Collection[Announcement]) -> None:
        """Send inbound traffic for these addresses to OVN for `LIFETIME_S`, regardless of MAC learning."""
        by_bridge: dict[str, set[str]] = {}
        for one in addresses:
            uplink = self._chassis.port_number(self._host.uplinks.get(one.physnet, ""))
            patch = self._chassis.patch_number(one.localnet)
            if uplink and patch:
                match = f"cookie={STEERED},priority=64000,hard_timeout={LIFETIME_S},in_port={uplink},dl_dst={one.mac}"
                by_bridge.setdefault(self._host.bridge(one.physnet), set()).add(f"add {match},actions=output:{patch}")
                self._steered[one] = time.monotonic() + LIFETIME_S
        await try_flows(self._layout, by_bridge, STEER_FAILED)

    async def stop_steering(self, gone: Collection[Announcement]) -> None:
        """Stop steering addresses that were deleted, because their network may get a different patch port."""
        now_s = time.monotonic()
        ended = [one for one in self._steered.keys() & set(gone) if self._steered.pop(one) > now_s]
        await self._delete(STEERED, "dl_dst", ended, STEER_FAILED)

    async def suppress_learning(self, addresses: Collection[Announcement]) -> None:
        """Keep forwarding for these addresses for `SUPPRESS_S`, but do not let switches or neighbors learn them."""
        by_bridge: dict[str, set[str]] = {}
        for one in addresses:
            by_bridge.setdefault(self._host.bridge(one.physnet), set()).update(self._suppression_flows(one))
        await try_flows(self._layout, by_bridge, SUPPRESS_FAILED)

    async def restore_learning(self, addresses: Collection[Announcement]) -> None:
        """Undo `suppress_learning` for these addresses."""
        await self._delete(SUPPRESSED, "dl_src", addresses, SUPPRESS_FAILED)

    def _suppression_flows(self, one: Announcement) -> Iterator[str]:
        uplink = self._host.uplinks.get(one.physnet, "")
        out, patch = self._chassis.port_number(uplink), self._chassis.patch_number(one.localnet)
        own = self._chassis.port_mac(uplink)
        if out and patch and own:
            match = f"cookie={SUPPRESSED},hard_timeout={SUPPRESS_S},in_port={patch},dl_src={one.mac}"
            protocol = "icmp6,icmp_type=136" if ":" in one.address else "arp"  # neighbor advertisement, or ARP
            yield f"add {match},priority=64001,{protocol},actions=drop"
            yield f"add {match},priority=64000,actions=mod_dl_src:{own},output:{out}"

    def _from_routers(self, addresses: Iterable[Announcement]) -> dict[str, set[str]]:
        found: dict[str, set[str]] = {}
        for one in addresses:
            if patch := self._chassis.patch_number(one.localnet):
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
        return f"unix:{self._layout.ovs_run / bridge}.mgmt"
