"""The frames by which hosts hear each other on a VLAN. No machine answers or interprets them."""

import struct

from ovenbird.host.wire.packet_socket import (
    ACCEPT,
    ETH_P_8021Q,
    HALF,
    MIN_FRAME_BYTES,
    WORD,
    Link,
    PacketSocket,
    only_if,
)

ETHERTYPE = 0x88B5
"""Local Experimental EtherType 1 (IEEE 802)."""
GROUP = bytes.fromhex("036f76626972")
"""A locally administered multicast address."""
ALL_GROUPS = "03:6f:76:62:69:70/ff:ff:ff:ff:ff:f8"
"""An OpenFlow match for the multicast addresses of all kinds of beacons."""


class BeaconSocket(PacketSocket):
    """Sends and receives the beacons of all VLANs on one interface, for one multicast address."""

    def __init__(self, interface: Link, group: bytes = GROUP) -> None:
        checks = [*only_if(HALF, 12, ETHERTYPE), *only_if(WORD, 2, int.from_bytes(group[2:])), ACCEPT]
        super().__init__(interface, lambda _: checks)
        self._group = group

    def send(self, vlan: int, payload: bytes = b"ovenbird VLAN check") -> None:
        """Send one beacon, untagged if the VLAN is 0."""
        self._socket.send(beacon_frame(self._group, self.own, vlan, payload))

    def heard(self) -> set[int]:
        """Return the VLANs on which another host has sent a beacon since the last call."""
        return {vlan for frame, vlan, _ in self.frames() if frame[6:12] != self.own}


class PeerSocket(PacketSocket):
    """Exchanges unicast frames of the same EtherType with other gateways."""

    def __init__(self, interface: Link) -> None:
        super().__init__(
            interface, lambda own: [*only_if(HALF, 12, ETHERTYPE), *only_if(WORD, 2, int.from_bytes(own[2:])), ACCEPT]
        )

    def send(self, destination: bytes, vlan: int, payload: bytes) -> None:
        """Send one frame."""
        self.send_frame(beacon_frame(destination, self.own, vlan, payload))


def beacon_frame(destination: bytes, source: bytes, vlan: int, payload: bytes) -> bytes:
    """Build a frame of this EtherType, untagged if the VLAN is 0."""
    tag = struct.pack("!HH", ETH_P_8021Q, vlan) if vlan else b""
    return (destination + source + tag + ETHERTYPE.to_bytes(2) + payload).ljust(MIN_FRAME_BYTES, b"\0")
