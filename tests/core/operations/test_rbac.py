import json
from dataclasses import replace
from pathlib import Path

import pytest

import ovenbird
from ovenbird.model.cluster import Access, Cluster
from ovenbird.model.records.marks import ACCESS_MARK
from ovenbird.model.reports.facts import AccessReport
from ovenbird.plan.objects.rbac import PERMISSIONS, rbac_rows, spoofed_nodes
from ovenbird.plan.objects.rows import row_uuid
from ovenbird.plan.operations.rbac import (
    access_blockers,
    access_stage,
    later_stage,
    may_convert_schema,
    next_access_stage,
)

SHARED, APART, BY_ROLE = (AccessReport(access=one) for one in (Access.SHARED, Access.APART, Access.BY_ROLE))
BLIND = replace(SHARED, unreached=("10.0.0.2:6645",))


@pytest.mark.parametrize(
    ("now", "reports", "then"),
    [
        (Access.SHARED, (SHARED, SHARED), Access.APART),
        (Access.SHARED, (SHARED, None), Access.SHARED),
        (Access.SHARED, (SHARED, BLIND), Access.SHARED),
        (Access.APART, (APART, SHARED), Access.APART),
        (Access.APART, (APART, None), Access.APART),
        (Access.APART, (APART, APART), Access.BY_ROLE),
        (Access.BY_ROLE, (SHARED, None), Access.BY_ROLE),
    ],
)
def test_stage_advances_once_every_central_host_is_ready(
    now: Access, reports: tuple[AccessReport | None, ...], then: Access
) -> None:
    assert next_access_stage(now, {f"c{number}": one for number, one in enumerate(reports)}) is then


def test_blocking_hosts_are_named() -> None:
    assert list(access_blockers(Access.SHARED, {"c1": SHARED, "c2": BLIND, "c3": None})) == [
        "c2 cannot reach 10.0.0.2:6645",
        "c3 is down or has not been upgraded",
    ]


def test_stage_never_goes_backward() -> None:
    raft, marks = Cluster(name="c", hosts=()), {ACCESS_MARK: "by-role"}
    assert access_stage(raft, marks) is later_stage(Access.BY_ROLE, access_stage(raft, {})) is Access.BY_ROLE
    assert access_stage(raft, {ACCESS_MARK: "of a newer version"}) is Access.SHARED
    assert access_stage(replace(raft, databases="active-backup"), marks) is Access.SHARED


@pytest.mark.parametrize(
    ("there", "own", "read", "may"),
    [
        ("1.6.0", "1.7.0", ("1.7.0", "1.10.0"), True),
        ("1.6.0", "1.7.0", ("1.7.0", ""), False),
        ("1.6.0", "1.7.0", ("1.7.0", "1.6.9"), False),
        ("1.10.0", "1.7.0", ("1.10.0",), False),
        ("1.7.0", "1.7.0", ("1.7.0",), False),
    ],
)
def test_schema_is_converted_once_all_central_hosts_support_it(
    there: str, own: str, read: tuple[str, ...], may: bool
) -> None:
    assert may_convert_schema(there, own, {f"c{number}": one for number, one in enumerate(read)}) is may


def test_permissions_refer_to_existing_columns() -> None:
    tables = json.loads(Path(ovenbird.__file__).with_name("ovenbird.ovsschema").read_text())["tables"]
    for table, right in PERMISSIONS.items():
        assert {right.owner, *right.update} <= tables[table]["columns"].keys()
    for table, _, columns in rbac_rows():
        assert columns.keys() == tables[table]["columns"].keys()


def test_report_in_another_hosts_row_is_detected() -> None:
    own, other = row_uuid("Node", "n1"), row_uuid("Node", "n2")
    assert spoofed_nodes({own: "n1", other: "n2"}) == frozenset()
    assert spoofed_nodes({own: "n2"}) == {own}
    assert spoofed_nodes({other: "n1"}) == {other}
