"""No false alarm on a busy machine; scripts/test-steady shows the same for 15 minutes."""

import pytest
from tests.lab.cluster.site import FULL, RunningCluster
from tests.lab.steady import samples

pytestmark = [pytest.mark.lab, pytest.mark.topology(FULL)]


@pytest.mark.quiet  # its load would disturb a test that runs beside it
def test_an_undisturbed_cluster_stays_healthy_under_cpu_load(breakable: RunningCluster) -> None:
    breakable.settled()
    seen = list(samples(breakable.lab, 20))
    assert len(seen) >= 5
    assert [reasons for reasons in seen if reasons] == []
