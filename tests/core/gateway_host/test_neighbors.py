"""A gateway finds replaced machines, and never gives up a MAC address that still answers."""

import pytest

from ovenbird.plan.diagnosis.upstream_faults import aging_findings
from ovenbird.plan.gateway_host.probes.arp import Prober
from ovenbird.plan.gateway_host.probes.mac_bindings import GONE_S, Neighbor, NeighborChecks
from ovenbird.plan.gateway_host.probes.probed_hop import Subject

OLD, NEW = "02:00:00:00:00:01", "02:00:00:00:00:02"
SERVER = Neighbor(vlan=0, address="172.16.0.60", mac=OLD)


class Segment:
    """Checks, and the machines that answer them."""

    def __init__(self, neighbors=(SERVER,)):
        self.checks, self.now_s, self.sent = NeighborChecks(), 1000.0, []
        self.checks.set_neighbors(neighbors, self.now_s)

    def run(self, duration_s, owners, frames_per_s=2):
        for _ in range(4 * int(duration_s)):
            self.now_s += 0.25
            for request in self.checks.due(frames_per_s, self.now_s):
                self.sent.append(request)
                macs = [mac for mac in owners if request.is_broadcast or mac == request.neighbor.mac]
                replies = {Neighbor(vlan=0, address=request.neighbor.address, mac=mac) for mac in macs}
                self.checks.note_replies(replies, self.now_s)


def test_replaced_machine_is_found_within_15_s():
    segment = Segment()
    segment.run(15, [NEW])
    assert segment.checks.replaced() == {SERVER: NEW}


def test_binding_that_differs_from_the_probed_next_hop_is_corrected_within_5_s():
    segment = Segment(())
    segment.checks.set_neighbors([SERVER], segment.now_s, doubted=[SERVER])
    segment.run(5, [NEW])
    assert segment.checks.replaced() == {SERVER: NEW}


def test_second_machine_is_not_even_asked_while_the_first_answers():
    segment = Segment()
    segment.run(600, [NEW, OLD])
    assert segment.sent
    assert not any(request.is_broadcast for request in segment.sent)
    assert (segment.checks.replaced(), segment.checks.gone(segment.now_s)) == ({}, {})


def test_machine_keeps_its_binding_through_a_silence_although_another_one_returns_with_it():
    segment = Segment()
    segment.run(GONE_S - 20, [])
    assert segment.checks.gone(segment.now_s) == {}
    segment.run(60, [NEW, OLD])
    assert (segment.checks.replaced(), segment.checks.gone(segment.now_s)) == ({}, {})


@pytest.mark.parametrize("has_answered", [False, True])
def test_machine_is_gone_after_five_silent_minutes(has_answered):
    segment = Segment()
    segment.run(15, [OLD] * has_answered)
    segment.run(GONE_S + 25, [])
    assert segment.checks.gone(segment.now_s) == {SERVER: has_answered}


def test_many_neighbors_take_turns_within_the_budget():
    neighbors = [Neighbor(vlan=0, address=f"172.16.0.{number}", mac=OLD) for number in range(200)]
    segment = Segment(neighbors)
    segment.run(120, [OLD])
    assert len(segment.sent) <= 2 * 120
    assert {request.neighbor for request in segment.sent} == set(neighbors)


def probe_next_hop(prober, owners, from_s, duration_s=2):
    replies = []
    for tick in range(20 * duration_s):
        probes = prober.tick(replies, from_s + tick / 20, from_s + tick / 20)
        replies = [("router", mac) for probe in probes for mac in owners if probe.mac in ("", mac)]


def test_next_hop_is_probed_where_ovn_has_learned_it_until_that_stops_answering():
    prober = Prober(10)
    prober.set_subjects({"router": Subject(target="router")})
    hop = prober.hops["router"]
    probe_next_hop(prober, [OLD], 0)
    hop.follow(NEW)
    probe_next_hop(prober, [], 2, duration_s=1)  # the retries are broadcasts, which both answer afterwards
    probe_next_hop(prober, [OLD, NEW], 3, duration_s=10)
    assert (hop.mac, hop.replaced_mac) == (NEW, "")
    probe_next_hop(prober, [OLD], 13, duration_s=2)
    assert (hop.mac, hop.replaced_mac) == (OLD, NEW)


@pytest.mark.parametrize(
    ("version", "threshold", "fix"),
    [
        ("25.03.0", "300", "25.03.3"),
        ("25.03.2", "10.0.0.0/8:0;2001:db8::/64:60", "25.03.3"),
        ("24.03.6", "1", "24.03.8"),
        ("24.09.3", "1", "25.03.3"),
        ("24.09.2", "1", None),
        ("25.03.0", "0", None),
        ("25.03.0", "10.0.0.0/8:0;0", None),
        ("25.03.3", "300", None),
        ("23.03.1", "300", None),
        ("", "300", None),
    ],
)
def test_aging_is_named_only_with_an_affected_version(version, threshold, fix):
    routers = {"neutron-1": {"mac_binding_age_threshold": threshold}, "r1": {}}
    found = [
        (one.rule, one.subject, f"OVN {fix} " in one.hint) for one in aging_findings(routers, [version, "26.03.0"])
    ]
    assert found == ([("router.mac_binding_aging", "neutron-1", True)] if fix else [])


def test_replacement_that_another_gateway_has_found_first_is_not_forgotten():
    prober = Prober(10)
    prober.set_subjects({"router": Subject(target="router")})
    hop = prober.hops["router"]
    for senders in ([OLD], [NEW]):
        hop.identify(senders, 0)
    hop.follow(NEW)
    assert (hop.mac, hop.replaced_mac) == (NEW, OLD)


def test_next_hop_whose_packets_arrive_keeps_its_mac_address_and_the_other_machine_is_reported_until_it_is_gone():
    prober = Prober(10)
    prober.set_subjects({"router": Subject(target="router")})
    hop = prober.hops["router"]
    probe_next_hop(prober, [OLD], 0, duration_s=2)
    for second in range(2, 6):
        hop.forwarded_s = second + 0.5
        probe_next_hop(prober, [NEW], second, duration_s=1)
    assert (hop.mac, hop.replaced_mac, hop.is_shared) == (OLD, "", True)
    probe_next_hop(prober, [OLD, NEW], 6, duration_s=100)
    assert (hop.mac, hop.rival_mac, hop.is_shared) == (OLD, NEW, True)
    probe_next_hop(prober, [OLD], 106, duration_s=61)
    assert not hop.is_shared


def test_next_hop_that_has_been_replaced_is_not_reported_as_two_machines():
    prober = Prober(10)
    prober.set_subjects({"router": Subject(target="router")})
    probe_next_hop(prober, [OLD], 0, duration_s=2)
    probe_next_hop(prober, [NEW], 2, duration_s=2)
    assert (prober.hops["router"].mac, prober.hops["router"].is_shared) == (NEW, False)
