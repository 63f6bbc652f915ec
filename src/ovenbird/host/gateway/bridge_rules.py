"""The flows that this agent adds to a gateway's provider bridges: all of them, beside Open vSwitch's own.

| rule | for | what it does | priority |
|---|---|---|---|
| closed | a gateway that is cut off while its ovn-controller does not work | nothing of OVN leaves | 65000 |
| muted | addresses that others have by now (`plan.host.isolation`) | nothing leaves in their names | 64500 |
| quiet | addresses that a planned move is about to take away | packets leave, but teach nobody | 64001, 64000 |
| led in | addresses that a planned move moves | what comes for them is handed in | 64000 |

A provider bridge learns where a MAC address is from frames. While a router moves, two gateways send in its name, and
each one's bridge learns from the other's announcement that the router is outside: it would drop what comes in for it,
for up to half a second. So that is led in. And the one that still forwards what comes late would turn the physical
network back to itself with each frame, so it is quiet: its packets leave with the uplink's own address as their source.

All end by themselves if this agent does. Must never decide for whom they are needed.
"""

from __future__ import annotations

import re
import time
from collections.abc import Collection, Iterable, Iterator

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.wire.bridge_flows import change_flows, try_flows
from ovenbird.model.cluster import Host
from ovenbird.model.layout import Layout
from ovenbird.plan.host.announcing import Announcement
from ovenbird.plan.host.switch import provider_bridge
from ovenbird.process.command import run

BLOCKED, MUTED, SUPPRESSED, STEERED = "0x6f766973", "0x6f76696d", "0x6f766f75", "0x6f766969"
"""Cookies, one for each kind of rule."""
LIFETIME_S = 5
"""Longer than a move is held (`host.gateway.move_pause`): where nothing is carried any more, br-int drops what is led
in. Others are renewed in time."""
SUPPRESS_S = 3
"""If this agent dies: a router that stays here after all is not heard for that long."""
RENEW_S = 1.5
CHANGE_TIMEOUT_S = 2.0
"""How long a change may take."""
SHOW_TIMEOUT_S = 5.0
STEER_FAILED = "bridge.not_led_in"
SUPPRESS_FAILED = "bridge.not_quiet"
_PATCH = re.compile(r"^\s*(\d+)\(patch-.*?\):", re.MULTILINE)


class BridgeRules:
    """The rules of one host. What a move needs and cannot have is logged; the others raise `OvenbirdError`."""

    def __init__(self, host: Host, chassis: Chassis, layout: Layout) -> None:
        self._host = host
        self._chassis = chassis
        self._layout = layout
        self._steered: dict[Announcement, float] = {}
        """What frames are handed in for -> until when (monotonic)."""
        self._matches: dict[str, set[str]] = {}
        """Bridge -> what its flows match."""
        self._renewed_s = 0.0
        self.muted: frozenset[tuple[str, str]] = frozenset()
        """Localnet port and MAC address of what is muted."""

    async def block_all(self) -> None:
        """Let nothing of OVN out for `LASTS_S`."""
        for bridge in self._bridges():
            for port in _PATCH.findall(await run("ovs-ofctl", "show", self._target(bridge), timeout_s=SHOW_TIMEOUT_S)):
                flow = f"cookie={BLOCKED},priority=65000,hard_timeout={LIFETIME_S},in_port={port},actions=drop"
                await change_flows(self._layout, bridge, [f"add {flow}"], timeout_s=CHANGE_TIMEOUT_S)

    async def unblock_all(self) -> None:
        """Let all out again that `close` held back."""
        for bridge in self._bridges():
            await change_flows(self._layout, bridge, [f"delete cookie={BLOCKED}/-1"], timeout_s=CHANGE_TIMEOUT_S)

    async def mute(self, those: Collection[Announcement]) -> None:
        """Have nothing said for these, and for no others; to be repeated while it should last."""
        wanted, muted = self._from_routers(those), frozenset((one.localnet, one.mac) for one in those)
        now_s = time.monotonic()
        if (wanted, muted) == (self._matches, self.muted) and now_s - self._renewed_s < RENEW_S:
            return
        before, self._matches = self._matches, wanted
        # Who is no longer muted may be announced only when it may also answer.
        self.muted |= muted
        for bridge in sorted(before.keys() | wanted.keys()):
            gone = before.get(bridge, set()) - wanted.get(bridge, set())
            lines = [f"delete_strict cookie={MUTED}/-1,priority=64500,{match}" for match in sorted(gone)]
            how = f"add cookie={MUTED},priority=64500,hard_timeout={LIFETIME_S}"
            lines += [f"{how},{match},actions=drop" for match in sorted(wanted.get(bridge, ()))]
            await change_flows(self._layout, bridge, lines, timeout_s=CHANGE_TIMEOUT_S)
        self._renewed_s = now_s
        self.muted = muted

    async def steer_inbound(self, carried: Collection[Announcement]) -> None:
        """Have what comes for these handed in for `LASTS_S`, whatever the bridge has learnt."""
        by_bridge: dict[str, set[str]] = {}
        for one in carried:
            uplink = self._chassis.port_number(self._host.uplinks.get(one.physnet, ""))
            patch = self._chassis.patch_number(one.localnet)
            if uplink and patch:
                match = f"cookie={STEERED},priority=64000,hard_timeout={LIFETIME_S},in_port={uplink},dl_dst={one.mac}"
                by_bridge.setdefault(provider_bridge(one.physnet), set()).add(f"add {match},actions=output:{patch}")
                self._steered[one] = time.monotonic() + LIFETIME_S
        await try_flows(self._layout, by_bridge, STEER_FAILED)

    async def stop_steering(self, gone: Collection[Announcement]) -> None:
        """Lead nothing in for what is not declared any more: its network may get another patch port."""
        now_s = time.monotonic()
        ended = [one for one in self._steered.keys() & set(gone) if self._steered.pop(one) > now_s]
        await self._delete(STEERED, "dl_dst", ended, STEER_FAILED)

    async def suppress_learning(self, lost: Collection[Announcement]) -> None:
        """Teach nobody anything in the name of these for `QUIET_S`, and go on forwarding."""
        by_bridge: dict[str, set[str]] = {}
        for one in lost:
            by_bridge.setdefault(provider_bridge(one.physnet), set()).update(self._suppression_flows(one))
        await try_flows(self._layout, by_bridge, SUPPRESS_FAILED)

    async def restore_learning(self, again: Collection[Announcement]) -> None:
        """Take back what `quieten` did to these."""
        await self._delete(SUPPRESSED, "dl_src", again, SUPPRESS_FAILED)

    def _suppression_flows(self, one: Announcement) -> Iterator[str]:
        uplink = self._host.uplinks.get(one.physnet, "")
        out, patch = self._chassis.port_number(uplink), self._chassis.patch_number(one.localnet)
        own = self._chassis.port_mac(uplink)
        if out and patch and own:
            match = f"cookie={SUPPRESSED},hard_timeout={SUPPRESS_S},in_port={patch},dl_src={one.mac}"
            telling = "icmp6,icmp_type=136" if ":" in one.address else "arp"  # neighbor advertisement, or ARP
            yield f"add {match},priority=64001,{telling},actions=drop"
            yield f"add {match},priority=64000,actions=mod_dl_src:{own},output:{out}"

    def _from_routers(self, those: Iterable[Announcement]) -> dict[str, set[str]]:
        found: dict[str, set[str]] = {}
        for one in those:
            if patch := self._chassis.patch_number(one.localnet):
                found.setdefault(provider_bridge(one.physnet), set()).add(f"in_port={patch},dl_src={one.mac}")
        return found

    async def _delete(self, cookie: str, field: str, those: Iterable[Announcement], failed: str) -> None:
        by_bridge: dict[str, set[str]] = {}
        for one in those:
            by_bridge.setdefault(provider_bridge(one.physnet), set()).add(
                f"delete cookie={cookie}/-1,{field}={one.mac}"
            )
        await try_flows(self._layout, by_bridge, failed)

    def _bridges(self) -> list[str]:
        return [provider_bridge(physnet) for physnet in sorted(self._host.physnets)]

    def _target(self, bridge: str) -> str:
        return f"unix:{self._layout.ovs_run / bridge}.mgmt"
