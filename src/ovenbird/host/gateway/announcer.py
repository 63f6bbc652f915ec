"""Announces on the physical networks what this gateway carries: at once when it takes it, repeatedly, and for good.

OVN announces by itself, a second later; without this process everything works as with stock OVN. Frames enter the
provider bridge where routers' own packets do, so the bridge learns from them as well: ovs-vswitchd otherwise notes an
address that came back from another gateway only with its next statistics, up to half a second late, and drops what
comes in for it meanwhile. A stale announcement is worse than none: right before each sending it is made sure that this
host answers for the address at that moment.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.chassis.southbound_rows import SouthboundRows
from ovenbird.host.gateway.admission_flows import AdmissionFlows
from ovenbird.host.gateway.bridge_rules import BridgeRules
from ovenbird.host.gateway.next_hop_confirmation import NextHopConfirmation
from ovenbird.host.wire.announcement import frame
from ovenbird.host.wire.openflow import Connection
from ovenbird.model.cluster import Host
from ovenbird.model.errors import Unavailable
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import Row
from ovenbird.plan.declared.rows import ANNOUNCED6
from ovenbird.plan.host.announcing import (
    REANNOUNCE_OFFSETS_S,
    Announcement,
    Binding,
    Owner,
    Schedule,
    ServedAddresses,
    announcements,
)
from ovenbird.plan.host.switch import INTEGRATION_BRIDGE, provider_bridge

if TYPE_CHECKING:
    from ovenbird.host.gateway.routed import Routed

ANNOUNCED = "announce.taken"
UNSENT = "announce.not_sent"
BATCH_SIZE = 256
"""Frames sent before other work of this process gets its turn."""
RETRY_S = 0.1
SUPPRESS_S = 2.5
"""What is still carried so long after it should have been lost is announced again."""
WITHDRAW_DELAY_S = 0.05
"""A route goes so long after others were to begin with it: they are told of this gateway's silence only then."""

_log = logging.getLogger(__name__)


class Announcer:
    """Announces what one host carries."""

    def __init__(
        self,
        host: Host,
        chassis: Chassis,
        layout: Layout,
        rows: SouthboundRows,
        trusted: Callable[[], bool],
        early: Callable[[], bool],
        outside: NextHopConfirmation,
        rules: BridgeRules,
    ) -> None:
        """Take in whom to ask.

        `trusted`: whether the flows say what is carried; those of an ovn-controller that hangs do not. `early`: whether
        hosts still send to the gateway that carried before, so that answers should go there as well.
        """
        self._host = host
        self._chassis = chassis
        self._layout = layout
        self._rows = rows
        self._trusted = trusted
        self._is_early = early
        self._confirmation = outside
        self._rules = rules
        self._routed: Routed | None = None
        self._has_read = False
        self._woken = asyncio.Event()
        self._known: Mapping[Announcement, Owner] = {}
        self._schedule = Schedule()
        self._admission = AdmissionFlows(layout.ovs_run / f"{INTEGRATION_BRIDGE}.mgmt", self._woken.set)
        self._bridges: dict[str, Connection] = {}
        self._steered: frozenset[Announcement] = frozenset()
        self._suppressed: dict[Announcement, float] = {}
        """What others announce now -> when this gateway speaks of it again, if it still carries it (monotonic)."""

    @property
    def known(self) -> frozenset[Announcement]:
        """All that this host would announce if it carried it."""
        return frozenset(one for one in self._known if one.physnet in self._host.physnets)

    @property
    def served(self) -> frozenset[Announcement]:
        """What this host answers for, by the flows that there are."""
        return frozenset(one for one in self.known if self._admission.admits(self._known[one].answering))

    @property
    def active(self) -> dict[Announcement, Owner]:
        """The addresses of the routers that are active here and not muted, distributed floating IPs included."""
        return {
            one: owner
            for one, owner in self._known.items()
            if self._admission.admits(owner.gateway) and (one.localnet, one.mac) not in self._rules.muted
        }

    @property
    def unknown_reason(self) -> str:
        """Why it is not known which routers are active here; "" if it is."""
        if not self._admission.is_connected:
            return f"the flows of {INTEGRATION_BRIDGE} cannot be read"
        return "" if self._has_read else "its agent has not read SB"

    def announce_again(self, those: Collection[Announcement]) -> None:
        """Announce these once more, if this host still answers for them."""
        if those:
            self._schedule.send_now(time.monotonic(), those)
            self._woken.set()

    def gateway_port(self, one: Announcement) -> str:
        """Return the router port whose active gateway answers for a known address; "" for a distributed one."""
        owner = self._known[one]
        return "" if owner.is_distributed else owner.port

    def wake(self) -> None:
        """See again what is carried, and announce what is new."""
        self._woken.set()

    def repeat(self) -> None:
        """Announce once more what was taken lately: only now is it this gateway's alone."""
        self._steered = frozenset()
        self._schedule.restart_recent(time.monotonic())
        self._confirmation.reconfirm()
        self._woken.set()

    async def steer_inbound(self) -> None:
        """Have what comes for all that this host carries handed in while others announce it as well."""
        await self._rules.steer_inbound(self._announceable())

    async def suppress(self, macs: Collection[str]) -> None:
        """Tell nobody outside of these addresses any more: another gateway does, and this one is about to lose them."""
        lost = [one for one in self._known if one.mac in macs]
        await self._rules.suppress_learning(lost)
        self._suppressed |= dict.fromkeys(lost, time.monotonic() + SUPPRESS_S)
        self._woken.set()

    async def run(self, routed: Routed | None = None) -> None:
        """Announce until cancelled.

        `routed` tells of what is on physical networks that this host routes to: there are no frames to tell by.
        """
        self._routed = routed
        await self._chassis.settled.wait()
        async with asyncio.TaskGroup() as group:
            group.create_task(self._admission.run())
            group.create_task(self._confirmation.run())
            group.create_task(self._watch_addresses())
            group.create_task(self._announce())
            group.create_task(self._reannounce())

    async def _watch_addresses(self) -> None:
        """Keep what is to be announced that of SB; while SB is away, what it was at last."""
        async for replica in self._rows.changes("Port_Binding", "Datapath_Binding"):
            keys = {uuid: row["tunnel_key"] for uuid, row in replica.table("Datapath_Binding").items()}
            known = announcements([_binding(row, keys) for row in replica.table("Port_Binding").values()])
            self._has_read = self._has_read or replica.synced
            if known != self._known:
                gone, self._known = self._known.keys() - known.keys(), known
                self._woken.set()
                await self._rules.stop_steering(gone)

    async def _announce(self) -> None:
        while True:
            now_s = time.monotonic()
            held = self._announceable()
            await self._end_suppression(held)
            self._confirmation.set_served(held)
            if self._routed is not None:
                held = self._on_uplinks(held)
                routes = self._announceable() - held - self._handed_over(now_s)
                self._routed.set_served(
                    ServedAddresses(addresses=routes, is_known=self._has_read and self._admission.is_followed)
                )
            new = self._schedule.set_addresses(held - self._suppressed.keys(), now_s)
            if new:
                _log.info(ANNOUNCED, extra={"addresses": len(new), "first": min(new).address})
            if self._schedule.next_s <= now_s:
                await self._send()
            handed_s = (
                at_s
                for until_s in self._suppressed.values()
                if (at_s := until_s - SUPPRESS_S + WITHDRAW_DELAY_S) > now_s
            )
            next_s = min((self._schedule.next_s, *self._suppressed.values(), *handed_s))
            await self._until_woken(max(0.0, next_s - time.monotonic()))

    async def _end_suppression(self, held: frozenset[Announcement]) -> None:
        """End the silence about what is lost, and about what stays here after all: others have announced that."""
        now_s = time.monotonic()
        ended = {one for one, until_s in self._suppressed.items() if one not in held or until_s <= now_s}
        if ended:
            await self._rules.restore_learning(ended)
            for one in ended:
                del self._suppressed[one]

    async def _reannounce(self) -> None:
        """Announce all again whenever another gateway was lost or is back: it may have announced the same."""
        while True:
            await self._confirmation.peers_changed.wait()
            began_s = time.monotonic()
            self._confirmation.peers_changed.clear()
            for offset_s in REANNOUNCE_OFFSETS_S:
                await asyncio.sleep(max(0.0, began_s + offset_s - time.monotonic()))
                self._schedule.send_now(time.monotonic())
                self._woken.set()
                if self._confirmation.peers_changed.is_set():
                    break

    async def _until_woken(self, timeout_s: float) -> None:
        self._woken.clear()
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._woken.wait()

    def _announceable(self) -> frozenset[Announcement]:
        return frozenset(one for one in self.served if (one.localnet, one.mac) not in self._rules.muted)

    def _handed_over(self, now_s: float) -> set[Announcement]:
        """Return what others tell by now, and this gateway goes on forwarding for a moment."""
        return {one for one, until_s in self._suppressed.items() if now_s >= until_s - SUPPRESS_S + WITHDRAW_DELAY_S}

    def _on_uplinks(self, those: frozenset[Announcement]) -> frozenset[Announcement]:
        """Return what frames tell of: what is on physical networks that this host has an uplink to."""
        return frozenset(one for one in those if one.physnet in self._host.uplinks) if self._routed else those

    async def _send(self) -> None:
        """Send what is due, of what this host still carries at this moment."""
        if not await self._admission.refresh() or not self._trusted():
            await asyncio.sleep(RETRY_S)
            return
        now_s = time.monotonic()
        # What is taken while another gateway is lost waits for nobody: nobody else carries it.
        if self._is_early() and not self._confirmation.lost_gateway(now_s):
            await self._prepare()
            return
        self._schedule.set_addresses(self._on_uplinks(self._announceable()) - self._suppressed.keys(), now_s)
        ready = self._schedule.due(now_s, self._confirmation.unconfirmed)
        for start in range(0, len(ready), BATCH_SIZE):
            if start:
                await asyncio.sleep(0)
                await self._admission.refresh()
            held = self._announceable() - self._suppressed.keys() if start else frozenset(ready)
            by_bridge: dict[str, list[tuple[int, bytes]]] = {}
            for one in ready[start : start + BATCH_SIZE]:
                port = self._chassis.patch_number(one.localnet)
                if port and one in held:
                    frames = by_bridge.setdefault(provider_bridge(one.physnet), [])
                    frames.append((port, frame(one)))
                    if (question := self._confirmation.arp_request(one, now_s)) is not None:
                        frames.append((port, question))
            for bridge, frames in by_bridge.items():
                await self._send_to(bridge, frames)

    async def _prepare(self) -> None:
        """Be ready for what comes in as soon as it is announced; that is soon."""
        taken = self._schedule.recent(time.monotonic())
        new, self._steered = taken - self._steered, taken
        await self._rules.steer_inbound(new)
        await self._until_woken(RETRY_S)

    async def _send_to(self, bridge: str, frames: list[tuple[int, bytes]]) -> None:
        # A connection of before ends with the ovs-vswitchd that it was to: a second one is tried at once.
        for is_last in (False, True):
            try:
                await (await self._connected(bridge)).send(frames)
            except (OSError, EOFError, TimeoutError, Unavailable) as error:
                if (broken := self._bridges.pop(bridge, None)) is not None:
                    await broken.__aexit__(None, None, None)
                if is_last:
                    _log.info(UNSENT, extra={"bridge": bridge, "error": str(error)})
            else:
                return

    async def _connected(self, bridge: str) -> Connection:
        if bridge not in self._bridges:
            self._bridges[bridge] = await Connection(self._layout.ovs_run / f"{bridge}.mgmt").__aenter__()
        return self._bridges[bridge]


def _binding(row: Row, datapath_keys: Mapping[str, int]) -> Binding:
    tag, options = row["tag"], row["options"]
    return Binding(
        logical_port=row["logical_port"],
        type=row["type"],
        datapath=row["datapath"],
        nat_addresses=frozenset((*row["nat_addresses"], row["external_ids"].get(ANNOUNCED6, ""))) - {""},
        physnet=options.get("network_name", ""),
        vlan=tag if isinstance(tag, int) else 0,
        datapath_key=datapath_keys.get(row["datapath"], 0),
        port_key=row["tunnel_key"],
        peer=options.get("peer") or options.get("distributed-port", ""),
        addresses=min(row["mac"], default=""),
    )
