"""What an uplink carries when the schedule and the pacer run together, on a virtual clock."""

from collections import Counter

import pytest

from ovenbird.plan.gateway_host.announcing.pacing import Pacer, mac_alone
from ovenbird.plan.gateway_host.announcing.schedule import REANNOUNCE_OFFSETS_S, Announcement, Schedule
from ovenbird.plan.gateway_host.budget import Bucket, Shares, shares

NEW = Announcement("ln", "ext", 0, "0a:00:00:00:00:00", "2001:db8::1")
"""On the first router of `addresses`."""


def addresses(count, routers=1):
    return [
        Announcement("ln", "ext", 0, "0a:00:00:00:" + (n % routers).to_bytes(2).hex(":"), f"10.0.{n // 250}.{n % 250}")
        for n in range(count)
    ]


class Uplink:
    def __init__(self, served, frames_per_s=10):
        self.schedule, self.pacer, self.now_s = Schedule(), Pacer(frames_per_s), 0.0
        self.serve(served)

    def serve(self, served):
        self.schedule.set_addresses(frozenset(served), self.now_s)
        self.pacer.set_served(frozenset(served))

    def run(self, until_s):
        """Return the frames before a time, each with its own time."""
        sent = []
        for _ in range(100_000):
            now_s = max(self.now_s, min(self.schedule.next_s, self.pacer.next_s))
            if now_s >= until_s:
                self.now_s = until_s
                return sent
            self.now_s = now_s
            frames = self.pacer.take(self.schedule.due(now_s), self.schedule.recent(now_s), now_s)
            sent += [(round(now_s, 3), frame) for frame in frames]
        raise AssertionError("the pacer does not let time pass")


def with_ip(sent):
    return [(at_s, frame) for at_s, frame in sent if frame.address]


def test_single_address_follows_its_schedule_without_rarp():
    assert Uplink([NEW]).run(4.5) == [(at_s, NEW) for at_s in (0, 0.05, 0.5, 1, 2, 4)]


@pytest.mark.parametrize(("count", "routers"), [(100, 1), (500, 50)])
def test_refreshes_delay_neither_a_new_address_nor_its_repeats(count, routers):
    old = addresses(count, routers)
    uplink = Uplink(old)
    uplink.run(150.1)
    uplink.serve([*old, NEW])
    assert [round(at_s - 150.1, 3) for at_s, frame in uplink.run(154.5) if frame == NEW] == [0, 0.05, 0.5, 1, 2, 4]


def test_new_address_overtakes_the_rest_of_a_takeover():
    old = addresses(500, 50)
    uplink = Uplink(old)
    uplink.run(10)
    uplink.serve([*old, NEW])
    assert NEW in [frame for _, frame in uplink.run(10.21)]


def test_every_address_of_a_takeover_is_announced_at_five_a_second():
    served = addresses(500, 50)
    sent = with_ip(Uplink(served).run(100))
    assert {frame for _, frame in sent} == set(served)
    assert max(Counter(int(at_s) for at_s, _ in sent).values()) == 7


@pytest.mark.parametrize(("count", "routers"), [(1, 1), (40, 1), (300, 300), (600, 300)])
def test_each_mac_address_is_announced_at_once_and_three_times_in_the_first_second(count, routers):
    """The failure of the previous gateway also makes everything due again."""
    uplink, sent = Uplink(addresses(count, routers)), []
    for offset_s in (offset_s for offset_s in REANNOUNCE_OFFSETS_S if offset_s <= 1):
        sent += uplink.run(offset_s)
        uplink.schedule.send_now(offset_s)
    times_s = {}
    for at_s, frame in sent:
        times_s.setdefault(frame.mac, []).append(at_s)
    assert list(times_s.values()) == [[0, 0.05, 0.5]] * routers
    assert len({frame.mac for _, frame in uplink.run(1.01)}) == routers


def test_mac_address_that_had_to_wait_is_sent_in_its_next_slot():
    pacer, mac = Pacer(10), mac_alone(NEW)
    pacer.set_served(frozenset({mac}))
    assert [pacer.take([mac], (), now_s) for now_s in (10, 10.1, 10.2)] == [[mac], [mac], []]
    assert pacer.next_s == 10.5
    assert pacer.take([], (), 10.5) == [mac]
    assert pacer.next_s == float("inf")


def test_step_of_a_planned_move_is_announced_at_once_but_not_its_repeats():
    uplink = Uplink([NEW])
    uplink.run(0.6)
    uplink.schedule.restart_recent(0.6)
    uplink.pacer.hurry()
    assert uplink.run(1.05) == [(0.6, NEW), (1, NEW)]


def test_address_that_has_left_is_not_sent_and_starts_afresh_when_it_returns():
    served = addresses(20)
    uplink = Uplink(served)
    uplink.run(0.1)
    uplink.schedule.send_now(0.1)
    uplink.run(0.2)
    uplink.serve([])
    assert uplink.run(0.8) == []
    uplink.serve(served[-1:])
    assert uplink.run(0.9) == [(0.8, served[-1]), (0.85, served[-1])]


def test_added_address_gives_its_router_no_new_slots():
    uplink = Uplink(addresses(1))
    uplink.run(0.6)
    uplink.serve([*addresses(1), NEW])
    assert with_ip(uplink.run(1.01))[0] == (1, NEW)


@pytest.mark.parametrize("frames_per_s", [2, 10])
def test_refreshes_take_a_tenth_of_the_budget_and_reach_every_address(frames_per_s):
    served = addresses(30 * frames_per_s // 2)
    uplink = Uplink(served, frames_per_s)
    uplink.run(200)
    sent = with_ip(uplink.run(500))
    assert len(sent) == pytest.approx(300 * frames_per_s / 10, abs=2)
    assert {frame for _, frame in sent} == set(served)


def test_urgent_address_leaves_the_queue_of_refreshes():
    served = addresses(5, 5)
    uplink = Uplink(served)
    uplink.run(4.9)
    pacer = uplink.pacer
    assert [frame for frame in pacer.take(served, (), 100) if frame.address] == served[:1]
    assert pacer.take(served[-1:], served[-1:], 100) == served[-1:]
    assert [pacer.take([], (), now_s) for now_s in (101, 102, 103, 104)] == [served[1:2], served[2:3], served[3:4], []]


def test_request_for_a_confirmation_is_paid_from_the_share_of_its_announcement():
    served = addresses(9, 9)
    pacer = Pacer(10)
    pacer.set_served(frozenset(served))
    pacer.charge(pacer.take(served, served, 0)[-1])
    assert (pacer.take([], (), 0.25), pacer.next_s) == ([], pytest.approx(0.3))


@pytest.mark.parametrize(
    ("frames_per_s", "next_hops", "expected"),
    [
        (10, 0, (5, 1, 0, 1, 9, 5)),
        (10, 1, (5, 1, 0, 1, 4, 5)),
        (10, 2, (5, 1, 1, 1, 3, 5)),
        (10, 21, (5, 1, 2.5, 1, 1, 5)),
        (2, 1, (1, 0.2, 0, 0.2, pytest.approx(0.8), 1)),
        (100, 3, (5, 5, 10, 10, 75, 50)),
    ],
)
def test_shares_of_the_budget(frames_per_s, next_hops, expected):
    names = "path", "each_next_hop", "other_next_hops", "announcements", "conflicts", "extra"
    assert shares(frames_per_s, next_hops) == Shares(**dict(zip(names, expected, strict=True)))


@pytest.mark.parametrize(("burst", "at_once"), [(0.1, 1), (2, 2)])
def test_bucket_saves_up_to_its_burst_and_refills_at_its_rate(burst, at_once):
    bucket, taken = Bucket(), []
    for now_s in (100, 100.25, 100.5, 200):
        bucket.fill(2, burst, now_s)
        taken.append(sum(bucket.take() for _ in range(5)))
    assert taken == [at_once, 0, 1, at_once]
