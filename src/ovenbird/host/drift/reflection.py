"""Keeps a host reachable behind a switch port that sends the host's own frames back to it (hairpin mode).

From such a frame, a provider bridge learns that a router, a floating IP or a guest is behind the uplink, and then drops
their inbound traffic. The bridges of that uplink therefore stop learning for as long as frames come back. OVN ignores
what is not addressed to it, so this needs no list of MAC addresses, and no agent when one of them moves.
"""

import asyncio
import logging
from contextlib import closing, suppress

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.openflow.connection import try_flows
from ovenbird.host.wire.reflection import ReturnedFrames, SentFrames
from ovenbird.model.cluster import Host
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.model.reports.sections import HostFinding
from ovenbird.plan.objects.names import vlan_physnet
from ovenbird.process.agent_state import repair_pause
from ovenbird.process.command import run
from ovenbird.process.tasks import first_of

REFLECTS, ENDED, NOT_FILTERED = "uplink.reflects", "uplink.reflection_ended", "uplink.probes_not_filtered"
MARK = "ovenbird-reflected-vlan"
"""The key in `external_ids` of a bridge whose learning the agent has turned off."""
COOKIE = "0x6f767266"
BEACON_S = 5.0
"""The shortest interval between beacons."""
SILENT_S = 3 * BEACON_S
RETRY_S = 1.0
MAX_SENDERS = 4096

_log = logging.getLogger(__name__)


class ReflectionGuard:
    """Watches one uplink."""

    def __init__(self, physnet: str, host: Host, chassis: Chassis, layout: Layout) -> None:
        self._physnet = physnet
        self._uplink = host.uplinks[physnet]
        self._bridge = host.bridge(physnet)
        self._vlan_bridge = host.bridge(vlan_physnet(physnet))
        self._chassis = chassis
        self._layout = layout
        self._reflected_vlan: int | None = None
        """A VLAN on which frames come back: 0 for untagged frames, and None if there is none."""
        self._senders: dict[tuple[int, str], None] = {}
        """The VLANs and source addresses of this host's broadcasts, the most recent last."""

    @property
    def findings(self) -> list[HostFinding]:
        """The fault of the switch, which only the operator can repair."""
        if self._reflected_vlan is None:
            return []
        message = (
            f"the switch sends this host's own frames back to {self._uplink}, so {self._bridge} cannot learn MAC "
            "addresses; turn off hairpin mode (reflective relay) on that switch port, or look for a loop"
        )
        return [HostFinding(message=message)]

    async def run(self) -> None:
        """Watch until cancelled."""
        await self._chassis.settled.wait()
        self._note(self._marked_vlan())
        while True:
            with (
                suppress(OSError, OvenbirdError),  # other tasks report an uplink or a daemon that is down
                closing(SentFrames(self._chassis.bonds.link(self._physnet))) as sent,
                closing(ReturnedFrames(self._bridge, sent.own)) as returned,
            ):
                await first_of(self._send_beacons(sent), self._follow_returns(sent, returned))
            await asyncio.sleep(RETRY_S)

    async def _send_beacons(self, sent: SentFrames) -> None:
        """Follow this host's broadcasts with a frame that is recognized if it returns. A quiet host sends none."""
        while True:
            if self._reflected_vlan is None:
                await sent.wait(BEACON_S)
            senders = sent.senders()
            self._remember(senders)
            has_probed = any(mac == sent.own.hex(":") for _, mac in senders)  # a probe serves as a beacon
            if self._reflected_vlan is not None:
                sent.send_beacon(self._reflected_vlan)
            elif not senders:
                continue
            elif not has_probed:
                latest_vlan, _ = senders[-1]
                sent.send_beacon(latest_vlan)
            await asyncio.sleep(BEACON_S)

    def _remember(self, senders: list[tuple[int, str]]) -> None:
        for sender in senders:
            self._senders.pop(sender, None)
            self._senders[sender] = None
        while len(self._senders) > MAX_SENDERS:
            del self._senders[next(iter(self._senders))]

    async def _follow_returns(self, sent: SentFrames, returned: ReturnedFrames) -> None:
        while True:
            vlan = await returned.next_vlan(SILENT_S)
            if vlan is not None and self._reflected_vlan is None and self._uplink in self._chassis.bonds.in_switch:
                # A bond that has just changed its active member accepts what the agent still sends on the old one.
                vlan = vlan if await returned.confirm(vlan, RETRY_S) else None
            self._note(vlan)
            if not repair_pause.is_active:
                await self._set_learning()
            if vlan is not None:
                await self._drop_own_probes(sent.own.hex(":"))
                await asyncio.sleep(RETRY_S)

    def _note(self, vlan: int | None) -> None:
        if (vlan is None) == (self._reflected_vlan is None):
            return
        self._reflected_vlan = vlan
        if vlan is None:
            del self._chassis.bonds.flooding[self._physnet]
        else:
            self._chassis.bonds.flooding[self._physnet] = self._senders.keys()
        _log.warning(ENDED if vlan is None else REFLECTS, extra={"uplink": self._uplink})
        self._chassis.news.set()

    def _marked_vlan(self) -> int | None:
        replica = self._chassis.replica
        for bridge in replica.table("Bridge").values() if replica is not None else ():
            mark = bridge["external_ids"].get(MARK, "")
            if bridge["name"] == self._bridge and mark.isdecimal():
                return int(mark)
        return None

    async def _set_learning(self) -> None:
        """Turn learning off or on. Turning it off is repeated, in case a bridge was changed or recreated."""
        if self._reflected_vlan is not None:
            flooded, command = "0-4095", ["br-set-external-id", self._bridge, MARK, str(self._reflected_vlan)]
        elif self._marked_vlan() is not None:
            flooded, command = "[]", ["br-set-external-id", self._bridge, MARK]
        else:
            return
        for bridge in (self._bridge, self._vlan_bridge):
            command += ["--", "--if-exists", "set", "Bridge", bridge, f"flood_vlans={flooded}"]
        await run("ovs-vsctl", f"--db={self._layout.ovs_socket}", "--no-wait", *command)

    async def _drop_own_probes(self, own_mac: str) -> None:
        """Keep this host's OVN from answering its address conflict probes, which would look like a second gateway."""
        members = self._chassis.bonds.in_switch.get(self._uplink, (self._uplink,))
        common = f"add cookie={COOKIE},priority=62000,hard_timeout={SILENT_S:.0f},dl_src={own_mac}"
        flows = [
            f"{common},in_port={port},{protocol},actions=drop"
            for port in filter(None, map(self._chassis.ports.number, members))
            for protocol in ("arp", "icmp6")
        ]
        await try_flows(self._layout, {self._bridge: flows}, NOT_FILTERED)
