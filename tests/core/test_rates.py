"""Rate limiting of requests: a burst, and then a fixed rate."""

import pytest

from ovenbird.api.http.rate_limit import PRUNE_THRESHOLD, RateLimiter
from ovenbird.model.errors import Unavailable


def test_rate_applies_after_the_burst():
    now = [0.0]
    rates = RateLimiter(2, 3, clock=lambda: now[0])
    assert [rates.try_acquire("anna") for _ in range(5)] == [True, True, True, False, False]
    assert rates.try_acquire("bob"), "other users are not affected"
    now[0] = 1.0
    assert [rates.try_acquire("anna") for _ in range(3)] == [True, True, False]
    now[0] = 60.0
    assert [rates.try_acquire("anna") for _ in range(4)] == [True, True, True, False]
    with pytest.raises(Unavailable, match="anna has exceeded the limit of 2 requests"):
        rates.acquire("anna")


def test_idle_names_are_evicted_but_limited_ones_are_kept():
    now = [0.0]
    rates = RateLimiter(1, 2, clock=lambda: now[0])
    for number in range(PRUNE_THRESHOLD):
        rates.try_acquire(str(number))
    now[0] = 1.0
    assert [rates.try_acquire("anna") for _ in range(3)] == [True, True, False]
    assert len(rates._buckets) < 10
    assert not rates.try_acquire("anna")
