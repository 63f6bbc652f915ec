"""When lost connections make `drill connections` fail, and when they make its run invalid."""

import pytest

from ovenbird_lab.drill.connections.run import Outcome
from ovenbird_lab.drill.connections.site import CASES
from ovenbird_lab.drill.connections.traffic import Count


@pytest.mark.parametrize(("cpu_wait_share", "is_failure"), [(0.1, True), (0.7, False)])
def test_lost_connections_prove_nothing_if_the_clients_had_no_cpu(cpu_wait_share, is_failure):
    cases = {case.name: Count(connections=10, survived=9, rewritten=10) for case in CASES}
    outcome = Outcome(event="drain", replication="planned", cases=cases, took_s=1, cpu_wait_share=cpu_wait_share)
    assert bool(list(outcome.failures())) is is_failure
    assert any("waited for a CPU" in doubt for doubt in outcome.doubts()) is not is_failure
