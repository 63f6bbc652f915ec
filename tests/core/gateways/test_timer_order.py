"""Timers that depend on each other keep their order."""

from itertools import pairwise

import pytest

from ovenbird.plan.gateway_host import gate, ip_probing, loss
from ovenbird.plan.gateways import (
    assessment,
    avoidance,
    bfd,
    failback,
    health,
    ip_paths,
    partition,
    path_loss,
    sessions,
    trials,
)

SILENT_S = ip_probing.SILENT_ROUNDS * ip_probing.ROUND_S
ASCENDING = {
    "a session comes up": (gate.GATEWAYS_FIRST_S, bfd.HANDSHAKE_S, sessions.RETURN_S, failback.PENDING_S),
    "a cut is confirmed": (partition.SETTLE_S, path_loss.CUT_S, partition.SETTLE_NEW_S, path_loss.SLOW_CUT_S),
    "a check counts": (assessment.RECHECK_S, health.NEXT_HOP_S, health.SETTLE_S, health.LOCAL_REPAIR_S),
    "loss counts": (assessment.LOSS_EVERY_S, loss.REPORT_EVERY_S, path_loss.LASTING_S, path_loss.SETTLE_S),
    "loss follows a router": (path_loss.SETTLE_S, loss.WINDOW_S, avoidance.FOLLOWS_S),
    "a trial ends": (trials.SETTLE_S, SILENT_S, trials.LEAST_TRIAL_S, trials.TRIAL_S, trials.LEAST_HOLD_DOWN_S),
    "traffic explains a silence": (ip_probing.TRAFFIC_S, ip_paths.WITH_TRAFFIC_S),
    "a new controller inherits no excused failure": (assessment.INHERIT_S, trials.LEAST_HOLD_DOWN_S, trials.PROVEN_S),
}


@pytest.mark.parametrize("timers_s", ASCENDING.values(), ids=ASCENDING)
def test_each_timer_is_longer_than_the_one_that_it_waits_for(timers_s):
    assert all(shorter_s < longer_s for shorter_s, longer_s in pairwise(timers_s))
