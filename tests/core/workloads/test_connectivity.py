"""The frames of `ovenbird check connectivity`, and how the listeners interpret the replies."""

import struct

import pytest

from ovenbird.host.wire.echo import arrival_filters, dns_query, reply_filters, request
from ovenbird.host.wire.ip_packet import ETHERNET, checksum, frame
from ovenbird.model.reports.connectivity import CLOSED, OPEN, Echo

MACS = {"from_mac": "0a:00:00:00:00:01", "to_mac": "0a:00:00:00:00:02"}
ENDS = (("192.168.1.11", "192.168.2.12"), ("fd00:1::11", "fd00:2::12"))
IDENTIFIER = 40001


def echo(ends: tuple[str, str], **more: int) -> Echo:
    return Echo(number=7, host="n1", port="vm1", source=ends[0], target=ends[1], sizes=(100,), **MACS, **more)


def body_of(sent: bytes) -> bytes:
    """Return the payload of an IP packet."""
    return sent[ETHERNET + (20 if sent[12:14] == b"\x08\x00" else 40) :]


@pytest.mark.parametrize("ends", ENDS)
@pytest.mark.parametrize("protocol", ["icmp", "tcp", "udp"])
def test_sent_packet_has_the_requested_size_and_a_valid_checksum(ends: tuple[str, str], protocol: str) -> None:
    one = echo(ends, **({} if protocol == "icmp" else {protocol: 53}))
    sent = request(one, IDENTIFIER, 100, "order")
    body, is_ipv6 = body_of(sent), ":" in ends[0]
    pseudo = sent[ETHERNET + 8 : ETHERNET + 40] if is_ipv6 else sent[ETHERNET + 12 : ETHERNET + 20]
    number = {"icmp": 58 if is_ipv6 else 1, "tcp": 6, "udp": 17}[protocol]
    head = b"" if protocol == "icmp" and not is_ipv6 else pseudo + struct.pack("!II", len(body), number)
    assert checksum(head + body) == 0
    if protocol == "icmp":
        assert len(sent) == ETHERNET + 100


@pytest.mark.parametrize("ends", ENDS)
def test_datagram_is_recognized_by_its_reply_its_icmp_error_and_its_arrival(ends: tuple[str, str]) -> None:
    one, is_ipv6 = echo(ends, udp=53), ":" in ends[0]
    sent = request(one, IDENTIFIER, 1, "order")
    (_, reply), (_, refusal) = reply_filters([one], IDENTIFIER)
    back = {"to_mac": MACS["from_mac"], "from_mac": MACS["to_mac"], "source": ends[1], "target": ends[0]}
    served = frame(**back, protocol=17, body=struct.pack("!HHHH", 53, IDENTIFIER, 9, 0) + b"x")
    kind, code = (1, 4) if is_ipv6 else (3, 3)
    refused = frame(
        **back, protocol=58 if is_ipv6 else 1, body=struct.pack("!BBHI", kind, code, 0, 0) + sent[ETHERNET:]
    )
    assert (reply(served), refusal(refused)) == ((7, OPEN), (7, CLOSED))
    ((_, arrival),) = arrival_filters([one], "order")
    assert arrival(sent) == (7, OPEN)
    assert arrival(request(one, IDENTIFIER, 1, "another")) is None
    for read, whole in ((reply, served), (refusal, refused), (arrival, sent)):
        for length in range(len(whole) - 1):
            read(whole[:length])  # a truncated frame must not raise


def test_udp_payload_is_a_dns_query_that_servers_answer_immediately() -> None:
    assert b"\x12connectivity-check\x08ovenbird\x07invalid\0" in dns_query("0123456789ab", 399)
