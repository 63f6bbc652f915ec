"""Similar names are suggested where that helps, without slowing down a change."""

import difflib
from collections.abc import Iterator

import pytest
from tests.core.samples import declared

from ovenbird.cli.shell.output import rendered
from ovenbird.model.errors import UserError
from ovenbird.model.input.explain import MAX_SUGGESTION_CANDIDATES, did_you_mean
from ovenbird.model.objects.kinds import Key, Port
from ovenbird.plan.admission.admit import admit_delete
from ovenbird.plan.objects.inventory import Inventory


@pytest.fixture
def searches(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[str]]:
    """Record the words for which a similarity search runs."""
    words: list[str] = []
    real = difflib.get_close_matches

    def noted(word: str, known: dict[str, str], **options: float) -> list[str]:
        words.append(word)
        return real(word, known, **options)  # type: ignore[arg-type]

    monkeypatch.setattr(difflib, "get_close_matches", noted)
    return words


def test_similarity_search_is_skipped_for_very_many_names(searches: list[str]) -> None:
    many = [f"port-{number}" for number in range(MAX_SUGGESTION_CANDIDATES + 1)]
    assert did_you_mean("port_7", many[:50]) == "did you mean 'port-7'?"
    assert did_you_mean("port_7", many) == f"{len(many)} other names exist"
    assert searches == ["port_7"]


def test_deleting_many_missing_objects_runs_few_searches(searches: list[str]) -> None:
    inventory = Inventory()
    for number in range(1500):
        inventory.put(declared(f"web-{number}", Port(network="blue")))
    with pytest.raises(UserError) as error:
        admit_delete(inventory, [Key("Port", f"web{number}") for number in range(1500)])
    assert len(error.value.problems) == 1500
    assert error.value.problems[0].hint == "did you mean 'web-0'?"
    assert len(searches) < 10


def test_error_about_very_many_objects_is_short() -> None:
    with pytest.raises(UserError) as error:
        admit_delete(Inventory(), [Key("Port", f"web{number}") for number in range(1500)])
    text = rendered(error.value)
    assert "Port/web1000 and 1495 more do not exist" in text
    assert "and 1490 more like it" in text
    assert len(text) < 1000
