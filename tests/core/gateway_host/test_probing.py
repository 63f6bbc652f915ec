"""When next hops are probed and when they are down, on a virtual clock."""

from collections import Counter
from itertools import cycle
from zlib import crc32

import pytest

from ovenbird.host.workloads import next_hop_probes as workloads
from ovenbird.host.workloads import upstream
from ovenbird.model.reports.facts import State
from ovenbird.model.reports.loss import NO_LOSS, UplinkLoss
from ovenbird.plan.gateway_host.probes.arp import Prober
from ovenbird.plan.gateway_host.probes.messages import Experience
from ovenbird.plan.gateway_host.probes.probed_hop import Subject

MAC = "02:00:00:00:00:01"


def everything(probe):
    return True


def nothing(probe):
    return False


class Link:
    """A prober, and next hops that reply to the probes that a function selects."""

    def __init__(self, prober, names=("router",), *, mtu=1500, pause_s=None):
        self.prober = prober
        self.now_s = 1000.0
        self.sent = []
        self.delay_s = 0.0
        self.macs = {}
        self.switch_alive_s = lambda: self.now_s
        self._pause_s = pause_s or (lambda: prober.pause_s)
        self._in_flight = []
        prober.set_subjects({name: Subject(target=name, mtu=mtu) for name in names})

    def step(self, answers=everything):
        self.now_s += self._pause_s()
        replies = [(name, self.macs.get(name, MAC)) for due_s, name in self._in_flight if due_s <= self.now_s]
        self._in_flight = [(due_s, name) for due_s, name in self._in_flight if due_s > self.now_s]
        probes = self.prober.tick(replies, self.now_s, self.switch_alive_s())
        self.sent += [(self.now_s, probe) for probe in probes]
        self._in_flight += [(self.now_s + self.delay_s, probe.name) for probe in probes if answers(probe)]
        return probes

    def run(self, duration_s, answers=everything):
        """Return the probes that were sent."""
        end_s, probes = self.now_s + duration_s, []
        while self.now_s < end_s - 0.001:
            probes += self.step(answers)
        return probes

    def state(self, name="router"):
        return self.prober.state_of(self.prober.hops[name])

    def until(self, state, answers, name="router"):
        """Return the seconds from the next probe of a next hop until it has this state."""
        first, limit_s = len(self.sent), self.now_s + 120
        while self.state(name) is not state:
            assert self.now_s < limit_s, f"{name} is still {self.state(name)}"
            self.step(answers)
        return round(self.now_s - next(at_s for at_s, probe in self.sent[first:] if probe.name == name), 2)

    def next_probes(self, answers):
        while not (probes := self.step(answers)):
            pass
        return probes

    def follow(self, outcomes):
        """Answer the next probes according to `outcomes`, with + for a reply and - for a miss. Return the states."""
        states = set()
        for outcome in outcomes:
            while not self.step(everything if outcome == "+" else nothing):
                states.add(self.state())
            states.add(self.state())
        return states


def workload():
    return Link(Prober(workloads.FRAMES_PER_S, slows_down=False), mtu=0)


def compute_host(names):
    prober = Prober(upstream.UNLIMITED_FRAMES_PER_S, slows_down=False)
    return Link(prober, names, mtu=0, pause_s=lambda: upstream.RETRY_S if prober.has_suspect else upstream.PROBE_S)


def test_five_consecutive_misses_fail_and_three_replies_recover():
    link = workload()
    assert link.follow("-" * 10) == {State.UNKNOWN}, "the silence of a next hop that never replied proves nothing"
    link.run(3)
    assert link.follow("+----+") == {State.OK}
    link.run(15)
    link.follow("-----+")
    assert link.follow("+-++-+++") == {State.BAD}, "not consecutive"
    link.step()
    assert link.state() is State.OK


def test_dead_workload_is_found_in_a_third_of_a_second_and_then_probed_once_a_second():
    link = workload()
    link.run(2)
    assert [(probe.mac, probe.size_bytes) for probe in link.run(10)] == [(MAC, 0)] * 50
    assert link.until(State.BAD, nothing) == 0.3
    link.run(1, nothing)
    assert len(link.run(10, nothing)) == 10
    assert link.until(State.OK, everything) <= 0.3


def test_workload_that_was_unsteady_is_not_probed_more_slowly():
    link = workload()
    link.follow("+" + "++++-" * 20)
    link.run(15)
    assert link.until(State.BAD, nothing) == 0.3


@pytest.mark.parametrize("count", [1, 2, 100])
def test_compute_host_probes_each_upstream_router_every_five_seconds(count):
    names = [f"router {number}" for number in range(count)]
    link = compute_host(names)
    link.run(20)
    assert Counter(probe.name for probe in link.run(50)) == dict.fromkeys(names, 10)
    assert link.until(State.BAD, nothing, names[-1]) == 9.2
    assert {link.state(name) for name in names} == {State.BAD}
    assert Counter(probe.name for probe in link.run(50, nothing)) == dict.fromkeys(names, 10)
    link.run(20)
    assert {link.state(name) for name in names} == {State.OK}


@pytest.mark.parametrize("dead", ["a", "c"])
def test_compute_host_finds_one_dead_upstream_router_among_others(dead):
    link = compute_host("abc")
    link.run(20)
    assert link.until(State.BAD, lambda probe: probe.name != dead, dead) == 9.2
    assert [name for name in "abc" if link.state(name) is State.BAD] == [dead]


def gateway(names=("router",), *, frames_per_s=10, **macs):
    link = Link(Prober(frames_per_s), names)
    link.macs = macs
    link.run(15)
    return link


def losing(pattern, name="router"):
    """Return a function that answers the probes of one next hop by a repeated pattern, and all of the others."""
    outcomes = cycle(pattern)
    return lambda probe: probe.name != name or next(outcomes) == "+"


def key(name):
    return crc32(name.encode())


def test_first_next_hop_gets_five_probes_a_second_and_every_fifth_has_full_size():
    link = gateway("abc")
    assert Counter((probe.name, probe.size_bytes) for probe in link.run(10)) == {
        ("a", 0): 40,
        ("a", 1500): 10,
        ("b", 0): 10,
        ("c", 0): 10,
    }
    assert link.prober.loss(link.now_s) == UplinkLoss(path=NO_LOSS, full_size=NO_LOSS)
    assert link.prober.experience == Experience()


def test_next_hop_with_the_largest_mtu_stands_for_the_path_and_known_ones_keep_their_state():
    link = gateway("abc")
    link.prober.set_subjects({"a": Subject(target="a"), "b": Subject(target="b", mtu=9000), "c": Subject(target="new")})
    assert [link.state(name) for name in "abc"] == [State.OK, State.OK, State.UNKNOWN]
    assert {probe.name: probe.size_bytes for probe in link.run(2) if probe.size_bytes} == {"b": 9000}


def test_many_next_hops_share_a_quarter_of_the_budget():
    link = gateway([f"{number:02}" for number in range(26)])
    link.run(10)
    assert Counter(probe.name for probe in link.run(20)) == dict.fromkeys(link.prober.hops, 2) | {"00": 100}


def test_retries_are_small_broadcasts_and_the_next_hop_is_doubtful_before_it_is_down():
    link = gateway()
    link.follow("+")
    stages = []
    for _ in range(5):
        (probe,) = link.next_probes(nothing)
        hop = link.prober.hops["router"]
        stages.append((probe.mac, probe.size_bytes, link.prober.has_suspect, link.prober.is_doubtful(hop)))
    assert stages == [(MAC, 0, False, False)] + [("", 0, True, False)] * 2 + [("", 0, True, True)] * 2
    assert link.prober.experience.silent == (key("router"),)


def test_next_hop_that_has_never_replied_is_asked_once_a_second():
    link = Link(Prober(10))
    link.run(2.5, nothing)
    assert link.prober.has_suspect
    link.run(2, nothing)
    assert not link.prober.has_suspect
    assert len(link.run(10, nothing)) == 10


@pytest.mark.parametrize("has_run_s", [None, 0.0])
def test_misses_do_not_count_while_the_switch_stalls(has_run_s):
    link = gateway()
    link.switch_alive_s = lambda: has_run_s
    link.run(10, nothing)
    assert link.state() is State.OK
    assert link.prober.has_suspect is (has_run_s is not None), "the first miss starts the check of the switch"


def test_dead_path_takes_all_next_hops_down_at_once_and_one_reply_brings_them_back():
    names = [f"{number:02}" for number in range(21)]
    link = gateway(names)
    assert link.until(State.BAD, nothing, "00") <= 0.4
    assert {link.state(name) for name in names} == {State.BAD}
    assert not link.prober.has_suspect
    assert len(link.run(10, nothing)) <= 80
    assert link.prober.pause_s == 0.1
    link.run(1)
    assert {link.state(name) for name in names} == {State.OK}
    assert link.prober.loss(link.now_s).next_hops == {}, "an outage is no loss"


def test_witnesses_are_other_routers_so_that_one_dead_router_is_not_a_dead_path():
    link = gateway("abcde", d="02:00:00:00:00:0d", e="02:00:00:00:00:0e")
    link.until(State.BAD, lambda probe: probe.name in "de", "a")
    assert [link.state(name) for name in "de"] == [State.OK] * 2
    link.run(5, lambda probe: probe.name in "de")
    assert [link.state(name) for name in "abcde"] == [State.BAD] * 3 + [State.OK] * 2
    assert Counter(probe.name for probe in link.run(10, lambda probe: probe.name in "de"))["d"] == 50


@pytest.mark.parametrize(
    ("peers", "has_alternative", "misses"),
    [
        pytest.param([Experience()], False, 5, id="the other gateway gets replies"),
        pytest.param([Experience(silent=(key("router"),))], False, 25, id="no gateway does"),
        pytest.param([Experience(silent=(key("router"),)), Experience()], False, 5, id="one of two does"),
        pytest.param([Experience(silent=(key("router"),))], True, 5, id="its route has an alternative"),
        pytest.param([Experience(missed_percent=25, loses_frames=True)], False, 10, id="the other uplink is lossy"),
        pytest.param([Experience(missed_percent=25)], False, 60, id="a policer may be starving this gateway"),
        pytest.param([Experience(missed_percent=90)], False, 60, id="the other gateway loses most"),
    ],
)
def test_silence_must_be_longer_than_what_the_other_gateways_see_by_chance(peers, has_alternative, misses):
    link = gateway()
    link.prober.set_subjects({"router": Subject(target="router", mtu=0, has_alternative=has_alternative)})
    link.prober.hear(peers)
    link.until(State.BAD, nothing)
    assert link.prober.hops["router"].missed == misses


@pytest.mark.parametrize(
    ("has_alternative", "silent", "state"),
    [(False, (crc32(b"router"),), State.BAD), (True, (crc32(b"router"),), State.OK), (True, (), State.BAD)],
    ids=["only route", "ECMP", "ECMP, and it answers another gateway"],
)
def test_next_hop_that_ignores_probes_but_forwards_is_not_given_up_quickly(has_alternative, silent, state):
    def forwards(_probe):
        link.prober.hops["router"].forwarded_s = link.now_s
        return False

    link = gateway()
    link.prober.set_subjects({"router": Subject(target="router", mtu=0, has_alternative=has_alternative)})
    link.prober.hear([Experience(silent=silent)])
    link.run(1.5, forwards)
    assert link.prober.hops["router"].state is State.OK
    link.run(20, forwards)
    assert link.prober.hops["router"].state is state
    link.run(3, nothing)
    assert link.state() is State.BAD


def ecmp_link(names, start_s):
    link = Link(Prober(10))
    link.prober.set_subjects({name: Subject(target=name, has_alternative=name.startswith("via")) for name in names})
    link.prober.hear([Experience(silent=tuple(crc32(name.encode()) for name in names))])
    link.run(10 + start_s)
    return link


@pytest.mark.parametrize("names", [("router", "via1", "via2"), ("router", "via1", "via2", "via3"), ("via1", "via2")])
@pytest.mark.parametrize("start_s", [tenths / 10 for tenths in range(12)])
def test_next_hops_of_an_ecmp_route_go_down_together_when_the_switch_pauses(names, start_s):
    link = ecmp_link(names, start_s)
    for _ in range(60):
        link.step(nothing)
        assert len(states := {link.state(name) for name in names if name != "router"}) == 1
    assert states == {State.BAD}


@pytest.mark.parametrize("dead", [{"via1"}, {"via2"}, {"router", "via1"}])
def test_next_hop_of_an_ecmp_route_goes_down_alone_while_another_answers(dead):
    link = ecmp_link(("router", "via1", "via2"), 0)
    link.run(3, lambda probe: probe.name not in dead)
    assert {name for name in ("via1", "via2") if link.state(name) is State.BAD} == dead - {"router"}


def test_silence_at_another_gateway_is_verified_at_once_and_so_is_its_end():
    names = [f"{number:02}" for number in range(26)]
    link = gateway(names)
    link.run(10)

    def probes_of_last(peer, answers):
        link.prober.hear([peer])
        return [probe.name for probe in link.run(0.3, answers)].count("25")

    assert probes_of_last(Experience(silent=(key("25"),)), everything) == 3
    assert probes_of_last(Experience(silent=(key("25"),), is_lossy=True), everything) == 0
    link.prober.hear([Experience()])
    link.until(State.BAD, losing("-", "25"), "25")
    link.run(2, losing("-", "25"))
    assert probes_of_last(Experience(silent=(key("25"),)), losing("-", "25")) == 0
    assert probes_of_last(Experience(), everything) > 0
    link.run(0.3)
    assert link.state("25") is State.OK


def test_loss_is_measured_and_reported_to_the_other_gateways():
    link = Link(Prober(10), mtu=0)
    link.prober.hear([Experience()])
    link.run(40, losing("+++-"))
    path = link.prober.loss(link.now_s).path
    assert (path.percent, path.least > 10) == (pytest.approx(25, abs=1), True)
    assert (link.prober.experience.missed_percent, link.prober.experience.is_lossy) == (25, True)
    assert link.prober.slowdown == 1, "the other gateway loses nothing, so no policer is at work"
    link.run(20)
    assert link.prober.experience == Experience()


def test_own_loss_rate_makes_a_longer_silence_necessary():
    link = Link(Prober(10), mtu=0)
    link.prober.hear([Experience()])
    link.follow("+" + "++-+" * 20)
    link.until(State.BAD, nothing)
    assert link.prober.hops["router"].missed == 14


def test_loss_of_full_size_probes_alone_is_reported_and_takes_nothing_down():
    link = Link(Prober(10))
    link.run(30, lambda probe: not probe.size_bytes)
    loss = link.prober.loss(link.now_s)
    assert (link.state(), loss.path, loss.full_size.percent, loss.slowdown) == (State.OK, NO_LOSS, 100, 1)


def test_single_lossy_next_hop_is_probed_more_often_to_measure_it():
    link = gateway("abc")
    link.prober.hear([Experience()])
    answers = losing("+++-", "c")
    link.run(20, answers)
    counts = Counter(probe.name for probe in link.run(10, answers))
    assert (counts["b"] <= 10, 30 <= counts["c"] <= 50) == (True, True), counts
    loss = link.prober.loss(link.now_s)
    assert (loss.path, list(loss.next_hops), loss.next_hops["c"].least > 0) == (NO_LOSS, ["c"], True)
    link.run(12)
    assert Counter(probe.name for probe in link.run(10))["c"] == 10


def test_probes_slow_down_while_all_gateways_lose_them_and_speed_up_every_two_minutes():
    link = Link(Prober(10), "ab", mtu=0)
    link.prober.hear([Experience(is_lossy=True)])
    link.run(120, losing("++-", "a"))
    assert link.prober.loss(link.now_s).slowdown == 8
    link.run(10)
    assert Counter(probe.name for probe in link.run(16)) == {"a": 10, "b": 2}
    assert link.prober.experience.is_lossy
    slowdowns = []
    for _ in range(4):
        link.run(120)
        slowdowns.append(link.prober.slowdown)
    assert slowdowns == [4, 2, 1, 1]


@pytest.mark.parametrize("is_own", [True, False])
def test_probes_do_not_slow_down_if_frames_between_the_gateways_are_lost_too(is_own):
    link = gateway()
    link.prober.loses_frames = is_own
    link.prober.hear([Experience(is_lossy=True, loses_frames=not is_own)])
    link.run(20, losing("++-"))
    assert (link.prober.slowdown, link.prober.experience.loses_frames) == (1, is_own)


def test_slow_router_gets_more_time_and_its_late_replies_are_no_loss():
    link = gateway()
    link.delay_s = 0.22
    link.run(90)
    assert link.state() is State.OK
    assert link.prober.loss(link.now_s) == UplinkLoss(path=NO_LOSS, full_size=NO_LOSS)
    assert link.prober.experience == Experience()
    assert all(probe.mac for probe in link.run(70)), "no probe is retried"
    link.delay_s = 0
    link.run(61)
    assert link.until(State.BAD, nothing) == 0.3


def test_slow_router_that_dies_is_found_after_five_long_timeouts():
    link = gateway()
    link.delay_s = 0.22
    link.run(10)
    assert link.until(State.BAD, nothing) == 2.5


def test_path_that_is_down_stays_down_when_the_desired_state_changes_unless_its_sentinel_is_deleted():
    link = gateway("abcd")
    link.until(State.BAD, nothing, "a")
    link.prober.set_subjects({name: Subject(target=name) for name in "abcde"})
    assert link.state("d") is State.BAD
    link.prober.set_subjects({name: Subject(target=name) for name in "bcd"})
    assert (link.prober.sentinel.name, link.state("d")) == ("b", State.OK)
    assert link.until(State.BAD, nothing, "d") < 2


def test_late_reply_of_a_dead_next_hop_counts_towards_its_recovery():
    link = gateway()
    link.until(State.BAD, nothing)
    link.run(5, nothing)
    link.delay_s = 0.22
    assert link.until(State.OK, everything) < 3
    assert link.follow("+" * 100) == {State.OK}


def test_all_next_hops_are_doubtful_while_the_whole_path_is_in_question():
    link = gateway("abcde")
    link.prober.hear([Experience(silent=(key("a"),))])
    doubts = []
    for answers in (nothing, everything):
        link.run(1.5, answers)
        doubts.append((link.state("e"), link.prober.is_doubtful(link.prober.hops["e"])))
    assert doubts == [(State.OK, True), (State.OK, False)]


@pytest.mark.parametrize(("frames_per_s", "peak"), [(2, 5), (10, 13), (20, 26)])
def test_retries_never_exceed_the_peak_of_the_budget(frames_per_s, peak):
    link = gateway([f"{number:02}" for number in range(40)], frames_per_s=frames_per_s)
    link.run(80 / frames_per_s)
    link.prober.hear([Experience(silent=tuple(map(key, link.prober.hops)))])
    link.sent.clear()
    link.run(8, nothing)
    link.run(4)
    times_s = [at_s for at_s, _ in link.sent]
    busiest = max(sum(start_s <= at_s < start_s + 0.999 for at_s in times_s) for start_s in times_s)
    assert frames_per_s < busiest <= peak


def test_other_gateways_hear_of_undecided_next_hops_first():
    names = [f"{number:02}" for number in range(40)]
    link = Link(Prober(1000), names)
    link.run(1, lambda probe: probe.name == "39")
    link.run(0.3, nothing)
    silent = link.prober.experience.silent
    assert (len(silent), silent[0]) == (32, key("39"))


def test_gateway_behind_a_policer_that_all_share_needs_sixty_misses_and_slows_down_while_it_starves():
    link = Link(Prober(10), mtu=0)
    link.prober.hear([Experience(missed_percent=15)])
    link.follow("+" + "++-+" * 10)
    link.run(3, losing("+++-"))
    link.prober.hear([Experience(missed_percent=15, is_lossy=True)])
    link.until(State.BAD, nothing)
    assert (link.prober.hops["router"].missed, link.prober.slowdown) == (60, 8)


def test_single_miss_is_reported_to_the_other_gateways_only_briefly():
    link = Link(Prober(10), mtu=0)
    link.follow("++++-++")
    assert link.prober.experience == Experience(missed_percent=25)
    link.follow("+++")
    assert link.prober.experience == Experience()


def test_gateway_whose_path_is_down_reports_all_next_hops_as_silent():
    names = [f"hop{number}" for number in range(5)]
    link = Link(Prober(10), names)
    link.run(10)
    link.run(2, nothing)
    assert set(link.prober.experience.silent) == {crc32(name.encode()) for name in names}
