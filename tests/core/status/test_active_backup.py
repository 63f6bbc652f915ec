"""Replication lag of active-backup databases is always exported, and degrades the cluster only above a threshold."""

from dataclasses import replace

import pytest
from tests.core.status.health_support import F, L, database, healthy
from tests.core.status.metrics_support import read

from ovenbird.plan.status.assessment import evaluate_health
from ovenbird.plan.status.rules.active_backup import MAX_LAG_S


@pytest.mark.parametrize(("late_s", "rules"), [(0, []), (MAX_LAG_S // 2, []), (MAX_LAG_S, ["database.copy_late"])])
def test_replication_lag_degrades_above_the_threshold(late_s: int, rules: list[str]) -> None:
    view = database(states=(L, F))
    members = (view.members[0], replace(view.members[1], behind_s=late_s))
    snapshot = healthy(databases=(replace(view, members=members, is_active_backup=True),))
    assert [reason.rule for reason in evaluate_health(snapshot).reasons] == rules
    assert read(snapshot)["ovenbird_database_copy_behind_seconds{nb,c2}"] == late_s
