"""Announces the addresses that this gateway serves: immediately after a takeover, then periodically.

OVN sends its own gratuitous ARPs a second later, so without the agent everything works as in stock OVN. Frames are
injected into the provider bridge at the routers' patch port, so the bridge learns from them too. Otherwise ovs-vswitchd
would notice that a MAC address has returned from another gateway only at its next statistics pass, and drop inbound
traffic for up to half a second. A stale announcement is worse than none, so the flows are checked immediately before
each send.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Collection, Mapping
from typing import TYPE_CHECKING

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.chassis.southbound_rows import SouthboundRows
from ovenbird.host.gateways.admission_flows import AdmissionFlows
from ovenbird.host.gateways.bridge_rules import BridgeRules
from ovenbird.host.gateways.next_hops import NextHopConfirmation
from ovenbird.host.wire.icmpv6 import frame
from ovenbird.host.wire.openflow import Connection
from ovenbird.model.cluster import INTEGRATION_BRIDGE, Host
from ovenbird.model.errors import Unavailable
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import Row
from ovenbird.plan.gateway_host.announcing import (
    REANNOUNCE_OFFSETS_S,
    Announcement,
    Binding,
    Ingress,
    Owner,
    Schedule,
    ServedAddresses,
    announcements,
)
from ovenbird.plan.objects.rows import ANNOUNCED6
from ovenbird.process.waiting import wait_event

if TYPE_CHECKING:
    from ovenbird.host.bgp.routes import Routed

ANNOUNCED = "announce.taken"
UNSENT = "announce.not_sent"
BATCH_SIZE = 256
"""The number of frames to send before yielding to other tasks."""
RETRY_S = 0.1
SUPPRESS_S = 2.5
"""If an address is still served here this long after it should have moved, announcements resume."""
WITHDRAW_DELAY_S = 0.05
"""Delay before withdrawing a route once suppression starts.

The new gateway advertises it only after it learns of that.
"""

_log = logging.getLogger(__name__)


class Announcer:
    """Announces the addresses that one host serves."""

    def __init__(
        self,
        host: Host,
        chassis: Chassis,
        layout: Layout,
        rows: SouthboundRows,
        trusted: Callable[[], bool],
        early: Callable[[], bool],
        confirmation: NextHopConfirmation,
        rules: BridgeRules,
    ) -> None:
        """Create the announcer.

        `trusted` returns whether the flows are current, which they are not while ovn-controller hangs. `early` returns
        whether hosts still send to the previous gateway, in which case replies should go there too.
        """
        self._host = host
        self._chassis = chassis
        self._layout = layout
        self._rows = rows
        self._trusted = trusted
        self._is_early = early
        self._confirmation = confirmation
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
        """Addresses that another gateway now announces -> when to resume if still served here (monotonic)."""

    @property
    def known(self) -> frozenset[Announcement]:
        """All addresses on this host's physical networks, whether or not it serves them."""
        return frozenset(one for one in self._known if one.physnet in self._host.physnets)

    @property
    def served(self) -> frozenset[Announcement]:
        """The addresses that this host answers for, according to its current flows."""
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
        """Why the routers that are active here are unknown; "" if they are known."""
        if not self._admission.is_connected:
            return f"the flows of {INTEGRATION_BRIDGE} cannot be read"
        return "" if self._has_read else "the agent has not read SB yet"

    @property
    def address_ports(self) -> dict[str, str]:
        """External address -> its `gateway_port`."""
        return {one.address: self.gateway_port(one) for one in self._known if one.address}

    def admits(self, ingress: Ingress) -> bool:
        """Return whether this host has the flow that admits packets to a router port."""
        return self._admission.admits(ingress)

    def announce_again(self, addresses: Collection[Announcement]) -> None:
        """Announce these once more, if this host still answers for them."""
        if addresses:
            self._schedule.send_now(time.monotonic(), addresses)
            self._woken.set()

    def gateway_port(self, one: Announcement) -> str:
        """Return the router port whose active gateway answers for a known address; "" for a distributed one."""
        owner = self._known[one]
        return "" if owner.is_distributed else owner.port

    def wake(self) -> None:
        """Recheck which addresses are served, and announce new ones."""
        self._woken.set()

    def repeat(self) -> None:
        """Restart the announcements of recently acquired addresses, now that the previous gateway has released them."""
        self._steered = frozenset()
        self._schedule.restart_recent(time.monotonic())
        self._confirmation.reconfirm()
        self._woken.set()

    async def steer_inbound(self) -> None:
        """Steer inbound traffic for all served addresses to OVN while another gateway also announces them."""
        await self._rules.steer_inbound(self._announceable())

    async def suppress(self, macs: Collection[str]) -> None:
        """Stop announcing these MAC addresses, because they are moving to another gateway that announces them."""
        lost = [one for one in self._known if one.mac in macs]
        await self._rules.suppress_learning(lost)
        self._suppressed |= dict.fromkeys(lost, time.monotonic() + SUPPRESS_S)
        self._woken.set()

    async def run(self, routed: Routed | None = None) -> None:
        """Announce until cancelled.

        `routed` advertises the addresses on routed physical networks, where no frames can be sent.
        """
        self._routed = routed
        await self._chassis.settled.wait()
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._admission.run())
                group.create_task(self._confirmation.run())
                group.create_task(self._watch_addresses())
                group.create_task(self._announce())
                group.create_task(self._reannounce())
        finally:
            while self._bridges:
                await self._bridges.popitem()[1].__aexit__(None, None, None)

    async def _watch_addresses(self) -> None:
        """Track the addresses to announce in SB. While SB is unreachable, keep the last known set."""
        async for replica in self._rows.changes("Port_Binding", "Datapath_Binding"):
            keys = {uuid: row["tunnel_key"] for uuid, row in replica.table("Datapath_Binding").items()}
            known = announcements([_binding(row, keys) for row in replica.table("Port_Binding").values()])
            self._has_read = True  # even if disconnected since: a reconnect without changes yields nothing
            if known != self._known:
                gone, self._known = self._known.keys() - known.keys(), known
                self._woken.set()
                await self._rules.stop_steering(gone)

    async def _announce(self) -> None:
        while True:
            self._woken.clear()  # before the work, so that a change during it is not lost
            now_s = time.monotonic()
            served = self._announceable()
            await self._end_suppression(served)
            self._confirmation.set_served(served)
            if self._routed is not None:
                served = self._on_uplinks(served)
                routes = self._announceable() - served - self._handed_over(now_s)
                self._routed.set_served(
                    ServedAddresses(addresses=routes, is_known=self._has_read and self._admission.is_followed)
                )
            new = self._schedule.set_addresses(served - self._suppressed.keys(), now_s)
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
            await wait_event(self._woken, max(0.0, next_s - time.monotonic()))

    async def _end_suppression(self, served: frozenset[Announcement]) -> None:
        """End the suppression of addresses that have moved, or that stayed here although others announced them."""
        now_s = time.monotonic()
        ended = {one for one, until_s in self._suppressed.items() if one not in served or until_s <= now_s}
        if ended:
            await self._rules.restore_learning(ended)
            for one in ended:
                del self._suppressed[one]

    async def _reannounce(self) -> None:
        """Announce again whenever another gateway fails or recovers: it may have announced the same addresses."""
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

    def _announceable(self) -> frozenset[Announcement]:
        return frozenset(one for one in self.served if (one.localnet, one.mac) not in self._rules.muted)

    def _handed_over(self, now_s: float) -> set[Announcement]:
        """Return the addresses that another gateway now advertises, and that this one forwards a little longer."""
        return {one for one, until_s in self._suppressed.items() if now_s >= until_s - SUPPRESS_S + WITHDRAW_DELAY_S}

    def _on_uplinks(self, addresses: frozenset[Announcement]) -> frozenset[Announcement]:
        """Return the addresses that are announced with frames: those on physical networks with a local uplink."""
        return frozenset(one for one in addresses if one.physnet in self._host.uplinks) if self._routed else addresses

    async def _send(self) -> None:
        """Send the announcements that are due for addresses that this host still serves."""
        if not await self._admission.refresh() or not self._trusted():
            await asyncio.sleep(RETRY_S)
            return
        now_s = time.monotonic()
        # In a failover there is no reason to wait, because no other gateway serves these addresses.
        if self._is_early() and not self._confirmation.lost_gateway(now_s):
            await self._prepare()
            return
        self._schedule.set_addresses(self._on_uplinks(self._announceable()) - self._suppressed.keys(), now_s)
        ready = self._schedule.due(now_s, self._confirmation.unconfirmed)
        for start in range(0, len(ready), BATCH_SIZE):
            if start:
                await asyncio.sleep(0)
                await self._admission.refresh()
            served = self._announceable() - self._suppressed.keys() if start else frozenset(ready)
            by_bridge: dict[str, list[tuple[int, bytes]]] = {}
            for one in ready[start : start + BATCH_SIZE]:
                port = self._chassis.patch_number(one.localnet)
                if port and one in served:
                    frames = by_bridge.setdefault(self._host.bridge(one.physnet), [])
                    frames.append((port, frame(one)))
                    if (request := self._confirmation.arp_request(one, now_s)) is not None:
                        frames.append((port, request))
            for bridge, frames in by_bridge.items():
                await self._send_to(bridge, frames)

    async def _prepare(self) -> None:
        """Steer inbound traffic for newly acquired addresses, which will be announced shortly."""
        taken = self._schedule.recent(time.monotonic())
        new, self._steered = taken - self._steered, taken
        await self._rules.steer_inbound(new)
        await wait_event(self._woken, RETRY_S)

    async def _send_to(self, bridge: str, frames: list[tuple[int, bytes]]) -> None:
        # The cached connection is dead if ovs-vswitchd has restarted, so retry once immediately.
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
