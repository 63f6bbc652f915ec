"""The cluster that the tests in this folder share. It is repaired after each test that breaks it."""

from collections.abc import Iterator

import pytest
from tests.lab.cluster.site import SMALL, RunningCluster
from tests.waiting import eventually_sync

from ovenbird_lab.lab.faults import heal
from ovenbird_lab.lab.lab import Lab


def pytest_itemcollected(item: pytest.Item) -> None:
    if item.get_closest_marker("topology") is None:
        item.add_marker(pytest.mark.topology(SMALL))


@pytest.fixture(scope="module")
def whole(shared_lab: Lab) -> RunningCluster:
    """The cluster with its networks and workloads, for fixtures that prepare it for a whole module."""
    return RunningCluster(shared_lab)


@pytest.fixture
def site(whole: RunningCluster) -> RunningCluster:
    """The cluster, for a test that injects no faults."""
    return whole


@pytest.fixture
def breakable(whole: RunningCluster) -> Iterator[RunningCluster]:
    """The cluster, for a test that injects faults. The test also fails if the cluster does not recover afterwards."""
    yield whole
    heal(whole.lab)
    whole.lab.up()
    whole.reset_hold_downs()
    whole.settled(within_s=60)
    eventually_sync(whole.is_on_preferred, within_s=60)
    # Until a failback is complete, the central hosts can disagree about the active gateway.
    eventually_sync(lambda: not whole.is_moving(), within_s=20, every_s=0.2)
