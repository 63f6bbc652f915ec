"""The parsers of frames, and of what the kernel, Open vSwitch and BIRD send."""

import socket
import struct
from ipaddress import ip_address

from tests.core.parsers.parser import Parser, edited, text
from tests.core.parsers.playback import played

from ovenbird.host.bgp.bird import PROTOCOLS, send_command
from ovenbird.host.openflow import conntrack_messages, tunnel_probe
from ovenbird.host.openflow.connection import Connection, flow_changes
from ovenbird.host.switch.link import concerns_interfaces
from ovenbird.host.wire import arp_probe, conntrack_netlink, echo
from ovenbird.host.wire import replication_protocol as protocol
from ovenbird.host.wire.echo import arrival_filters, reply_filters
from ovenbird.host.wire.icmpv6 import unsolicited_advertisement
from ovenbird.host.wire.ip_packet import ETHERNET, frame
from ovenbird.model.errors import Refused, Unavailable
from ovenbird.model.reports.connectivity import Echo
from ovenbird.plan.conntrack.entries import parse_entries
from ovenbird.plan.replication.entries import parse_line

MAC = bytes.fromhex("0a0000000001")
ARP_REPLY = bytes.fromhex(
    "0a0000000002 0a0000000001 0806 0001 0800 0604 0002 0a0000000001 c0000201 0a0000000002"
) + bytes(4)
ADVERTISEMENT = unsolicited_advertisement(MAC, ip_address("2001:db8::1").packed)


def neighbor_reply(data):
    if (found := arp_probe.reply(data)) is not None:
        arp_probe.request(found.responder, found.destination, found.mac, found.requester)  # the next probe
        assert len(found.mac) == len(found.destination) == 6
    return found


IDENTIFIER = 40001
MACS = {"from_mac": "0a:00:00:00:00:01", "to_mac": "0a:00:00:00:00:02"}
ECHOES = [
    Echo(number=7, host="n1", port="vm1", source=source, target=target, sizes=(100,), **MACS, **port)
    for source, target in (("192.0.2.1", "192.0.2.2"), ("2001:db8::1", "2001:db8::2"))
    for port in ({}, {"tcp": 80}, {"udp": 53})
]
READERS = [read for _, read in (*reply_filters(ECHOES, IDENTIFIER), *arrival_filters(ECHOES, "id"))]


def frames_of(one):
    """Return the frames that the listeners of an echo receive."""
    sent, is_ipv6 = echo.request(one, IDENTIFIER, 100, "id"), ":" in one.target
    icmp = socket.IPPROTO_ICMPV6 if is_ipv6 else socket.IPPROTO_ICMP

    def back(protocol, body):
        return frame(one.from_mac, one.to_mac, one.target, one.source, protocol, body)

    if one.tcp:
        return [back(6, struct.pack("!HHIIBBHHH", 80, IDENTIFIER, 0, one.number + 1, 0x50, 0x12, 0, 0, 0))]
    if one.udp:
        unreachable = struct.pack("!H6x", 0x0104 if is_ipv6 else 0x0303) + sent[ETHERNET:]
        return [sent, back(17, struct.pack("!HHHH", 53, IDENTIFIER, 8, 0)), back(icmp, unreachable)]
    return [back(icmp, struct.pack("!BBHHH", 129 if is_ipv6 else 0, 0, 0, IDENTIFIER, one.number))]


def echo_reply(data):
    found = [each for read in READERS if (each := read(data))]
    assert all(number == 7 for number, _ in found)
    return found


TOKEN = b"12345678"
PACKET_IN = struct.pack("!IHH2x", 0, 0, 7) + bytes.fromhex("026f76656e02") + tunnel_probe.request(TOKEN, 100)[6:]
MATCH = struct.pack("!I6sIIIQ", 0x00000206, MAC, 0x00011C04, 3, 0x80000408, 7)
UPDATES = (
    struct.pack("!HHII4x", 0xFFFF, 0, 0x2320, 2)
    + struct.pack("!HHHHHHHB9x32s", 56, 0, 0, 50, 0, 0, len(MATCH), 8, MATCH)
    + struct.pack("!HHI", 8, 3, 1)
    + struct.pack("!HHHHHHHB9x", 24, 1, 0, 0, 0, 0, 0, 8)
)


def message(kind, number, body=b""):
    return struct.pack("!BBHI", 1, kind, 8 + len(body), number) + body


def aggregate(number):
    return message(17, number, struct.pack("!HHII4xQQI4x", 0xFFFF, 0, 0x2320, 1, 3, 250, tunnel_probe.FLOWS))


async def read_bridge(path, _):
    async with Connection(path) as bridge:
        counts = await bridge.count([1])
        await bridge.execute([])
        return counts, await bridge.next_changes()


async def probe_tunnels(path, _):
    async with tunnel_probe.ProbeConnection(path) as bridge:
        await bridge.listen()
        return await bridge.probe({7: [100]}, 0)


OPENFLOW_ERRORS = (Unavailable, EOFError, ConnectionError)
HELLO = message(0, 1)
BIRD = b"0001 BIRD 2.0.12 ready.\n2002-Name Proto\n1002-upstream BGP\n  BGP state: Established\n0000 \n"
CONNTRACK = (
    b"tcp,orig=(src=10.0.0.1,dst=10.0.0.9,sport=1,dport=2),reply=(src=10.0.0.2,dst=10.0.0.1,sport=2,dport=1),zone=5,"
    b"mark=1,labels=0x2,protoinfo=(state=ESTABLISHED)\n"
    b"icmpv6,orig=(src=fd00::1,dst=fd00::2,id=7,type=128,code=0),reply=(src=fd00::2,dst=fd00::1,id=7,type=129,code=0),"
    b"zone=5\n"
)

UPDATE = protocol.encode(
    protocol.Update(port="gw", add=(CONNTRACK.decode().partition(",protoinfo")[0].replace("zone=5", "zone=1"),))
)


def replication_message(data):
    message = protocol.decode(data)
    for line in message.add if isinstance(message, protocol.Update) else ():
        entry = parse_line(line, {1: 7, 2: 9})
        try:
            conntrack_messages.establish(entry), conntrack_messages.flush(entry), conntrack_netlink.create(entry, 1)
        except (ValueError, OSError) as error:
            raise AssertionError(line) from error
    return message


PARSERS = {
    "replication_message": Parser(
        replication_message,
        [UPDATE, *map(protocol.encode, (protocol.Round(ports=("gw",)), protocol.Result(replicated={"gw": 1})))],
        (ValueError,),
    ),
    "neighbor_reply": Parser(neighbor_reply, [ARP_REPLY, ADVERTISEMENT]),
    "echo_reply": Parser(echo_reply, [each for one in ECHOES for each in frames_of(one)]),
    "tunnel_reply": Parser(lambda data: tunnel_probe.reply_in(data, TOKEN), [PACKET_IN]),
    "flow_updates": Parser(lambda data: list(flow_changes(data)), [UPDATES]),
    "openflow_stream": Parser(
        lambda data: played([data], read_bridge),
        [HELLO + message(2, 9, b"echo") + aggregate(2) + message(19, 3) + message(17, 0, UPDATES)],
        OPENFLOW_ERRORS,
        {"incomplete hello": HELLO[:4]},
        examples=150,
    ),
    "openflow_probes": Parser(
        lambda data: played([data], probe_tunnels),
        [HELLO + message(8, 3, bytes(4)) + message(10, 0, PACKET_IN) + aggregate(6)],
        OPENFLOW_ERRORS,
        examples=150,
    ),
    "netlink": Parser(
        lambda data: concerns_interfaces(data, [3]),
        [struct.pack("IHH8x4xI", 24, 20, 0, 3), struct.pack("IHH8x12xHHI", 36, 24, 0, 8, 4, 3)],
        findings={"short message": b"\0"},
    ),
    "conntrack": Parser(
        lambda data: list(parse_entries(text(data), {5})),
        [CONNTRACK],
        findings={
            "unknown protocol name": edited(CONNTRACK, b"tcp", b"gre"),
            "label that is not hexadecimal": edited(CONNTRACK, b"0x2", b"0xg"),
            "long number": edited(CONNTRACK, b"zone=5", b"zone=" + b"5" * 5000),
        },
    ),
    "bird": Parser(
        lambda data: played([data], lambda path, _: send_command(path, PROTOCOLS, timeout_s=60)),
        [BIRD],
        (Unavailable, Refused),
        {"superscript digit": edited(BIRD, b"0000", "000\u00b2".encode())},
        examples=150,
    ),
}
