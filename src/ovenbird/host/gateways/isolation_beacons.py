"""The multicast frames by which isolated gateways hear each other on their uplinks."""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping

from ovenbird.host.wire.vlan_beacon import BeaconSocket
from ovenbird.model.addresses import derived_mac
from ovenbird.model.cluster import Host

GROUP = bytes.fromhex("036f76626973")
"""A locally administered multicast address."""
_SENDER = slice(14, 20)


def _identifier(host: Host) -> bytes:
    return bytes.fromhex(derived_mac("isolated", host.name, host.address).replace(":", ""))


class IsolationBeacons:
    """The beacons of one gateway. A forged one can only make it behave like stock OVN."""

    def __init__(self, host: Host, hosts: Iterable[Host]) -> None:
        self._host = host
        self._names = {_identifier(each): each.name for each in hosts}
        self._sockets: dict[str, BeaconSocket] = {}
        self.heard_s: dict[str, float] = {}
        """Host -> when its last beacon arrived (monotonic)."""

    def exchange(self, vlans: Mapping[str, int]) -> None:
        """Send a beacon on the given VLAN of each physical network, and read those of the others."""
        for physnet in vlans.keys() & self._host.uplinks.keys():
            try:
                if physnet not in self._sockets:
                    self._sockets[physnet] = BeaconSocket(self._host.uplinks[physnet], GROUP)
                self._sockets[physnet].send(vlans[physnet], _identifier(self._host))
                for frame, _, ago_s in self._sockets[physnet].frames():
                    if name := self._names.get(frame[_SENDER]):
                        self.heard_s[name] = time.monotonic() - ago_s
            except OSError:  # the health checks report the uplink
                if (broken := self._sockets.pop(physnet, None)) is not None:
                    broken.close()

    def close(self) -> None:
        """Stop listening, and forget what was heard."""
        self.heard_s.clear()
        while self._sockets:
            self._sockets.popitem()[1].close()
