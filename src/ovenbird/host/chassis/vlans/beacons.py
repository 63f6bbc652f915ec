"""Checks the VLAN networks that OVN has connected to this host, with beacons on the uplinks."""

import asyncio
import random
import time
from collections.abc import Collection
from dataclasses import dataclass

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.wire.vlan_beacon import BeaconSocket
from ovenbird.model.cluster import Host
from ovenbird.ovsdb import Client, Replica
from ovenbird.ovsdb.transaction import Condition
from ovenbird.plan.objects.names import vlan_physnet

TICK_S = 1.0
AFTER_HEARING_S, AFTER_SENDING_S = (4.0, 7.0), 9.0
SILENT_S = 25.0
MAX_VLANS, MAX_PER_TICK = 256, 32
"""On each physical network."""
_TABLES = {"Port_Binding": ("logical_port", "options", "tag")}


def _where(ports: Collection[str]) -> dict[str, list[Condition]]:
    """Return the monitor conditions for these ports. Without the name that no port has, none would select all."""
    return {"Port_Binding": [("logical_port", "==", name) for name in ("", *sorted(ports))]}


@dataclass(slots=True)
class _Vlan:
    silent_since_s: float
    due_s: float = 0.0
    was_heard: bool = False


class _Uplink:
    """The VLANs of one physical network."""

    def __init__(self, bridge: str) -> None:
        self._bridge = bridge
        self._socket: BeaconSocket | None = None
        self._vlans: dict[int, _Vlan] = {}

    def close(self) -> None:
        """Stop, and forget what was heard."""
        if self._socket is not None:
            self._socket.close()
        self._socket, self._vlans = None, {}

    def tick(self, vlans: Collection[int]) -> dict[int, bool]:
        """Exchange beacons, and return whether another host is heard on each VLAN where that is known."""
        now_s = time.monotonic()
        self._vlans = {vlan: self._vlans.get(vlan) or _Vlan(now_s) for vlan in sorted(vlans)[:MAX_VLANS]}
        try:
            if vlans:
                self._socket = self._socket or BeaconSocket(self._bridge)
                self._exchange(self._socket, now_s)
            else:
                self.close()
        except OSError:  # the bridge is missing or down, which the check of the uplink reports
            self.close()
        recent = {vlan: now_s - each.silent_since_s < SILENT_S for vlan, each in self._vlans.items()}
        return {vlan: is_recent for vlan, is_recent in recent.items() if self._vlans[vlan].was_heard or not is_recent}

    def _exchange(self, socket: BeaconSocket, now_s: float) -> None:
        for vlan in socket.heard() & self._vlans.keys():
            self._vlans[vlan] = _Vlan(now_s, now_s + random.uniform(*AFTER_HEARING_S), was_heard=True)
        due = sorted((each.due_s, vlan) for vlan, each in self._vlans.items() if each.due_s <= now_s)
        for _, vlan in due[:MAX_PER_TICK]:
            socket.send(vlan)
            self._vlans[vlan].due_s = now_s + AFTER_SENDING_S


class VlanChecks:
    """Checks that the switches carry each VLAN. `report` maps `PHYSNET:VLAN` to whether another host is heard there.

    Hosts take turns in sending a beacon: one that has just heard another waits, and one that has just sent waits
    longer. A VLAN therefore carries about one beacon in four seconds, however many hosts it has.
    """

    def __init__(self, host: Host, chassis: Chassis, southbound: Client) -> None:
        self.report: dict[str, bool] = {}
        self._chassis = chassis
        self._southbound = southbound
        self._uplinks = {physnet: _Uplink(host.bridge(physnet)) for physnet in host.uplinks}

    async def run(self) -> None:
        """Check until cancelled."""
        try:
            async with Replica(self._southbound, _TABLES, where=_where(())) as replica:
                while True:
                    await asyncio.sleep(TICK_S)
                    before, self.report = self.report, self._tick(replica)
                    if before != self.report:
                        self._chassis.news.set()
        finally:
            for uplink in self._uplinks.values():
                uplink.close()

    def _tick(self, replica: Replica) -> dict[str, bool]:
        found, localnets = dict[str, bool](), self._chassis.ports.localnets()
        replica.set_where(_where(localnets))
        rows = [
            row for row in replica.table("Port_Binding").values() if row["tag"] and row["logical_port"] in localnets
        ]
        rows = rows if rows and self._chassis.held is False else []
        for physnet, uplink in self._uplinks.items():
            heard = uplink.tick(
                {row["tag"] for row in rows if row["options"].get("network_name") == vlan_physnet(physnet)}
            )
            found |= {f"{physnet}:{vlan}": is_heard for vlan, is_heard in heard.items()}
        return found
