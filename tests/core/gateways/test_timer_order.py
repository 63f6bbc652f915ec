"""Timers that depend on each other keep their order."""

from itertools import pairwise

import pytest

from ovenbird.plan.gateway_host.forwarding import gate
from ovenbird.plan.gateway_host.probes import ip, loss
from ovenbird.plan.gateways import bfd_timers
from ovenbird.plan.gateways.health import assessment, avoidance, checks, cuts, ip_paths, partition, sessions, trials
from ovenbird.plan.gateways.health import loss as path_loss
from ovenbird.plan.gateways.order import priorities

SILENT_S = ip.SILENT_ROUNDS * ip.ROUND_S
ASCENDING = {
    "a session comes up": (gate.GATEWAYS_FIRST_S, bfd_timers.HANDSHAKE_S, sessions.RETURN_S, priorities.PENDING_S),
    "a cut is confirmed": (partition.SETTLE_S, cuts.CUT_S, partition.SETTLE_NEW_S, cuts.SLOW_CUT_S),
    "a check counts": (assessment.RECHECK_S, checks.NEXT_HOP_S, checks.SETTLE_S, checks.LOCAL_REPAIR_S),
    "loss counts": (assessment.LOSS_EVERY_S, loss.REPORT_EVERY_S, path_loss.LASTING_S, path_loss.SETTLE_S),
    "loss follows a router": (path_loss.SETTLE_S, loss.WINDOW_S, avoidance.FOLLOWS_S),
    "a trial ends": (trials.SETTLE_S, SILENT_S, trials.LEAST_TRIAL_S, trials.TRIAL_S, trials.LEAST_HOLD_DOWN_S),
    "traffic explains a silence": (ip.TRAFFIC_S, ip_paths.WITH_TRAFFIC_S),
    "a new controller inherits no excused failure": (assessment.INHERIT_S, trials.LEAST_HOLD_DOWN_S, trials.PROVEN_S),
}


@pytest.mark.parametrize("timers_s", ASCENDING.values(), ids=ASCENDING)
def test_each_timer_is_longer_than_the_one_that_it_waits_for(timers_s):
    assert all(shorter_s < longer_s for shorter_s, longer_s in pairwise(timers_s))
