"""Similar names are suggested where that helps, and never cost the time of a change."""

from __future__ import annotations

import difflib
from collections.abc import Iterator

import pytest
from tests.core.samples import declared

from ovenbird.cli.output import rendered
from ovenbird.model.errors import UserError
from ovenbird.model.explain import MAX_SUGGESTION_CANDIDATES, did_you_mean
from ovenbird.model.objects import Key, Port
from ovenbird.plan.admission.admit import admit_delete
from ovenbird.plan.declared.inventory import Inventory


@pytest.fixture
def searches(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[str]]:
    """The words for which similar ones were looked for."""
    words: list[str] = []
    real = difflib.get_close_matches

    def noted(word: str, known: dict[str, str], **options: float) -> list[str]:
        words.append(word)
        return real(word, known, **options)  # type: ignore[arg-type]

    monkeypatch.setattr(difflib, "get_close_matches", noted)
    return words


def test_among_very_many_words_no_similar_one_is_looked_for(searches: list[str]) -> None:
    many = [f"port-{number}" for number in range(MAX_SUGGESTION_CANDIDATES + 1)]
    assert did_you_mean("port_7", many[:50]) == "did you mean 'port-7'?"
    assert did_you_mean("port_7", many) == f"there are {len(many)} others"
    assert searches == ["port_7"]


def test_deleting_many_that_are_gone_beside_many_that_exist_is_refused_soon(searches: list[str]) -> None:
    inventory = Inventory()
    for number in range(1500):
        inventory.put(declared(f"web-{number}", Port(network="blue")))
    with pytest.raises(UserError) as error:
        admit_delete(inventory, [Key("Port", f"web{number}") for number in range(1500)])
    assert len(error.value.problems) == 1500
    assert error.value.problems[0].hint == "did you mean 'web-0'?"
    assert len(searches) < 10


def test_an_error_about_very_many_objects_can_be_read() -> None:
    with pytest.raises(UserError) as error:
        admit_delete(Inventory(), [Key("Port", f"web{number}") for number in range(1500)])
    told = rendered(error.value)
    assert "Port/web1000 and 1495 more does not exist" in told
    assert "and 1490 more like it" in told
    assert len(told) < 1000
