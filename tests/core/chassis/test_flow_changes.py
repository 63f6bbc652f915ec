"""Only a proven loss of ovn-controller's flows may restart it. What cannot be ruled out is reported."""

from dataclasses import replace

import pytest

from ovenbird.plan.chassis.flow_changes import Effect, FlowCounts, effect_of

BEFORE = FlowCounts(by_table={0: 6, 8: 900, 78: 30}, installed_kb=7)


def effect(by_table, *, size_kb=7, only_deletes=True, before=BEFORE):
    now = FlowCounts(by_table=by_table, installed_kb=size_kb)
    return effect_of(before, now, only_deletes=only_deletes, own_tables=range(66))


@pytest.mark.parametrize("size_kb", [7, 8, None])
def test_deletion_that_matches_nothing_has_no_effect(size_kb):
    assert effect(BEFORE.by_table, size_kb=size_kb) is Effect.NONE


@pytest.mark.parametrize("by_table", [{0: 6, 8: 883, 78: 30}, {0: 6, 78: 30}, {8: 889, 78: 9}])
def test_fewer_flows_beside_an_idle_controller_are_a_loss(by_table):
    assert effect(by_table) is Effect.LOSS


@pytest.mark.parametrize(("before", "now"), [(7, 8), (7, None), (None, 7), (None, None)])
def test_flows_that_the_controller_may_have_deleted_itself_are_only_reported(before, now):
    assert effect({0: 6, 8: 883, 78: 30}, size_kb=now, before=replace(BEFORE, installed_kb=before)) is Effect.POSSIBLE


@pytest.mark.parametrize(
    "by_table",
    [
        {0: 6, 8: 900, 78: 2},
        {0: 6, 8: 884, 78: 30},
        {0: 6, 8: 800, 9: 100, 78: 30},
        {0: 6, 8: 901, 78: 30},
        {0: 6, 8: 900, 9: 1, 78: 30},
    ],
)
def test_expired_moved_or_very_few_flows_are_no_proven_loss(by_table):
    assert effect(by_table) is Effect.POSSIBLE


@pytest.mark.parametrize("by_table", [BEFORE.by_table, {0: 6, 8: 883, 78: 30}])
def test_added_or_modified_flow_is_reported_and_kept(by_table):
    assert effect(by_table, only_deletes=False) is Effect.POSSIBLE


def test_request_before_the_first_count_is_reported():
    assert effect(BEFORE.by_table, before=None) is Effect.POSSIBLE
