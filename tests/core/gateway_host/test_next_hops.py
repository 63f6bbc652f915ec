"""Confirmation that the upstream router has learned an address: the ARP requests, and what the replies prove."""

import struct

from ovenbird.host.wire.arp_probe import Target, reply
from ovenbird.host.wire.icmpv6 import next_hop_request
from ovenbird.model.lenient_json import to_json
from ovenbird.model.reports.facts import AnnouncementsReport, ClaimReport, ClaimState
from ovenbird.plan.gateway_host.announcing.confirmation import LOST_S, REPLY_TIMEOUT_S, REPORT_FOR_S, Claims, Upstream
from ovenbird.plan.gateway_host.announcing.schedule import LATE_OFFSETS_S, OFFSETS_S, Announcement, Schedule

MAC, OTHER, HOP = "0a:00:00:00:00:01", "0a:00:00:00:00:02", "02:00:00:00:00:fe"
UPSTREAM = Upstream(physnet="ext", vlan=7, address="172.16.0.254", cidr="172.16.0.0/24", mac=HOP)
DEAD_UPSTREAM = Upstream(physnet="ext", vlan=7, address="172.16.0.254", cidr="172.16.0.0/24", mac="")


def one(address: str = "172.16.0.1", *, mac: str = MAC, vlan: int = 7) -> Announcement:
    return Announcement("public_localnet", "ext", vlan, mac, address)


def serving(*served: Announcement, lost: dict[str, float] | None = None) -> Claims:
    claims = Claims()
    assert claims.set_served(served, lost or {}, 100.0, 5000)
    return claims


def requested(claims: Claims, each: Announcement, now_s: float) -> bool:
    upstream = claims.next_hop_to_probe(each, [UPSTREAM], now_s)
    if upstream is not None:
        claims.note_request(each, upstream, now_s)
    return upstream is not None


def state(claims: Claims, now_s: float, mac: str = MAC) -> str:
    return to_json(claims.report(now_s).claims[mac])["state"]


def test_request_goes_to_the_next_hop_from_the_announced_address_and_vlan() -> None:
    frame = next_hop_request(one(), "172.16.0.254", HOP)
    assert frame[:6].hex(":") == HOP
    assert frame[6:12].hex(":") == MAC
    assert struct.unpack("!HHH", frame[12:18]) == (0x8100, 7, 0x0806)
    sender_mac, sender, _, target = struct.unpack("!6s4s6s4s", frame[26:46])
    assert (sender_mac.hex(":"), sender, target) == (MAC, bytes([172, 16, 0, 1]), bytes([172, 16, 0, 254]))
    assert len(frame) >= 60


def test_only_an_arp_reply_is_parsed_as_a_reply() -> None:
    asks = next_hop_request(one(vlan=0), "172.16.0.254", HOP)
    assert reply(asks) is None
    answers = (
        bytes.fromhex(MAC.replace(":", "")) + asks[6:20] + b"\0\2" + b"\2\0\0\0\0\xfe" + b"\xac\x10\0\xfe" + bytes(18)
    )
    parsed = reply(answers, 7)
    assert parsed is not None
    assert parsed.responder == Target("172.16.0.254", 7)
    assert parsed.destination.hex(":") == MAC
    assert reply(answers[:41]) is None


def test_each_mac_gets_one_request_per_round_until_it_is_confirmed() -> None:
    claims = serving(one(), one("172.16.0.102"))
    assert requested(claims, one(), 100.0)
    assert not requested(claims, one("172.16.0.102"), 100.0)
    assert claims.awaited_physnets(100.0) == {"ext"}
    assert requested(claims, one("172.16.0.102"), 100.05)
    assert claims.handle_reply(MAC, "172.16.0.254", 7, 100.06)
    assert to_json(claims.report(100.1).claims[MAC]) == {
        "address": "172.16.0.102",
        "taken_ms": 5000,
        "state": "answered",
        "next_hop": "172.16.0.254",
        "answered_ms": 60,
    }
    assert not requested(claims, one(), 100.1)
    assert claims.unconfirmed == claims.awaited_physnets(100.1) == frozenset()


def test_only_a_reply_from_the_probed_next_hop_counts() -> None:
    claims = serving(one())
    assert not claims.handle_reply(MAC, "172.16.0.254", 7, 100.0)  # no request was sent
    assert requested(claims, one(), 100.0)
    assert not claims.handle_reply(MAC, "172.16.0.253", 7, 100.0)
    assert not claims.handle_reply(MAC, "172.16.0.254", 8, 100.0)
    assert not claims.handle_reply(OTHER, "172.16.0.254", 7, 100.0)
    assert claims.handle_reply(MAC, "172.16.0.254", 7, 100.0)


def test_address_outside_the_next_hops_network_gets_no_request() -> None:
    far, other_wire, mac_alone = one("198.51.100.7"), one(vlan=8), one("")
    for each in (far, other_wire, mac_alone, one("fd00::1")):
        assert not requested(serving(each), each, 100.0)


def test_missing_reply_counts_only_for_a_live_next_hop_that_has_replied_before() -> None:
    claims = serving(one(), one("172.16.0.2", mac=OTHER))
    assert requested(claims, one(), 100.0)
    assert not claims.expire([UPSTREAM], 100.0 + REPLY_TIMEOUT_S / 2)
    assert claims.expire([UPSTREAM], 100.0 + REPLY_TIMEOUT_S)
    assert state(claims, 106.0) == "unknown"
    assert requested(claims, one("172.16.0.2", mac=OTHER), 106.0)
    assert claims.handle_reply(OTHER, "172.16.0.254", 7, 106.0)
    assert claims.expire([UPSTREAM], 107.0)
    assert state(claims, 107.0) == "silent"
    assert claims.expire([DEAD_UPSTREAM], 108.0)
    assert state(claims, 108.0) == "unknown"
    assert claims.handle_reply(MAC, "172.16.0.254", 7, 109.0)
    assert state(claims, 109.0) == "answered"


def test_releases_and_preceding_peer_failures_are_reported_for_a_while() -> None:
    claims = serving(one(), lost={"g1": 99.4, "g3": 99.0 - LOST_S})
    assert claims.report(100.0).claims[MAC].lost == {"g1": 600}
    assert claims.set_served([], {}, 101.0, 6000)
    assert claims.report(101.0) == AnnouncementsReport(released={MAC: 6000})
    assert claims.expire([], 102.0 + REPORT_FOR_S)
    assert claims.report(102.0 + REPORT_FOR_S) == AnnouncementsReport()


def test_claim_is_reconfirmed_after_the_old_gateway_releases_and_keeps_its_first_reply_time() -> None:
    claims = serving(one(), one("172.16.0.2", mac=OTHER))
    for each in (one(), one("172.16.0.2", mac=OTHER)):
        assert requested(claims, each, 100.0)
    assert claims.handle_reply(MAC, "172.16.0.254", 7, 100.02)
    claims.reconfirm(100.4, 5.0)
    assert claims.unconfirmed == {MAC, OTHER}
    assert not claims.handle_reply(MAC, "172.16.0.254", 7, 100.41), "no request was sent since"
    assert requested(claims, one(), 100.45)
    assert claims.expire([UPSTREAM], 100.4 + REPLY_TIMEOUT_S)
    assert (state(claims, 105.5), state(claims, 105.5, OTHER)) == ("silent", "silent")
    assert claims.handle_reply(MAC, "172.16.0.254", 7, 105.5)
    report = to_json(claims.report(105.5).claims[MAC])
    assert (report["state"], report["answered_ms"]) == ("answered", 20)
    claims.reconfirm(200.0, 5.0)
    assert MAC not in claims.unconfirmed, "it was acquired long ago"


def test_announcements_continue_longer_while_unconfirmed() -> None:
    schedule = Schedule()
    schedule.set_addresses(frozenset({one()}), 100.0)
    moments = []
    while len(moments) < len(OFFSETS_S) + len(LATE_OFFSETS_S):
        now_s = schedule.next_s
        schedule.due(now_s, {MAC})
        moments.append(round(now_s - 100.0, 6))
    assert tuple(moments) == OFFSETS_S + LATE_OFFSETS_S


def test_claim_reports_the_gap_only_if_the_address_was_released_because_of_a_peer_failure() -> None:
    for lost, gap_ms in (({"g1": 110.1}, 12_000), ({"g1": 121.0}, None), ({}, None)):
        claims = serving(one())
        claims.set_served([], lost, 110.0, 15_000)
        claims.set_served([one()], lost, 122.0, 27_000)
        assert claims.report(122.0).claims[MAC].gap_ms == gap_ms
        assert claims.report(122.0).claims[MAC].lost.keys() == lost.keys()


def routers(count: int) -> list[Announcement]:
    return [one(f"172.16.0.{number}", mac=f"0a:00:00:00:01:0{number}") for number in range(1, count + 1)]


def test_only_four_routers_of_a_takeover_are_confirmed_outside_the_budget() -> None:
    addresses = routers(7)
    claims = serving(*addresses[:2])
    assert not claims.set_served(addresses[:2], {}, 100.25, 5250)
    claims.set_served(addresses[:6], {}, 100.5, 5500)
    assert [claims.is_urgent(address.mac, 100.5) for address in addresses] == [True] * 4 + [False] * 3
    claims.set_served(addresses, {}, 101.0, 6000)
    assert [claims.is_urgent(address.mac, 105.0) for address in addresses] == [False, False, True, True] + [
        False
    ] * 2 + [True]


def test_router_that_waits_for_the_budget_reports_no_time_and_is_silent_only_after_four_requests() -> None:
    *_, answered, unanswered = addresses = routers(6)
    claims = serving(*addresses, lost={"g1": 99.5})
    waiting = {"address": "", "next_hop": "", "taken_ms": 5000, "state": "unknown", "lost": {"g1": 500}}
    assert to_json(claims.report(100.0).claims[answered.mac]) == waiting
    requested(claims, answered, 103.0)
    claims.handle_reply(answered.mac, UPSTREAM.address, 7, 103.0)
    assert to_json(claims.report(103.0).claims[answered.mac]) == waiting | {"state": "answered"}
    states = []
    for now_s in range(110, 114):
        requested(claims, unanswered, now_s)
        claims.expire([UPSTREAM], now_s)
        states.append(state(claims, now_s, unanswered.mac))
    assert states == ["unknown"] * 3 + ["silent"]
    assert not claims.expire([UPSTREAM], 114.0)
    (report,) = claims.report(100.0 + REPORT_FOR_S).claims.values()
    assert (report.address, report.next_hop) == (unanswered.address, UPSTREAM.address), "only a problem stays"


def test_reply_is_awaited_for_five_seconds_and_only_from_a_live_next_hop() -> None:
    claims = serving(one())
    assert claims.next_hop_to_probe(one(), [DEAD_UPSTREAM], 100.0) is None
    assert claims.report(100.0).claims[MAC] == ClaimReport(taken_ms=5000, state=ClaimState.WAITING)
    requested(claims, one(), 100.0)
    assert [claims.awaited_physnets(now_s) for now_s in (104.9, 105.0)] == [{"ext"}, set()]
