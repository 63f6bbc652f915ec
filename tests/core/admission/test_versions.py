"""A field names the version that has introduced it, and is refused while an older host is a member."""

from pathlib import Path
from typing import get_args

import pytest
from pydantic import BaseModel

from ovenbird.model.errors import Refused
from ovenbird.model.objects.kinds import KINDS, Declared
from ovenbird.model.objects.spec import Spec, introduced_in, since
from ovenbird.plan.admission.versions import require_versions
from ovenbird.plan.objects.change import change_of

RELEASED = set(Path(__file__).with_name("released_fields.txt").read_text().split())
"""The fields of version 0.2.0 that name no version."""


class Part(Spec):
    color: str = since("0.3.0", "")


class Whole(Spec):
    size: int = 0
    parts: tuple[Part, ...] = ()


PLAIN, COLORED = Whole(parts=(Part(),)), Whole(parts=(Part(), Part(color="red")))


def check(old: Spec, new: Spec, member: str, own: str = "0.3.0") -> None:
    before, after = (Declared(kind="Port", name="p", spec=spec) for spec in (old, new))
    require_versions([change_of(before.key, before, after)], [("h1", own), ("h2", member)], own)


def test_field_is_refused_while_a_member_is_older() -> None:
    with pytest.raises(Refused, match=r"Port/p: parts\.color needs Ovenbird 0\.3\.0 on h2;"):
        check(PLAIN, COLORED, "0.2.0")


@pytest.mark.parametrize(
    ("old", "new", "member", "own"),
    [
        (PLAIN, COLORED, "0.3.0", "0.4.0"),
        (PLAIN, COLORED, "0.2.0.20270109", "0.2.0.20270109"),
        (PLAIN, Whole(size=1), "0.2.0", "0.3.0"),
        (COLORED, COLORED.model_copy(update={"size": 1}), "0.2.0", "0.3.0"),
    ],
)
def test_other_changes_are_accepted(old: Spec, new: Spec, member: str, own: str) -> None:
    check(old, new, member, own)


def test_field_is_stored_only_if_it_is_set() -> None:
    assert COLORED.model_dump()["parts"] == ({}, {"color": "red"})


def without_version(kind: object) -> set[str]:
    if not (isinstance(kind, type) and issubclass(kind, BaseModel)):
        return {name for each in get_args(kind) for name in without_version(each)}
    fields = {name: field for name, field in kind.model_fields.items() if not introduced_in(field)}
    inner = {name for field in fields.values() for name in without_version(field.annotation)}
    return {f"{kind.__name__}.{name}" for name in fields} | inner


def test_every_new_field_names_its_version() -> None:
    assert {name for kind in KINDS.values() for name in without_version(kind)} == RELEASED, "declare it with `since`"
