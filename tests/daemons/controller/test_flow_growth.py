"""Routers that share an external network need no flows for each other. `bench.flow_growth` has the other cases."""

import pytest
from bench.flow_growth import MODES, count_flows

pytestmark = pytest.mark.daemons


@pytest.mark.parametrize("mode", MODES)
async def test_each_further_router_adds_no_more_flows_than_the_last(mode):
    two, four, six = await count_flows(f"{mode}/routers", (2, 4, 6))
    assert 0 < six - four <= four - two
