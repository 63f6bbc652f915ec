"""The frames that carry MAC bindings through tunnels, and the flows that learn from them (ADR 0041).

Like tunnel probes, the frames use VNI 0: no guest can send one, and a host without these flows drops them. A frame is
an empty IPv6 packet, because `learn` (ovs-actions(7)) can copy its fields: the source MAC and IP addresses are the
neighbor's, and the destination address holds the tunnel keys of the router port.
"""

import struct
from collections.abc import Iterable

from ovenbird.host.openflow.connection import CONTROLLER, PACKET_OUT, Message, packet_out_with
from ovenbird.plan.capabilities import NEIGHBOR_FOUND
from ovenbird.plan.chassis.neighbors import LIFETIME_S, MAX_BINDINGS, Neighbor

COOKIE, SHARED_COOKIE, LOCAL_COOKIE = (int.from_bytes(b"ovennbr" + last) for last in (b"0", b"1", b"2"))
"""The flows that learn, and those that they learn from gateways and from ARP replies."""
LEASE_S = 15
"""The flows that learn expire after this time, and take all that they have learned with them."""
LOCAL_LIFETIME_S = 300
"""Nothing repeats an ARP reply, so each expiry costs a packet."""
_ABOVE_OVN, _BELOW_OVN, _LAST_RESORT = 110, 90, 80
"""OVN's dynamic bindings have priority 100, and its static ones 50 or 150."""
_FOUND = f"load:0x1->{NEIGHBOR_FOUND}"
"""The last action of OVN's flows in both tables."""
_FRAME = struct.Struct("!6s6sHIHBB16sQQ")
_IPV6, _VERSION, _NO_NEXT_HEADER = 0x86DD, 6 << 28, 59


def is_known_layout(dumped: str) -> bool:
    """Return whether a dump of both tables has only MAC bindings. Later versions of OVN renumber their tables."""
    flows = (line for line in dumped.splitlines() if "actions=" in line and f"cookie={COOKIE:#x}" not in line)
    return all(line.rstrip().endswith(_FOUND) for line in flows)


def flows(address: str, binding_table: int, lookup_table: int) -> list[str]:
    """Return the `ovs-ofctl add-flows` lines that install or renew the flows on the host with this tunnel endpoint."""
    add = f"add cookie={COOKIE:#x},hard_timeout={LEASE_S}"
    tunnel = f"{add},table=0,priority=65000,tun_id=0,tun_dst={address},ipv6"
    # The ARP reply to a distributed floating IP reaches no gateway.
    local = _learn(
        binding_table,
        f"cookie={LOCAL_COOKIE:#x},priority={_BELOW_OVN},hard_timeout={LOCAL_LIFETIME_S},limit={MAX_BINDINGS},"
        "OXM_OF_METADATA[],NXM_NX_REG15[]=NXM_NX_REG14[],NXM_NX_REG0[]",
    )
    shared = (
        f"{tunnel},dl_dst={_destination(version, is_new=is_new).hex(':')},"
        f"actions={_learn_shared(binding_table, version, priority)}"
        for version in (4, 6)
        for is_new, priority in ((True, _ABOVE_OVN), (False, _LAST_RESORT))
    )
    return [*shared, f"{add},table={lookup_table},priority=1,arp,arp_op=2,actions={local}"]


def _destination(version: int, *, is_new: bool) -> bytes:
    return b"\x02oven" + bytes([version if is_new else 0x10 | version])


def _learn_shared(table: int, version: int, priority: int) -> str:
    flow = (
        f"cookie={SHARED_COOKIE:#x},priority={priority},hard_timeout={LIFETIME_S},limit={10 * MAX_BINDINGS},"
        "OXM_OF_METADATA[]=NXM_NX_IPV6_DST[64..127],NXM_NX_REG15[]=NXM_NX_IPV6_DST[0..31]"
    )
    if version == 4:
        return _learn(table, f"{flow},NXM_NX_REG0[]=NXM_NX_IPV6_SRC[0..31]")
    # Some point releases of OVN keep an IPv6 next hop in xxreg0 and the router's address in xxreg1, others the reverse.
    return ",".join(_learn(table, f"{flow},NXM_NX_XXREG{number}[]=NXM_NX_IPV6_SRC[]") for number in (0, 1))


def _learn(table: int, flow: str) -> str:
    return f"learn(table={table},delete_learned,{flow},load:NXM_OF_ETH_SRC[]->NXM_OF_ETH_DST[],{_FOUND})"


def message(neighbor: Neighbor, ports: Iterable[int]) -> Message:
    """Build the packet-out that sends a binding through these tunnel ports."""
    ethernet = (_destination(neighbor.address.version, is_new=neighbor.is_new), neighbor.mac, _IPV6)
    addresses = (neighbor.address.packed.rjust(16, b"\0"), neighbor.datapath_key, neighbor.port_key)
    frame = _FRAME.pack(*ethernet, _VERSION, 0, _NO_NEXT_HEADER, 1, *addresses)
    outputs = b"".join(struct.pack("!HHHH", 0, 8, port, 0) for port in ports)
    return PACKET_OUT, packet_out_with(CONTROLLER, frame, outputs)
