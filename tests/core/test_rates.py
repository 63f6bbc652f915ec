"""How often somebody may ask: at once, and then as fast as allowed."""

from __future__ import annotations

import pytest

from ovenbird.api.rate_limit import PRUNE_THRESHOLD, RateLimiter
from ovenbird.model.errors import Unavailable


def test_after_a_burst_so_many_a_second():
    now = [0.0]
    rates = RateLimiter(2, 3, clock=lambda: now[0])
    assert [rates.try_acquire("anna") for _ in range(5)] == [True, True, True, False, False]
    assert rates.try_acquire("bob"), "others are not held up"
    now[0] = 1.0
    assert [rates.try_acquire("anna") for _ in range(3)] == [True, True, False]
    now[0] = 60.0
    assert [rates.try_acquire("anna") for _ in range(4)] == [True, True, True, False]
    with pytest.raises(Unavailable, match="anna asks more than 2 times a second"):
        rates.acquire("anna")


def test_many_names_are_forgotten_but_not_who_asks_too_often():
    now = [0.0]
    rates = RateLimiter(1, 2, clock=lambda: now[0])
    for number in range(PRUNE_THRESHOLD):
        rates.try_acquire(str(number))
    now[0] = 1.0
    assert [rates.try_acquire("anna") for _ in range(3)] == [True, True, False]
    assert len(rates._buckets) < 10
    assert not rates.try_acquire("anna")
