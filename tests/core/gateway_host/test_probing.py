"""When next hops are probed and when they are down, on a virtual clock."""

from collections import Counter

import pytest

from ovenbird.host.workloads import next_hops as workloads
from ovenbird.host.workloads import upstream
from ovenbird.model.reports.facts import State
from ovenbird.plan.gateway_host.probing import Prober, Subject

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
        self._pause_s = pause_s or (lambda: prober.pause_s)
        self._in_flight = []
        prober.set_subjects({name: Subject(target=name, mtu=mtu) for name in names})

    def step(self, answers=everything):
        self.now_s += self._pause_s()
        replies = [(name, self.macs.get(name, MAC)) for due_s, name in self._in_flight if due_s <= self.now_s]
        self._in_flight = [(due_s, name) for due_s, name in self._in_flight if due_s > self.now_s]
        probes = self.prober.tick(replies, self.now_s, self.now_s)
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
