from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

import pytest

import ovenbird
from ovenbird.model.cluster import Access
from ovenbird.model.facts import AccessReport
from ovenbird.plan.declared.host_rbac import PERMISSIONS, rbac_rows, spoofed_nodes
from ovenbird.plan.declared.rows import row_uuid
from ovenbird.plan.operations.rbac import (
    ACCESS_MARK,
    access_blockers,
    access_stage,
    later_stage,
    may_convert_schema,
    next_access_stage,
)

SHARED, APART, BY_ROLE = (AccessReport(access=one) for one in (Access.SHARED, Access.APART, Access.BY_ROLE))
BLIND = replace(SHARED, unreached=("10.0.0.2:6645",))


@pytest.mark.parametrize(
    ("now", "told", "then"),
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
def test_a_step_is_taken_once_every_central_host_can_follow(
    now: Access, told: tuple[AccessReport | None, ...], then: Access
) -> None:
    assert next_access_stage(now, {f"c{number}": one for number, one in enumerate(told)}) is then


def test_who_holds_a_cluster_up_is_named() -> None:
    assert list(access_blockers(Access.SHARED, {"c1": SHARED, "c2": BLIND, "c3": None})) == [
        "c2 does not reach 10.0.0.2:6645",
        "c3 is off, or its Ovenbird is of an older version",
    ]


def test_there_is_no_way_back() -> None:
    assert access_stage({ACCESS_MARK: "by-role"}) is later_stage(Access.BY_ROLE, access_stage({})) is Access.BY_ROLE
    assert access_stage({ACCESS_MARK: "of a newer version"}) is Access.SHARED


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
def test_a_database_is_converted_once_all_central_hosts_can_read_it(
    there: str, own: str, read: tuple[str, ...], may: bool
) -> None:
    assert may_convert_schema(there, own, {f"c{number}": one for number, one in enumerate(read)}) is may


def test_rights_are_for_columns_that_there_are() -> None:
    tables = json.loads(Path(ovenbird.__file__).with_name("ovenbird.ovsschema").read_text("utf-8"))["tables"]
    for table, right in PERMISSIONS.items():
        assert {right.owner, *right.update} <= tables[table]["columns"].keys()
    for table, _, columns in rbac_rows():
        assert columns.keys() == tables[table]["columns"].keys()


def test_a_report_in_the_place_of_another_hosts_is_found() -> None:
    own, other = row_uuid("Node", "n1"), row_uuid("Node", "n2")
    assert spoofed_nodes({own: "n1", other: "n2"}) == frozenset()
    assert spoofed_nodes({own: "n2"}) == {own}
    assert spoofed_nodes({other: "n1"}) == {other}
