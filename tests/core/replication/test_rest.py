"""A dump of the userspace datapath that was slow delays the next one only if the table is large."""

import pytest

from ovenbird.plan.replication.pacing import STEADY


@pytest.mark.parametrize(("took_s", "is_small", "rest_s"), [(2, True, 3), (2, False, 20), (0.1, False, 3)])
def test_rest_after_a_dump(took_s, is_small, rest_s):
    assert STEADY.rest_s(took_s, is_small_table=is_small) == rest_s
