"""A drill fails when a stream is dead while status is HEALTHY. Its limit is shortened from 30 s, to save time."""

import asyncio
from contextlib import ExitStack
from dataclasses import replace

import pytest
from tests.lab.cluster.site import RunningCluster

from ovenbird_lab.drill.catalogue.all import BY_NAME
from ovenbird_lab.drill.catalogue.script import Hold
from ovenbird_lab.drill.judge import workloads
from ovenbird_lab.drill.judge.invariants import HEALTHY_MEANS_TRAFFIC, check
from ovenbird_lab.drill.record.record import STATUS_SAMPLED
from ovenbird_lab.drill.run import runner
from ovenbird_lab.drill.watch import status_watch

DROP_UDP = "table ip lossy { chain input { type filter hook input priority 0; ip protocol udp drop; }; }"


@pytest.mark.quiet  # status must be HEALTHY while the drill loads the machine
def test_a_loss_that_status_cannot_see_violates_the_invariant(
    breakable: RunningCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(status_watch, "DEAD_S", 2.0)
    monkeypatch.setattr(workloads, "DEAD_S", 3)
    monkeypatch.setattr(workloads, "RECOVERY_S", 0)
    noop = BY_NAME["noop"]
    steps = (noop.steps[0], Hold(workloads.DEAD_S + 8))
    # A light load: a machine that cannot keep up would be DEGRADED.
    drill = replace(noop, steps=steps, settle_s=0.5, spacing_ms=40.0, writes_per_s=1.0)
    with ExitStack() as stack:

        def drop_udp_upstream(progress: str) -> None:
            if progress.startswith("verified"):
                breakable.outside.run(["nft", DROP_UDP]).checked()
                stack.callback(breakable.outside.run, ["nft", "delete table ip lossy"])

        record = asyncio.run(runner.run(breakable.lab, drill, progress=drop_udp_upstream))
    samples = [event.what for event in record.timeline if event.kind == STATUS_SAMPLED]
    assert ["snat-udp" in violation.what for violation in check(record, [HEALTHY_MEANS_TRAFFIC])] == [True], samples
