"""The phases of a CA rotation, and the warnings about operations that have stopped halfway."""

import json
from dataclasses import replace
from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ovenbird.model.cluster import Cluster, Host, Role
from ovenbird.model.records.marks import OPERATIONS_MARK
from ovenbird.model.records.operations import Activity, Kind, Operation, State, with_operation
from ovenbird.model.reports.facts import CertificateReport
from ovenbird.plan.operations.ca_rotation import (
    CaRotation,
    Observed,
    Phase,
    Publish,
    Rotation,
    caught_up,
    next_rollback_step,
    next_step,
    rotation_of,
)
from ovenbird.plan.operations.progress import Advanced, Finished, Waiting
from ovenbird.plan.status.rules.operations import unfinished_warnings

HOSTS = ("c1", "c2", "n1")
ROTATION = Rotation(old="old", new="new")


def trusting(*trusted: str) -> CertificateReport:
    return CertificateReport(serial="1", trusted=trusted, signed_by=trusted[0])


@given(st.lists(st.sampled_from((*HOSTS, "executor", "executor", "abort")), max_size=40))
def test_hosts_accept_each_other_in_any_order_of_events(events: list[str]) -> None:
    hosts, published = dict.fromkeys(HOSTS, trusting("old")), ("old",)
    rotation, is_aborted, step = ROTATION, False, None
    for event in (*events, *("executor", *HOSTS) * 7):
        if event == "abort":
            is_aborted |= rotation.phase == Phase.TRUST_BOTH
        elif event != "executor":
            hosts[event] = trusting(*published)
        else:
            seen = Observed(published=published, keys=("old", "new"), certificates=hosts)
            step = (next_rollback_step if is_aborted else next_step)(rotation, seen)
            published = step.trusted if isinstance(step, Publish) else published
            rotation = replace(rotation, **step.checkpoint) if isinstance(step, Advanced) else rotation
        assert all(one.signed_by in other.trusted for one, other in product(hosts.values(), repeat=2))
    assert isinstance(step, Finished)
    assert set(hosts.values()) == {trusting("old" if is_aborted else "new")}


def test_only_a_rollback_goes_on_without_a_host_that_is_down() -> None:
    hosts = {"c1": trusting("old"), "n1": trusting("old", "new")}
    back = Observed(published=("old",), keys=("old",), certificates=hosts)
    assert isinstance(next_rollback_step(ROTATION, back), Waiting)
    assert isinstance(next_rollback_step(ROTATION, replace(back, silent=("n1",))), Finished)
    forward = Observed(published=("old", "new"), keys=("old", "new"), certificates=hosts, silent=("c1",))
    assert isinstance(next_step(ROTATION, forward), Waiting)


def test_ca_without_its_key_is_never_published() -> None:
    assert isinstance(next_step(ROTATION, Observed(published=(), keys=("old",), certificates={})), Waiting)


@pytest.mark.parametrize("phase", Phase)
def test_phase_is_recognised_in_a_mark_and_never_goes_back(phase: Phase) -> None:
    mark = CaRotation(at="c1", trusted=replace(ROTATION, phase=phase).trusted, new="new")
    assert rotation_of(mark).trusted == rotation_of(replace(mark, new=""), latest="new").trusted == mark.trusted
    assert caught_up(ROTATION, mark).phase == phase
    assert caught_up(replace(ROTATION, phase=Phase.DROP_OLD), mark).phase == Phase.DROP_OLD
    assert caught_up(Rotation(old="new", new="newer"), mark).phase == Phase.TRUST_BOTH


CLUSTER = Cluster(
    name="blue",
    hosts=(
        Host(name="c1", address="10.0.0.1", roles=frozenset({Role.CENTRAL})),
        Host(name="c2", address="10.0.0.2", roles=frozenset({Role.COMPUTE})),
    ),
)


def rotation_mark(*trusted: str) -> dict[str, str]:
    return {":authority": json.dumps({"at": "c1", "trusted": trusted, "new": "new"})}


def record(kind: Kind, state: State = State.RUNNING, **result: object) -> dict[str, str]:
    operation = Operation(kind=kind, activity=Activity(kind.value), id="1", state=state, result=result)
    return {OPERATIONS_MARK: with_operation({}, operation)}


@pytest.mark.parametrize(
    ("kind", "cluster", "marks", "command"),
    [
        (Kind.ROTATE_CA, CLUSTER, rotation_mark("old", "new"), "cert rotate-ca"),
        (Kind.ROTATE_CA, CLUSTER, rotation_mark("new"), "cert rotate-ca"),
        (Kind.ENCRYPT, replace(CLUSTER, unencrypted=("c1",)), {}, "cert encrypt"),
        (Kind.CONVERT, CLUSTER, record(Kind.CONVERT, State.ABORTED, to_restore=["c1", "c2"]), "apply"),
    ],
)
def test_half_state_is_reported_unless_its_operation_is_open(
    kind: Kind, cluster: Cluster, marks: dict[str, str], command: str
) -> None:
    certificates = {"c1": trusting("new"), "c2": trusting("new", "old")}
    (warning,) = unfinished_warnings(cluster, marks, certificates)
    assert f"`ovenbird {command}`" in warning.hint
    assert not list(unfinished_warnings(cluster, marks | record(kind), certificates))


def test_completed_operations_leave_no_warning() -> None:
    marks = rotation_mark("new") | record(Kind.CONVERT, State.DONE, to_restore=[])
    reverted = {"c1": trusting("new"), "c2": trusting("old")}  # a restored snapshot has its own health rule
    assert not list(unfinished_warnings(CLUSTER, marks, reverted))
