"""Finds guests that leave their checksums to the host. The userspace datapath does not compute them.

Such a guest answers pings and health checks, but its peers drop its TCP and UDP packets.
"""

from __future__ import annotations

import asyncio
import json
import time
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.switch.database import view_of
from ovenbird.host.switch.link import has_checksum_offload, interface_indexes
from ovenbird.model.cluster import INTEGRATION_BRIDGE
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.reports.sections import HostFinding
from ovenbird.plan.chassis.guests import IFACE_ID
from ovenbird.plan.chassis.switch import Datapath, SwitchView
from ovenbird.process.command import run

POLL_S = 5.0
"""A guest has this long to turn the offload off while it starts."""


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
                await self._update(view_of(replica))
            await asyncio.sleep(POLL_S)

    async def _update(self, view: SwitchView) -> None:
        ports = view.bridges[INTEGRATION_BRIDGE].ports if INTEGRATION_BRIDGE in view.bridges else {}
        indexes = interface_indexes(
            name for name, one in ports.items() if IFACE_ID in one.interface_ids and not one.mark
        )
        now_s = time.monotonic()
        self._guests = {index: self._guests.get(index, _Guest(now_s, now_s + POLL_S)) for index in indexes.values()}
        for name, index in indexes.items():
            if (guest := self._guests[index]).due_s <= now_s:
                offloads = await _offloads_checksums(name)
                # A virtual machine turns it on when its driver loads, so a new guest is checked more often.
                self._guests[index] = _Guest(
                    guest.since_s, now_s + (0 if offloads else now_s - guest.since_s), offloads
                )
        self.findings = tuple(
            HostFinding(
                message=f"TCP and UDP fail for the guest of port {ports[name].interface_ids[IFACE_ID]}, because the "
                "userspace datapath does not support its checksum offload; see "
                "`ovenbird docs workloads#checksum-offload`"
            )
            for name, index in indexes.items()
            if self._guests[index].offloads
        )


async def _offloads_checksums(interface: str) -> bool:
    """Return whether the guest behind a tap device or a veth pair offloads them. False if that cannot be read."""
    with suppress(OvenbirdError, ValueError, LookupError):
        (link,) = await _json("ip", "-json", "-details", "link", "show", "dev", interface)
        if link["linkinfo"]["info_kind"] == "tun":
            return await has_checksum_offload(interface)
        namespaces = (await _json("lsns", "--json", "--list", "--type=net", "--output=NETNSID,PID"))["namespaces"]
        pid = {str(each["netnsid"]): each["pid"] for each in namespaces}[str(link["link_netnsid"])]
        inside = ("nsenter", f"--net=/proc/{pid}/ns/net")
        names = {each["ifindex"]: each["ifname"] for each in await _json(*inside, "ip", "-json", "link", "show")}
        return await has_checksum_offload(names[link["link_index"]], inside)
    return False


async def _json(*words: str) -> Any:
    return json.loads(await run(*words))
