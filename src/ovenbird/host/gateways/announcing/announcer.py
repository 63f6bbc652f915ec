"""Announces the addresses that this gateway serves: immediately after a takeover, then periodically.

OVN sends its own gratuitous ARPs a second later, so without the agent everything works as in stock OVN. Frames are
injected into the provider bridge at the routers' patch port, so the bridge learns from them too. Otherwise ovs-vswitchd
would notice that a MAC address has returned from another gateway only at its next statistics pass, and drop inbound
traffic for up to half a second. A stale announcement is worse than none, so the flows are checked immediately before
each send.
"""

import asyncio
import logging
import time
from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.chassis.southbound.rows import SouthboundRows
from ovenbird.host.gateways.announcing.admission_flows import AdmissionFlows
from ovenbird.host.gateways.announcing.bridge_rules import BridgeRules
from ovenbird.host.gateways.announcing.confirmation import NextHopConfirmation
from ovenbird.host.openflow.connection import Connection
from ovenbird.host.wire.icmpv6 import frame
from ovenbird.model.cluster import INTEGRATION_BRIDGE, Host
from ovenbird.model.errors import Unavailable
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import Row
from ovenbird.plan.chassis.assumptions import Feature
from ovenbird.plan.gateway_host.announcing.pacing import Pacer
from ovenbird.plan.gateway_host.announcing.schedule import (
    REANNOUNCE_OFFSETS_S,
    Announcement,
    Binding,
    Ingress,
    Owner,
    Schedule,
    ServedAddresses,
    announcements,
)
from ovenbird.plan.gateway_host.forwarding.decision import Decision
from ovenbird.plan.objects.rows import ANNOUNCED6
from ovenbird.process.tasks import first_of
from ovenbird.process.waiting import wait_event

if TYPE_CHECKING:
    from ovenbird.host.bgp.routes import Routed

ANNOUNCED = "announce.taken"
UNSENT = "announce.not_sent"
BATCH_SIZE = 256
"""The number of frames to send before yielding to other tasks."""
RETRY_S = 0.1

_log = logging.getLogger(__name__)


class Announcer:
    """Announces the addresses that one host serves."""

    def __init__(
        self,
        host: Host,
        chassis: Chassis,
        layout: Layout,
        rows: SouthboundRows,
        confirmation: NextHopConfirmation,
        rules: BridgeRules,
    ) -> None:
        self._host = host
        self._chassis = chassis
        self._layout = layout
        self._rows = rows
        self._forwarding = chassis.forwarding
        self._confirmation = confirmation
        self.rules = rules
        self._routed: Routed | None = None
        self._has_read = False
        self._woken = asyncio.Event()
        self._flows_changed = asyncio.Event()
        self._known: Mapping[Announcement, Owner] = {}
        self._followed = Decision()
        self._on_uplinks: frozenset[Announcement] = frozenset()
        """The addresses of `_followed` that are not on routed physical networks."""
        self._schedule = Schedule()
        self._defended: set[Announcement] = set()
        """Addresses that are due because of a conflict, and therefore do not wait behind refreshes."""
        self._off = chassis.assumptions.off
        self._admission = AdmissionFlows(layout.openflow_socket(INTEGRATION_BRIDGE), self._flows_changed.set)
        self._bridges: dict[str, Connection] = {}
        self._pacers = {physnet: Pacer(chassis.cluster.gateways.arp_frames_per_s) for physnet in host.uplinks}

    @property
    def known(self) -> Mapping[Announcement, Owner]:
        """The addresses of all routers. The mapping is replaced when they change."""
        return self._known

    @property
    def active(self) -> dict[Announcement, Owner]:
        """The addresses of the routers that are active here and not muted, distributed floating IPs included."""
        muted = {(address.localnet, address.mac) for address in self._forwarding.decision.rules.muted}
        return {
            address: owner
            for address, owner in self._known.items()
            if self._serves(owner, owner.gateway) and (address.localnet, address.mac) not in muted
        }

    @property
    def unknown_reason(self) -> str:
        """Why the routers that are active here are unknown; "" if they are known."""
        if why := self._off.get(Feature.ANNOUNCEMENTS):
            return why
        if not self._admission.is_connected:
            return f"the flows of {INTEGRATION_BRIDGE} cannot be read"
        return "" if self._has_read else "the agent has not read SB yet"

    @property
    def address_ports(self) -> dict[str, str]:
        """External address -> its `gateway_port`."""
        return {address.address: self.gateway_port(address) for address in self._known if address.address}

    def admits(self, ingress: Ingress) -> bool:
        """Return whether this host has the flow that admits packets to a router port."""
        return self._admission.admits(ingress)

    def is_installed(self, ingress: Ingress) -> bool:
        """Return whether that flow is ovn-controller's."""
        return self._admission.is_installed(ingress)

    def _serves(self, owner: Owner, ingress: Ingress) -> bool:
        return self._admission.admits(ingress) and owner.may_be_on(self._host.chassis_name)

    async def patches_to_send_from(self, addresses: Sequence[Announcement]) -> list[int]:
        """Return the bridge port at which a frame from each address may be injected now, or 0 if it is not served."""
        is_current, decision = await self._are_flows_current(), self._forwarding.decision
        return [
            self._chassis.ports.patch_number(address.localnet)
            if is_current and address in decision.answering and address not in decision.rules.suppressed
            else 0
            for address in addresses
        ]

    def announce_again(self, addresses: Collection[Announcement]) -> None:
        """Announce these once more, if this host still answers for them."""
        if addresses:
            self._schedule.send_now(time.monotonic(), addresses)
            self._defended.update(addresses)
            self._woken.set()

    def gateway_port(self, address: Announcement) -> str:
        """Return the router port whose active gateway answers for a known address; "" for a distributed one."""
        owner = self._known[address]
        return "" if owner.is_distributed else owner.port

    def repeat(self, moved: Collection[str]) -> None:
        """Restart the announcements of recently acquired addresses, now that the previous gateway has released them.

        The MAC addresses in `moved` count as recent however long their move has taken.
        """
        self._schedule.restart_recent(time.monotonic(), moved)
        for pacer in self._pacers.values():
            pacer.hurry()
        self._confirmation.reconfirm(moved)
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
                group.create_task(self._watch_flows())
                group.create_task(self._announce())
                group.create_task(self._reannounce())
        finally:
            while self._bridges:
                await self._bridges.popitem()[1].__aexit__(None, None, None)

    async def _watch_addresses(self) -> None:
        """Track the addresses to announce in SB. While SB is unreachable, keep the last known set."""
        async for replica in self._rows.changes("Port_Binding", "Datapath_Binding"):
            # A paused ovn-controller keeps forwarding for a gateway router that SB has assigned to another chassis.
            await self._forwarding.until(lambda decision: not decision.is_handing_over)
            keys = {uuid: row["tunnel_key"] for uuid, row in replica.table("Datapath_Binding").items()}
            known = announcements([_binding(row, keys) for row in replica.table("Port_Binding").values()])
            self._has_read = True  # even if disconnected since: a reconnect without changes yields nothing
            if known != self._known:
                self._known = known
                self._observe(frozenset(address for address in known if address.physnet in self._host.physnets))

    async def _watch_flows(self) -> None:
        while True:
            await self._flows_changed.wait()
            self._observe(self._forwarding.seen.known)

    def _observe(self, known: frozenset[Announcement]) -> None:
        self._flows_changed.clear()
        owners = ((address, self._known[address]) for address in known)
        served = frozenset(address for address, owner in owners if self._serves(owner, owner.answering))
        self._forwarding.observe(known=known, served=served)
        self._woken.set()

    async def _announce(self) -> None:
        while True:
            self._woken.clear()  # before the work, so that a change during it is not lost
            decision = self._forwarding.decision
            self._follow_decision()
            if decision.may_announce and self._next_s <= time.monotonic():
                await self._send()
            timeout_s = max(0.0, self._next_s - time.monotonic()) if decision.may_announce else None
            await first_of(wait_event(self._woken, timeout_s), self._forwarding.change_from(decision))

    @property
    def _next_s(self) -> float:
        return min([self._schedule.next_s, *(pacer.next_s for pacer in self._pacers.values())])

    def _follow_decision(self) -> frozenset[Announcement]:
        """Update the schedule and the routes, and return the addresses that are announced with frames."""
        decision = self._forwarding.decision
        if decision != self._followed:  # this runs for every frame, and the work grows with the routers
            self._followed = decision
            self._confirmation.set_served(decision.answering)
            self._on_uplinks = frozenset(one for one in decision.answering if one.physnet in self._host.uplinks)
            self._schedule_frames(self._on_uplinks - decision.rules.suppressed)
        if self._routed is not None:
            routes = (decision.answering | decision.awaited) - self._on_uplinks - decision.withdrawn
            is_known = self._admission.is_followed and Feature.ANNOUNCEMENTS not in self._off
            self._routed.set_served(ServedAddresses(addresses=routes, is_known=self._has_read and is_known))
        return self._on_uplinks - decision.rules.suppressed

    def _schedule_frames(self, framed: frozenset[Announcement]) -> None:
        if new := self._schedule.set_addresses(framed, time.monotonic()):
            _log.info(ANNOUNCED, extra={"addresses": len(new), "first": min(new).address})
        for physnet, pacer in self._pacers.items():
            pacer.set_served(frozenset(address for address in framed if address.physnet == physnet))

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

    async def _send(self) -> None:
        """Send the announcements that are due for addresses that this host still serves."""
        await self.rules.apply()  # an address is not announced before it can reply
        if not await self._are_flows_current():
            await asyncio.sleep(RETRY_S)
            return
        served, now_s = self._follow_decision(), time.monotonic()
        due = self._schedule.due(now_s, self._confirmation.unconfirmed)
        urgent = self._schedule.recent(now_s) | self._defended
        self._defended.clear()
        # The served addresses can change during a send, so all pacers get their part first.
        by_physnet = {physnet: self._frames(physnet, due, urgent, now_s) for physnet in self._pacers}
        for physnet, frames in by_physnet.items():
            for start in range(0, len(frames), BATCH_SIZE):
                if start:
                    served = self._follow_decision() if await self._are_flows_current() else frozenset()
                macs = {(address.localnet, address.mac) for address in served}
                ports = {
                    localnet: self._chassis.ports.patch_number(localnet)
                    for localnet in {localnet for localnet, _ in macs}
                }
                batch = [
                    (ports[address.localnet], data)
                    for address, data in frames[start : start + BATCH_SIZE]
                    if (address.localnet, address.mac) in macs and ports[address.localnet]
                ]
                await self._send_to(self._host.bridge(physnet), batch)

    async def _are_flows_current(self) -> bool:
        is_read = await self._admission.refresh()
        if self._flows_changed.is_set():
            self._observe(self._forwarding.seen.known)
        return is_read and self._forwarding.decision.may_announce and Feature.ANNOUNCEMENTS not in self._off

    def _frames(
        self, physnet: str, due: list[Announcement], urgent: frozenset[Announcement], now_s: float
    ) -> list[tuple[Announcement, bytes]]:
        """Return the announcements to send on an uplink now, and the requests for their confirmation."""
        pacer = self._pacers[physnet]
        due = [address for address in due if address.physnet == physnet]
        paced = pacer.take(due, urgent, now_s)
        frames = [(address, frame(address)) for address in paced]
        timed = [address for address in due if self._confirmation.is_urgent(address, now_s)]
        for address, request in self._confirmation.arp_requests((*timed, *paced), now_s):
            frames.append((address, request))
            if not self._confirmation.is_urgent(address, now_s):
                pacer.charge(address)
        return frames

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
            self._bridges[bridge] = await Connection(self._layout.openflow_socket(bridge)).__aenter__()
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
        pinned_to=options.get("l3gateway-chassis", ""),
    )
