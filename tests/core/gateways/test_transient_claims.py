"""Leaving out the transient claims never hides where a router has ended."""

import pytest

from ovenbird.controller.gateways.history import transient_changes
from ovenbird.controller.store.records import GatewayChangeRecord


@pytest.mark.parametrize("count", range(1, 6))
def test_last_of_an_odd_number_of_claims_is_recorded(count):
    gateways = ("g1", "g2")
    changes = [
        GatewayChangeRecord(
            at_ms=100 * at, router="r", before=gateways[at % 2], after=gateways[~at % 2], cause="failover"
        )
        for at in range(count)
    ]
    assert transient_changes(changes, lambda _change: True) == changes[: count - count % 2]
