"""The sockets that show whether a switch sends a host's broadcasts and multicasts back to it."""

from ovenbird.host.wire.packet_socket import (
    ACCEPT,
    BYTE,
    DROP,
    ETH_P_8021Q,
    HALF,
    IF_BIT,
    WORD,
    Link,
    PacketSocket,
    only_if,
)
from ovenbird.host.wire.vlan_beacon import beacon_frame
from ovenbird.process.waiting import async_attempts

GROUP = bytes.fromhex("036f76626974")
"""A locally administered multicast address."""
_CONFIRMATION = b"ovenbird reflection confirmation"
_POLL_S = 0.02
_PACKET_TYPE, _OUTGOING = 0xFFFFF004, 4
"""SKF_AD_OFF + SKF_AD_PKTTYPE, and PACKET_OUTGOING."""
_ONLY_MULTICAST = ((BYTE, 0, 0, 0), (IF_BIT, 1, 0, 1), DROP)
_LINK_LOCAL = bytes.fromhex("0180c20000")
"""The prefix of the destinations that no switch forwards, such as those of LACP and LLDP."""


class SentFrames(PacketSocket):
    """Sees the broadcasts and multicasts that leave through an uplink, except for its own beacons."""

    def __init__(self, uplink: Link) -> None:
        checks = [*_ONLY_MULTICAST, *only_if(WORD, _PACKET_TYPE, _OUTGOING), ACCEPT]
        super().__init__(uplink, lambda _: checks, sees_outgoing=True)

    def senders(self) -> list[tuple[int, str]]:
        """Return the VLAN and the source address of each frame since the last call."""
        senders = []
        for frame, stripped_vlan, _ in self.frames():
            has_tag = int.from_bytes(frame[12:14]) == ETH_P_8021Q  # unless the interface inserts it
            vlan = int.from_bytes(frame[14:16]) & 0xFFF if has_tag else stripped_vlan
            if not frame.startswith(_LINK_LOCAL):
                senders.append((vlan, frame[6:12].hex(":")))
        return senders

    def send_beacon(self, vlan: int) -> None:
        """Send a multicast from the uplink's own address, untagged if the VLAN is 0."""
        self.send_frame(beacon_frame(GROUP, self.own, vlan, b"ovenbird reflection check"))


class ReturnedFrames(PacketSocket):
    """Sees the multicasts from an uplink's own address that its bridge has received.

    It listens on the bridge's internal port, because a bond's backup member gets such frames from any switch.
    """

    def __init__(self, bridge: str, source: bytes) -> None:
        from_source = (*only_if(WORD, 6, int.from_bytes(source[:4])), *only_if(HALF, 10, int.from_bytes(source[4:])))
        super().__init__(bridge, lambda _: [*_ONLY_MULTICAST, *from_source, ACCEPT])
        self._source = source

    async def confirm(self, vlan: int, timeout_s: float) -> bool:
        """Send a beacon through the bridge, which chooses the member of a bond, and return whether it comes back."""
        self.send_frame(beacon_frame(GROUP, self._source, vlan, _CONFIRMATION))
        async for _ in async_attempts(timeout_s, _POLL_S):
            if any(_CONFIRMATION in frame for frame, _, _ in self.frames()):
                return True
        return False

    async def next_vlan(self, timeout_s: float) -> int | None:
        """Wait for frames, read them all, and return the VLAN of one; None after the timeout."""
        await self.wait(timeout_s)
        return min((vlan for _, vlan, _ in self.frames()), default=None)
