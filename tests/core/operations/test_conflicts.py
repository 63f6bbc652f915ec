"""The conflict table agrees with the manual for every pair, and records survive any sequence of steps."""

import json
from dataclasses import replace
from itertools import combinations, product

from hypothesis import given, settings
from hypothesis import strategies as st
from tests.core.operations.conflicts_support import ALLOWED, DOWN

from ovenbird.model.records.marks import OPERATIONS_MARK
from ovenbird.model.records.operations import (
    MAX_FINISHED,
    MAX_STEPS,
    Activity,
    Kind,
    Operation,
    State,
    read_operations,
    with_operation,
)
from ovenbird.plan.operations.conflicts import conflicting, superseded
from ovenbird.plan.operations.progress import (
    STUCK_S,
    Advanced,
    Failed,
    Finished,
    Readiness,
    Requirements,
    Waiting,
    after_step,
    preflight_problems,
    stuck_reason,
)


def running(activity: Activity = Activity.UPGRADE, host: str = "h1", **fields) -> Operation:
    return Operation(**{"kind": Kind.UPGRADE, "id": "1", "executor": "h9", **fields}, activity=activity, host=host)


def test_every_pair_on_different_hosts_conflicts_unless_the_manual_allows_it() -> None:
    for first, second in product(Activity, repeat=2):
        is_refused = conflicting(second, "h2", [running(first)]) is not None
        assert is_refused == ((first, second) not in ALLOWED), (first, second)


def test_only_the_removal_of_a_dead_host_may_touch_the_host_of_an_open_operation() -> None:
    for first, second in product(Activity, repeat=2):
        assert (conflicting(second, "h1", [running(first)]) is None) == (second is DOWN), (first, second)


def test_ended_operations_block_nothing_and_aborting_ones_still_do() -> None:
    blocking = {state for state in State if conflicting(Activity.CONVERT, "", [running(state=state)])}
    assert blocking == {State.RUNNING, State.ABORTING}


def test_removal_of_a_dead_host_supersedes_only_the_work_on_that_host() -> None:
    others = [running(host="h1"), running(host="h2", id="2"), running(Activity.ROTATE_CA, "", id="3")]
    assert superseded(running(DOWN, "h2", kind=Kind.REMOVE_HOST), others) == (others[1],)
    assert superseded(running(Activity.CHANGE_CENTRALS, "h2", kind=Kind.REMOVE_HOST), others) == ()


texts = st.text(st.characters(codec="utf-8"), max_size=5)
values = st.dictionaries(
    st.sampled_from("ab"), st.none() | st.booleans() | st.integers(0, 9) | st.just(["x", {"y": 1}])
)
steps = st.one_of(
    st.builds(Advanced, texts, values, values),
    st.builds(Waiting, texts, st.booleans()),
    st.builds(Finished, texts, values),
    st.builds(Failed, st.just({"code": "x"})),
)
starts = st.tuples(st.sampled_from(Activity), st.sampled_from(["", "h1", "h2", "h3"]))


@settings(max_examples=30, deadline=None)
@given(st.lists(starts | st.tuples(st.integers(0, 3), steps), min_size=20, max_size=60))
def test_open_operations_are_never_lost_and_never_conflict(commands) -> None:
    newer = {"kind": "of-a-later-version", "activity": "upgrade"}
    marks, expected = {OPERATIONS_MARK: json.dumps({"newer": newer})}, dict[str, Operation]()
    for now_s, (which, what) in enumerate(commands, 1):
        if isinstance(which, Activity):
            if conflicting(which, what, read_operations(marks)):
                continue
            changed = running(which, what, id=str(now_s))
        elif expected:
            changed = after_step(list(expected.values())[which % len(expected)], what, now_s)
        else:
            continue
        marks = {OPERATIONS_MARK: with_operation(marks, changed)}
        expected = {id_: one for id_, one in (expected | {changed.id: changed}).items() if one.is_open}
        stored = read_operations(marks)
        assert changed in stored
        assert [one for one in stored if one.is_open] == list(expected.values())
        assert len(stored) - len(expected) <= MAX_FINISHED
        assert all((one.activity, other.activity) in ALLOWED for one, other in combinations(expected.values(), 2))
    assert json.loads(marks[OPERATIONS_MARK])["newer"] == newer


def test_records_are_bounded_and_keep_the_latest() -> None:
    marks, operation = dict[str, str](), running()
    for number in range(2 * MAX_STEPS):
        operation = after_step(operation, Advanced(str(number)), number)
        marks = {OPERATIONS_MARK: with_operation(marks, after_step(running(id=str(number)), Finished(""), number))}
    assert operation.steps == tuple(map(str, range(MAX_STEPS, 2 * MAX_STEPS)))
    assert [one.id for one in read_operations(marks)] == list(operation.steps[-MAX_FINISHED:])


def test_operation_is_stuck_without_progress_or_executor_but_not_while_an_operator_takes_time() -> None:
    def is_stuck(operation: Operation, now_s: int, *, reporting: bool = True) -> bool:
        return bool(stuck_reason(operation, now_s, is_executor_reporting=reporting))

    retrying = after_step(running(progressed_s=100), Waiting("no leader"), 100 + STUCK_S)
    assert (is_stuck(retrying, 100 + STUCK_S), is_stuck(retrying, 101 + STUCK_S)) == (False, True)
    assert is_stuck(retrying, 100, reporting=False)
    assert not is_stuck(replace(retrying, state=State.DONE), 9999, reporting=False)
    rebooting = after_step(retrying, Waiting("reboot it", needs_operator=True), 200)
    assert not is_stuck(rebooting, 9999)
    returning = after_step(rebooting, Waiting("daemons"), 9999)
    assert (is_stuck(returning, 9999 + STUCK_S), is_stuck(returning, 10000 + STUCK_S)) == (False, True)


def test_preflight_reports_every_unmet_requirement_and_nothing_that_was_not_required() -> None:
    seen = Readiness(own_version="2", versions={"h1": "2", "h2": "1"}, has_old_schemas=True, is_paused=True)
    everything = Requirements(reporting=("h1", "h2", "h3"), same_version=True, current_schemas=True, unpaused=True)
    assert [problem.name for problem in preflight_problems(everything, seen)] == ["", "", "h2", "h3"]
    assert not list(preflight_problems(Requirements(reporting=("h1", "h2")), seen))
