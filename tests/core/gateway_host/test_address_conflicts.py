"""Which replies to a gateway's probes are address conflicts, and how many probes are sent."""

import struct
from collections.abc import Callable, Iterable
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ovenbird.host.wire.arp_probe import Target, reply, request
from ovenbird.model.reports.address_conflicts import AddressConflict
from ovenbird.plan.gateway_host.announcing.address_conflicts import (
    MAX_SUSPECTS,
    PER_ROUND,
    UNSPECIFIED,
    AddressWatch,
    Probe,
    control_addresses,
)
from ovenbird.plan.gateway_host.announcing.schedule import RECENT_S, Announcement, Ingress, Owner

MAC, FLOATING_MAC, FOREIGN, PROXY = (f"0a:00:00:00:00:0{number}" for number in range(1, 5))
ADDRESS = "172.16.0.1"
GATEWAY = Ingress(1, 1, MAC)
Network = Callable[[Probe], Iterable[str]]
"""Returns the MAC addresses that reply to a probe."""


def owned(*addresses: str, mac: str = MAC) -> dict[Announcement, Owner]:
    networks = ("junk", f"{ADDRESS}/16")
    owner = Owner(port="r1_public", gateway=GATEWAY, answering=Ingress(1, 1, mac), networks=networks)
    return {Announcement("public_localnet", "ext", 7, mac, address): owner for address in addresses}


def many(count: int) -> list[str]:
    return [f"172.16.{1 + number // 250}.{1 + number % 250}" for number in range(count)]


def has(mac: str, *addresses: str) -> Network:
    return lambda probe: [mac] if probe.address in addresses else []


class Gateway:
    def __init__(self, owners: dict[Announcement, Owner]) -> None:
        self.owners, self.watch, self.now_s = owners, AddressWatch(), 0.0
        self.sent: list[list[Probe]] = []
        self.defended: set[Announcement] = set()
        self._answers: list[tuple[Probe, str]] = []

    def run(self, seconds: int, network: Network = lambda _: ()) -> set[tuple[str, str]]:
        """Run for some seconds, and return every conflict that was reported."""
        seen = set()
        for _ in range(seconds):
            self.watch.watch(self.owners, self.now_s)
            self.defended |= self.watch.handle_replies(self._answers, self.now_s)
            self.sent.append(self.watch.due(self.now_s))
            self._answers = [(probe, mac) for probe in self.sent[-1] for mac in network(probe)]
            seen |= {(each.address, each.other_mac) for each in self.watch.conflicts}
            self.now_s += 1.002
        return seen


@pytest.mark.parametrize("address", [ADDRESS, "2001:db8::1"])
@pytest.mark.parametrize("mac", [FOREIGN, MAC])
def test_a_conflict_is_reported_until_it_is_repaired(address: str, mac: str) -> None:
    gateway = Gateway(owned(address))
    assert gateway.run(11, has(mac, address)) == {(address, mac)}
    assert bool(gateway.defended) == (mac == MAC)
    gateway.run(8)
    assert gateway.run(60) == set()


@pytest.mark.parametrize("phase_s", range(10, 16))
def test_overlap_during_a_planned_move_is_not_a_conflict(phase_s: int) -> None:
    gateway = Gateway(owned(ADDRESS))
    assert gateway.run(phase_s) | gateway.run(4, has(MAC, ADDRESS)) | gateway.run(30) == set()


def test_router_is_not_probed_just_after_a_takeover_or_after_it_leaves() -> None:
    gateway = Gateway(owned(ADDRESS))
    assert gateway.run(20, has(MAC, ADDRESS))
    assert not any(gateway.sent[: int(RECENT_S)])
    gateway.owners = {}
    assert gateway.run(1) == set()


def test_the_host_of_a_distributed_floating_ip_may_answer_for_it() -> None:
    gateway = Gateway(owned(ADDRESS, mac=FLOATING_MAC))
    assert gateway.run(30, lambda probe: [FLOATING_MAC, *has(FOREIGN, ADDRESS)(probe)]) == {(ADDRESS, FOREIGN)}


def test_arp_proxy_is_not_a_conflict_and_does_not_hide_one() -> None:
    addresses = many(100)
    assert Gateway(owned(*addresses)).run(200, lambda _: [PROXY]) == set()
    behind = has(FOREIGN, addresses[-1])
    assert Gateway(owned(*addresses)).run(25, lambda probe: [PROXY, *behind(probe)]) == {(addresses[-1], FOREIGN)}
    assert Gateway(owned(ADDRESS)).run(60, lambda probe: [PROXY] * (probe.sender != UNSPECIFIED)) == set()


def test_probes_and_reports_are_bounded_and_every_address_is_probed() -> None:
    addresses = many(1000)
    gateway = Gateway(owned(*addresses))
    gateway.run(int(RECENT_S) + len(addresses) // PER_ROUND)
    assert {probe.address for turn in gateway.sent for probe in turn} == set(addresses)
    assert len(gateway.run(20, has(FOREIGN, *addresses))) == MAX_SUSPECTS
    assert max(map(len, gateway.sent)) <= PER_ROUND + MAX_SUSPECTS + 4


def test_a_probe_has_no_sender_address() -> None:
    assert request(Target(ADDRESS), bytes(6))[28:32] == bytes(4)


ARP_REPLY = bytes(12) + struct.pack("!HHHBBH", 0x0806, 1, 0x0800, 6, 4, 2)
ADVERTISEMENT = bytes(12) + b"\x86\xdd" + bytes(6) + bytes((58, 255)) + bytes(32) + bytes((136, 0))


@given(st.sampled_from((b"", ARP_REPLY, ADVERTISEMENT)), st.binary(max_size=80))
def test_arbitrary_frames_do_not_break_the_parser(head: bytes, rest: bytes) -> None:
    found = reply(head + rest)
    assert found is None or len(found.mac) == 6


def probes_of(owners: dict[Announcement, Owner]) -> set[tuple[str, str]]:
    gateway = Gateway(owners)
    gateway.run(6)
    return {(probe.address, probe.sender) for probe in gateway.sent[-1]}


def test_conflict_names_the_port_the_network_and_both_mac_addresses() -> None:
    gateway = Gateway(owned(ADDRESS))
    gateway.run(11, has(FOREIGN, ADDRESS))
    assert gateway.watch.conflicts == (
        AddressConflict(
            address=ADDRESS,
            localnet="public_localnet",
            physnet="ext",
            vlan=7,
            port="r1_public",
            mac=MAC,
            other_mac=FOREIGN,
        ),
    )
    assert {(probe.physnet, probe.vlan) for turn in gateway.sent for probe in turn} == {("ext", 7)}


def test_suspect_is_probed_every_two_seconds_and_confirmed_or_cleared_by_three_probes() -> None:
    gateway = Gateway(owned(ADDRESS))
    reported = [bool(gateway.run(1, has(MAC, ADDRESS) if second < 12 else has(MAC))) for second in range(30)]
    assert [second for second, probes in enumerate(gateway.sent) if probes] == [5, 7, 9, 11, 13, 15, 17, 19, 24, 29]
    assert [second for second, is_reported in enumerate(reported) if is_reported] == list(range(10, 19))


def test_only_a_routers_sole_address_is_also_probed_from_its_subnet() -> None:
    plain = {(ADDRESS, UNSPECIFIED)}
    assert probes_of(owned(ADDRESS, "2001:db8::1")) == plain | {(ADDRESS, "172.16.0.0"), ("2001:db8::1", UNSPECIFIED)}
    assert probes_of(owned(ADDRESS, "172.16.0.2")) == plain | {("172.16.0.2", UNSPECIFIED)}
    assert probes_of(owned(ADDRESS, mac=FLOATING_MAC)) == plain
    for networks, senders in (
        ((f"{ADDRESS}/31",), ()),
        ((f"{ADDRESS}/30",), ("172.16.0.0",)),
        ((f"{ADDRESS}/32", "10.0.0.1/8"), ("172.16.0.0",)),
    ):
        owners = {address: replace(owner, networks=networks) for address, owner in owned(ADDRESS).items()}
        assert probes_of(owners) == plain | {(ADDRESS, sender) for sender in senders}


@pytest.mark.parametrize(
    ("subnet", "hosts"), [("10.0.0.0/24", {32, 96, 160, 224}), ("10.0.0.0/29", {1, 3, 5, 6}), ("10.0.0.0/30", set())]
)
def test_control_addresses_are_spread_over_the_subnet_without_its_broadcast(subnet: str, hosts: set[int]) -> None:
    assert control_addresses(subnet) == {f"10.0.0.{host}" for host in hosts}


@pytest.mark.parametrize("frames_per_s", [0.5, 1, 3])
def test_every_probe_gets_its_turn_within_the_budget_of_its_network(frames_per_s: float) -> None:
    owners = {}
    for number in range(10):
        owner = Owner(port="r", gateway=GATEWAY, answering=GATEWAY, networks=(f"{ADDRESS}/16",))
        for physnet in ("ext", "other"):
            owners[Announcement(physnet, physnet, 0, f"0a:00:00:00:01:0{number}", f"172.16.1.{number}")] = owner
    watch = AddressWatch()
    watch.watch(owners, 0)
    budget = {"ext": frames_per_s, "other": frames_per_s}
    sent = [probe for now_s in range(5, 65) for probe in watch.due(now_s, budget)]
    for physnet in budget:
        own = [probe for probe in sent if probe.physnet == physnet]
        assert len(own) == 60 * frames_per_s
        assert len(set(own[:20])) == 20
