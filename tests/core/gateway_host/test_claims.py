"""For which routers a gateway makes its ovn-controller recompute."""

import pytest

from ovenbird.plan.gateway_host.forwarding.claims import Claims, served_without_claim

CLAIMS = Claims(unclaimed=frozenset({"released", "not served"}), taken={"moved": "g2", "partitioned": "g3"})
SERVED = frozenset({"own", "released", "moved", "partitioned"})


@pytest.mark.parametrize(("is_paused", "stale"), [(False, {"released", "moved"}), (True, {"released"})])
def test_only_a_router_that_it_should_claim_or_release_is_stale(is_paused, stale):
    assert served_without_claim(SERVED, CLAIMS, {"g2": True, "g3": False}, is_paused=is_paused) == stale
