"""What a gateway probes with IP packets, and what it concludes from the replies."""

import math
from collections import Counter
from dataclasses import replace

import pytest

from ovenbird.model.objects.kinds import ExternalNetwork
from ovenbird.plan.gateway_host.announcing.schedule import Announcement, Ingress, Owner
from ovenbird.plan.gateway_host.probes.ip import EXTRA_ROUND_S, REPLY_S, IpProber, Subject, latest_sources
from ovenbird.plan.gateway_host.probes.ip_targets import ip_targets, sources_of
from ovenbird.plan.gateway_host.probes.messages import IpNews

PUBLIC = {"physnet": "ext", "cidr": "192.0.2.0/24", "gateway": "192.0.2.254"}
DUAL_STACK = {**PUBLIC, "cidr6": "2001:db8::/64", "gateway6": "fe80::1"}
V4, V6 = "next hop of public", "next hop of public by IPv6"


def targets_of(spec, neighbors=None):
    paths = ip_targets({"public": spec}, neighbors or {})
    return {name: path.addresses for name, path in paths.items()}


def test_monitors_replace_the_upstream_router_of_their_family():
    assert targets_of(DUAL_STACK) == {V4: ("192.0.2.254",), V6: ("fe80::1",)}
    assert targets_of({**DUAL_STACK, "monitors": ["198.51.100.1"]}) == {V4: ("198.51.100.1",), V6: ("fe80::1",)}
    assert targets_of({**DUAL_STACK, "monitors": []}) == targets_of({**PUBLIC, "gateway": None}) == {}


def test_routed_network_probes_the_bgp_neighbors_and_not_the_host_itself():
    assert targets_of(PUBLIC, {"ext": ["10.0.0.1", "10.0.1.1"]}) == {V4: ("10.0.0.1", "10.0.1.1")}


@pytest.mark.parametrize(
    ("monitors", "problem"), [(["2001:db8:1::1"], "requires gateway6"), (["198.51.100.1"] * 5, "at most 4")]
)
def test_monitors_that_cannot_be_probed_are_rejected(monitors, problem):
    with pytest.raises(ValueError, match=problem):
        ExternalNetwork(**PUBLIC, monitors=tuple(monitors))


def test_probes_come_from_a_routers_own_address_and_never_from_a_floating_ip():
    ingress = Ingress(1, 1, "mac")
    owner = Owner(port="lrp", gateway=ingress, answering=ingress, networks=("192.0.2.1/24",))
    own, floating = (Announcement("ln", "ext", 0, "mac", address) for address in ("192.0.2.1", "192.0.2.100"))
    other_vlan = Announcement("ln7", "ext", 7, "mac", "192.0.2.1")
    paths = ip_targets({"public": DUAL_STACK}, {})
    assert sources_of(dict.fromkeys((floating, other_vlan, own), owner), paths) == {V4: [own], V6: []}


class Gateway:
    def __init__(self, names=(V4,), targets=("a",), sources=("r1",)):
        self.prober, self.now_s = IpProber("ext"), 0.0
        self.names, self.targets, self.sources, self.arrived = names, targets, sources, set()

    def run(self, seconds, answers, *, news=None, with_traffic=(), **known):
        """Return the probes that were sent."""
        sent = []
        for _ in range(2 * seconds):
            self.now_s += 0.5
            subject = Subject(**{"targets": self.targets, "sources": self.sources, "can_probe": True, **known})
            busy = self.prober.watched.intersection(with_traffic)
            self.prober.set_subjects({name: replace(subject, has_traffic=name in busy) for name in self.names})
            self.prober.judge(self.arrived, [news or IpNews()], self.now_s)
            probes = self.prober.due(self.now_s)
            self.arrived = {probe.number for probe in probes if answers(probe)}
            sent += probes
        return sent

    @property
    def result(self):
        return self.prober.results[V4]


def everything(_probe):
    return True


def nothing(_probe):
    return False


def test_path_is_silent_after_three_seconds_but_not_after_a_failover_of_the_upstream_router():
    gateway = Gateway()
    gateway.run(3, everything)
    assert gateway.result.is_working
    gateway.run(2, nothing)
    gateway.run(3, everything)
    assert gateway.result.is_working
    gateway.run(4, nothing)
    assert gateway.result.is_silent


def test_path_works_while_any_monitor_replies():
    gateway = Gateway(targets=("a", "b"))
    gateway.run(3, everything)
    gateway.run(5, lambda probe: probe.target == "b")
    assert (gateway.result.is_working, gateway.result.target) == (True, "b")


def test_silence_that_another_check_explains_does_not_count():
    gateway = Gateway()
    gateway.run(3, everything)
    assert gateway.run(10, nothing, can_probe=False) == []
    assert not (gateway.result.is_silent or gateway.result.is_working)


def test_rate_does_not_grow_with_the_networks_and_all_are_probed():
    names = [f"next hop of v{number}" for number in range(200)]
    sent = Gateway(names).run(20, everything)
    assert len(sent) <= 20 * 16
    assert Counter(probe.path for probe in sent).keys() == set(names)


def test_path_works_while_any_address_gets_a_reply_from_any_target():
    gateway = Gateway(targets=("a", "b"), sources=("r1", "r2", "r3"))
    gateway.run(3, everything)
    for _ in range(10):
        gateway.run(1, lambda probe: (probe.source, probe.target) == ("r3", "b"))
        assert not gateway.result.is_silent
    assert (gateway.result.is_working, gateway.result.source) == (True, "r3")


def test_router_that_has_just_arrived_is_probed_until_it_gets_a_reply():
    gateway = Gateway()
    gateway.run(3, everything)
    gateway.sources = latest_sources(gateway.sources, ["r1", "r2"])
    gateway.run(3, lambda probe: probe.source == "r1")
    assert (gateway.result.is_working, gateway.result.source) == (True, "r1")
    gateway.run(1, everything)
    assert gateway.result.source == "r2"


def test_standby_sends_nothing_and_keeps_its_failure_unless_the_active_gateway_has_shared_it():
    gateway = Gateway()
    gateway.run(3, everything)
    gateway.run(4, nothing)
    assert gateway.run(20, everything, sources=()) == []
    assert gateway.result.is_blocked
    gateway.run(1, nothing, sources=(), news=IpNews(recovered=(V4,)))
    assert not gateway.result.is_silent


@pytest.mark.parametrize(
    ("known", "is_blocked"),
    [
        ({}, True),
        ({"with_traffic": (V4,)}, False),
        ({"with_traffic": (V6,)}, False),
        ({"with_traffic": (V4,), "news": IpNews(working=(V4,))}, False),
        ({"answers_host": False}, False),
        ({"answers_host": True}, True),
    ],
)
def test_silent_uplink_is_blocked_only_if_nothing_shows_that_the_target_is_the_cause(known, is_blocked):
    gateway = Gateway(names=(V4, V6))
    gateway.run(3, everything)
    gateway.run(4, nothing, **known)
    assert (gateway.result.is_silent, gateway.result.is_blocked, gateway.prober.is_blocked) == (
        True,
        is_blocked,
        is_blocked,
    )


def test_target_that_never_replied_counts_only_if_it_answers_the_host_or_another_gateway():
    gateway = Gateway()
    gateway.run(10, nothing)
    assert not gateway.prober.is_blocked
    gateway.run(1, nothing, news=IpNews(working=(V4,)))
    assert gateway.prober.is_blocked
    gateway.run(1, nothing, answers_host=True)
    assert gateway.prober.is_blocked


def test_uplink_is_not_blocked_while_another_network_works():
    gateway = Gateway(names=(V4, "next hop of other"))
    gateway.run(3, everything)
    gateway.run(10, lambda probe: probe.path != V4, news=IpNews(working=(V4,)))
    assert gateway.result.is_blocked
    assert not gateway.prober.is_blocked


def test_reply_to_a_router_that_has_left_does_not_make_it_the_source_again():
    prober = IpProber("ext")
    prober.set_subjects({V4: Subject(targets=("a",), sources=("r1", "r2"), can_probe=True)})
    replies = {probe.number for probe in prober.due(0)}
    prober.set_subjects({V4: Subject(targets=("a",), sources=("r2",), can_probe=True)})
    prober.judge(replies, [], 0.5)
    assert [probe.source for probe in prober.due(0.5)] == ["r2"]


def test_gateway_that_has_yielded_keeps_its_sources_but_takes_no_new_one():
    assert latest_sources(["pinned", "gone"], ["claimed", "pinned"], has_yielded=True) == ("pinned",)


def test_router_that_was_not_among_the_probed_ones_starts_no_new_measurement_when_they_leave():
    """That would end a yield, and bring the routers back to the broken gateway."""
    gateway, routers = Gateway(), ("r1", "r2", "r3", "r4", "pinned")
    gateway.run(3, everything, sources=routers)
    assert {probe.source for probe in gateway.run(5, nothing, sources=routers)} == set(routers[:4])
    assert gateway.result.is_blocked
    gateway.run(1, nothing, sources=("pinned",))
    assert gateway.result.is_blocked


WORKS = IpNews(working=(V4,))


class HurriedGateway(Gateway):
    """It also sends extra rounds, and its replies take time."""

    def __init__(self):
        super().__init__(sources=("r1", "r2", "r3"))
        self.due_s, self.round_s, self.sent = {}, 0.0, []

    def run(self, seconds, *, news=WORKS, delay_s=0.0):
        until_s, self.sent = self.now_s + seconds, []
        while self.now_s < until_s:
            self.now_s += EXTRA_ROUND_S
            arrived = {number for number, due_s in self.due_s.items() if due_s <= self.now_s}
            is_extra = self.now_s < self.round_s
            if is_extra and not (self.prober.awaits_replies and self.prober.needs_extra_round(arrived, self.now_s)):
                continue
            self.round_s = self.round_s if is_extra else self.now_s + 0.5
            self.prober.set_subjects({V4: Subject(targets=self.targets, sources=self.sources, can_probe=True)})
            self.prober.judge(arrived, [news], self.now_s)
            probes = self.prober.due(self.now_s, is_extra=is_extra)
            self.due_s |= {probe.number: self.now_s + delay_s for probe in probes}
            self.sent += probes
        return self.result


def test_silence_is_noticed_early_while_another_gateway_gets_replies():
    gateway = HurriedGateway()
    assert gateway.run(3).is_working
    assert len(gateway.sent) == 6
    assert gateway.run(1.4, delay_s=math.inf).is_blocked
    assert {probe.source for probe in gateway.sent[:4]} == {"r1", "r2", "r3"}
    assert gateway.run(5, delay_s=math.inf).is_blocked
    assert len(gateway.sent) <= 3 * 10, "the extra rounds have ended"


def test_early_silence_is_withdrawn_when_the_other_gateway_loses_its_replies_too():
    gateway = HurriedGateway()
    gateway.run(3)
    assert gateway.run(1.2, delay_s=math.inf).is_silent
    assert not gateway.prober.is_blocked, "no gateway yields for it"
    assert not gateway.run(EXTRA_ROUND_S / 2, news=IpNews(), delay_s=math.inf).is_silent
    assert gateway.run(2, news=IpNews(), delay_s=math.inf).is_silent


def test_gateway_without_a_comparison_sends_no_extra_rounds():
    gateway = HurriedGateway()
    gateway.run(3, news=IpNews())
    assert not gateway.run(2, news=IpNews(), delay_s=math.inf).is_silent
    assert len(gateway.sent) <= 3 * 4


def test_slow_target_gets_no_extra_rounds():
    gateway = HurriedGateway()
    gateway.run(3)
    assert gateway.run(2, delay_s=0.3).is_working
    assert gateway.run(3, delay_s=0.3).is_working
    assert len(gateway.sent) <= 6


def test_missed_round_is_reported_at_once_because_another_gateway_may_rely_on_the_replies():
    gateway = HurriedGateway()
    gateway.run(3, news=IpNews())
    gateway.round_s = gateway.now_s
    assert not gateway.run(REPLY_S + 2 * EXTRA_ROUND_S, news=IpNews(), delay_s=math.inf).is_working


def test_occasional_reply_starts_no_further_extra_rounds():
    gateway = HurriedGateway()
    gateway.run(3)
    sent = []
    for _ in range(4):
        gateway.run(0.5)
        gateway.run(1.5, delay_s=math.inf)
        sent.append(len(gateway.sent))
    assert sent[0] > 3 * 4 >= sent[-1]
