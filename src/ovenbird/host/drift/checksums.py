"""Finds guests that leave their checksums to the host. The userspace datapath does not compute them.

Such a guest answers pings and health checks, but its peers drop its TCP and UDP packets.
"""

import asyncio
import json
import time
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.switch.database import view_of
from ovenbird.host.switch.link import has_checksum_offload, interface_indexes
from ovenbird.model.cluster import INTEGRATION_BRIDGE
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.reports.sections import HostFinding
from ovenbird.ovsdb import Replica
from ovenbird.plan.chassis.guests import IFACE_ID
from ovenbird.plan.chassis.switch import Datapath
from ovenbird.process.command import run

POLL_S = 5.0
"""A guest has this long to turn the offload off while it starts."""
MAX_INTERVAL_S = 60.0
"""A virtual machine turns it on when its driver loads, so each guest is checked again after its own age, or this."""
_UNREADABLE = (OvenbirdError, ValueError, LookupError)


@dataclass(frozen=True, slots=True)
class _Guest:
    since_s: float
    due_s: float
    offloads: bool = False


class ChecksumWatch:
    """The guests of one chassis."""

    def __init__(self, chassis: Chassis) -> None:
        self._chassis = chassis
        self._guests: dict[int, _Guest] = {}
        """By interface index."""
        self.findings: tuple[HostFinding, ...] = ()

    async def run(self) -> None:
        """Watch until cancelled."""
        await self._chassis.settled.wait()
        while True:
            replica = self._chassis.replica
            if self._chassis.datapath is Datapath.NETDEV and replica is not None and replica.synced:
                await self._update(_guest_ports(replica))
            await asyncio.sleep(POLL_S)

    async def _update(self, ports: Mapping[str, str]) -> None:
        indexes = interface_indexes(ports)
        now_s = time.monotonic()
        self._guests = {index: self._guests.get(index, _Guest(now_s, now_s + POLL_S)) for index in indexes.values()}
        due = {name: index for name, index in indexes.items() if self._guests[index].due_s <= now_s}
        offloading = await _offloading(due) if due else set()
        for name, index in due.items():
            since_s = self._guests[index].since_s
            self._guests[index] = _Guest(since_s, now_s + min(now_s - since_s, MAX_INTERVAL_S), name in offloading)
        self.findings = tuple(
            HostFinding(
                message=f"TCP and UDP may fail for the guest of port {ports[name]}, because "
                "the userspace datapath does not support its checksum offload; see "
                "`ovenbird docs workloads#checksum-offload`"
            )
            for name, index in indexes.items()
            if self._guests[index].offloads
        )


def _guest_ports(replica: Replica) -> dict[str, str]:
    """Return the guests' logical ports by interface. Open vSwitch offloads on its internal ports only if it can."""
    bridge, interfaces = view_of(replica).bridges.get(INTEGRATION_BRIDGE), replica.table("Interface")
    return {
        name: one.interface_ids[IFACE_ID]
        for name, one in (bridge.ports if bridge else {}).items()
        if IFACE_ID in one.interface_ids and not one.mark and interfaces[one.interface_uuid]["type"] != "internal"
    }


async def _offloading(interfaces: Collection[str]) -> set[str]:
    """Return the tap devices and veth pairs whose guests offload checksums, as far as that can be read."""
    found = set()
    with suppress(*_UNREADABLE):
        links = await _json("ip", "-json", "-details", "link", "show")
        namespaces = (await _json("lsns", "--json", "--list", "--type=net", "--output=NETNSID,PID"))["namespaces"]
        pids = {str(each["netnsid"]): each["pid"] for each in namespaces}
        found = {link["ifname"] for link in links if link["ifname"] in interfaces and await _offloads(link, pids)}
    return found


async def _offloads(link: Mapping[str, Any], pids: Mapping[str, int]) -> bool:
    with suppress(*_UNREADABLE):
        if link["linkinfo"]["info_kind"] == "tun":  # it shows what the guest accepts; by default, it sends the same
            return await has_checksum_offload(link["ifname"])
        inside = ("nsenter", f"--net=/proc/{pids[str(link['link_netnsid'])]}/ns/net")
        names = {each["ifindex"]: each["ifname"] for each in await _json(*inside, "ip", "-json", "link", "show")}
        return await has_checksum_offload(names[link["link_index"]], inside)
    return False


async def _json(*words: str) -> Any:
    return json.loads(await run(*words))
