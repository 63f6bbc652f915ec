"""The multicast frames by which isolated gateways hear each other on their uplinks."""

from __future__ import annotations

import struct
import time
from collections.abc import Iterable, Mapping

from ovenbird.host.wire.packet_socket import ACCEPT, ETH_P_8021Q, HALF, MIN_FRAME_BYTES, WORD, PacketSocket, only_if
from ovenbird.host.wire.vlan_beacon import ETHERTYPE
from ovenbird.model.addresses import derived_mac
from ovenbird.model.cluster import Host

GROUP = bytes.fromhex("036f76626973")
"""A locally administered multicast address."""
_SENDER = slice(14, 20)


def _identifier(host: Host) -> bytes:
    return bytes.fromhex(derived_mac("isolated", host.name, host.address).replace(":", ""))


class _Socket(PacketSocket):
    def __init__(self, uplink: str) -> None:
        checks = [*only_if(HALF, 12, ETHERTYPE), *only_if(WORD, 2, int.from_bytes(GROUP[2:])), ACCEPT]
        super().__init__(uplink, lambda _: checks)

    def send(self, vlan: int, sender: bytes) -> None:
        tag = struct.pack("!HH", ETH_P_8021Q, vlan) if vlan else b""
        self._socket.send((GROUP + self.own + tag + ETHERTYPE.to_bytes(2) + sender).ljust(MIN_FRAME_BYTES, b"\0"))


class IsolationBeacons:
    """The beacons of one gateway. A forged one can only make it behave like stock OVN."""

    def __init__(self, host: Host, hosts: Iterable[Host]) -> None:
        self._host = host
        self._names = {_identifier(each): each.name for each in hosts}
        self._sockets: dict[str, _Socket] = {}
        self.heard_s: dict[str, float] = {}
        """Host -> when its last beacon arrived (monotonic)."""

    def exchange(self, vlans: Mapping[str, int]) -> None:
        """Send a beacon on the given VLAN of each physical network, and read those of the others."""
        for physnet in vlans.keys() & self._host.uplinks.keys():
            try:
                if physnet not in self._sockets:
                    self._sockets[physnet] = _Socket(self._host.uplinks[physnet])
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
