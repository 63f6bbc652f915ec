"""The loss rates that a gateway reports, and which tunnels it samples."""

from collections import Counter

import pytest

from ovenbird.model.reports.loss import NO_LOSS, Loss
from ovenbird.plan.gateway_host.probes.loss import LossWindow, TunnelSampler


def rates(losses, sent=20):
    """Return the rate after each second, given the probes that were lost in it."""
    window, reported = LossWindow(), []
    for now_s, lost in enumerate(losses, 100):
        window.add(sent // 2, 0, now_s)
        window.add(sent // 2, lost, now_s + 0.5)
        reported.append(window.loss(now_s + 0.5))
    return reported


def test_path_counts_as_clean_only_after_five_seconds_of_samples():
    assert rates([0] * 6) == [None] * 4 + [NO_LOSS] * 2


def test_rate_is_unknown_again_without_samples():
    window = LossWindow()
    for now_s in range(5):
        window.add(10, 0, now_s)
    assert [window.loss(now_s) for now_s in (5, 34, 35)] == [NO_LOSS, NO_LOSS, None]


def test_loss_counts_once_it_has_lasted_five_seconds():
    """The bounds are those of the Wilson interval: three standard deviations below, and two above."""
    *_, brief, lasting = rates([4] * 5)
    assert (brief.percent, brief.least) == (20.0, 0.0)
    assert lasting == Loss(20.0, 10.7, 29.1)


def test_rate_refers_to_the_time_since_the_loss_began_and_the_bounds_to_the_whole_window():
    assert rates([0] * 10 + [7] * 5, sent=30)[-1] == Loss(23.3, 4.8, 10.7)


def test_slight_loss_is_reported_but_does_not_count():
    slight = rates([1] * 30, sent=300)[-1]
    assert (slight.percent, slight.least) == (0.3, 0.0)


def test_loss_ends_long_before_it_has_left_the_window():
    reported = rates([10] * 9 + [0] * 8)[9:]
    assert [loss == NO_LOSS for loss in reported] == [False] * 5 + [True] * 3


def test_rare_loss_has_not_ended_just_because_some_seconds_were_clean():
    reported = rates([1] * 15 + [0] * 14, sent=4)[15:]
    assert [loss == NO_LOSS for loss in reported] == [False] * 11 + [True] * 3


def test_steady_loss_does_not_rewrite_the_report_but_a_change_does():
    reported = rates([4, 5, 3] * 20 + [10] * 40)
    assert len(set(reported[30:60])) == 1
    assert 40 <= reported[-1].percent <= 50


def test_late_reply_takes_back_only_its_own_loss():
    window = LossWindow()
    window.take_back()
    window.add(10, 2, 0)
    window.add(10, 0, 1)
    window.take_back()
    assert window.loss(1).percent == 5.0


class Tunnels:
    def __init__(self, count):
        self.hosts = [f"n{number:02}" for number in range(count)]
        self.sampler, self.now_s = TunnelSampler(), 0.0

    def run(self, rounds, lost=None, asked=()):
        """Return the probes that each host got. `lost` has the probes that a host loses of each burst."""
        total = Counter()
        for _ in range(rounds):
            self.now_s += 0.5
            due = self.sampler.due(self.hosts, asked, self.now_s)
            for host, count in due.items():
                self.sampler.add(host, count, count - min(count, (lost or {}).get(host, 0)), self.now_s)
            total.update(due)
        return total


@pytest.mark.parametrize("count", [1, 2, 8, 20])
def test_eight_probes_a_round_are_shared_evenly_by_any_number_of_tunnels(count):
    tunnels = Tunnels(count)
    assert tunnels.run(10) == dict.fromkeys(tunnels.hosts, 80 // count)
    assert tunnels.sampler.report(tunnels.now_s) == (NO_LOSS, {})


def test_lossy_tunnel_gets_its_own_bursts_and_rate_until_it_recovers():
    tunnels = Tunnels(9)
    tunnels.run(4, {"n03": 2})
    assert tunnels.run(20, {"n03": 2}) == dict.fromkeys(tunnels.hosts, 20) | {"n03": 160}
    others, differing = tunnels.sampler.report(tunnels.now_s)
    assert (others, list(differing), tunnels.sampler.lossy) == (NO_LOSS, ["n03"], ("n03",))
    assert 0 < differing["n03"].least < 25 < differing["n03"].most
    tunnels.run(9)
    assert tunnels.sampler.lossy == ("n03",)
    tunnels.run(1)
    assert tunnels.sampler.lossy == ()
    tunnels.run(10)
    assert tunnels.sampler.report(tunnels.now_s) == (NO_LOSS, {})


def test_host_that_another_gateway_suspects_is_sampled_for_comparison():
    tunnels = Tunnels(9)
    assert tunnels.run(12, asked=["n03", "unknown"]) == dict.fromkeys(tunnels.hosts, 12) | {"n03": 96}
    assert tunnels.sampler.report(tunnels.now_s) == (NO_LOSS, {})


def test_loss_on_all_tunnels_is_reported_in_general_and_the_probes_stay_bounded():
    tunnels = Tunnels(20)
    everywhere = dict.fromkeys(tunnels.hosts, 1)
    assert tunnels.run(20, everywhere).total() == 8 + 19 * 5 * 8
    others, differing = tunnels.sampler.report(tunnels.now_s)
    assert (others.percent, len(differing), len(tunnels.sampler.lossy)) == (100, 4, 4)


def test_other_tunnels_are_not_unknown_just_because_the_only_one_is_a_suspect():
    tunnels = Tunnels(1)
    tunnels.run(20, {"n00": 2})
    assert tunnels.sampler.report(tunnels.now_s)[0] == NO_LOSS


def test_rate_is_rewritten_only_if_it_differs_by_a_fifth_or_begins_to_count():
    reported = rates([10] * 30 + [11] * 30, sent=50)
    assert (reported[29].percent, reported[-1].percent) == (20, 20)
    assert [bool(loss.least) for loss in rates([30] * 5, sent=1000)] == [False] * 4 + [True]
