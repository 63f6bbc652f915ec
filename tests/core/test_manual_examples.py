"""Every manifest that the manual shows is accepted by the parser."""

import re
import textwrap
from collections.abc import Iterator
from pathlib import Path

import pytest

from ovenbird.model.manifests.documents import parse_documents
from ovenbird.model.objects.kinds import KINDS

DOCS = Path(__file__).parents[2] / "docs"
_FENCED = re.compile(r"^( *)```(\w*)\n(.*?)^\1```$", re.MULTILINE | re.DOTALL)
_SHELL_INPUT = re.compile(r"<<< '([^']*)'|<<-? ?'?(\w+)'?[^\n]*\n(.*?)^\2$", re.MULTILINE | re.DOTALL)
_KIND = re.compile(r"^\{?kind:", re.MULTILINE)


def manifests(page: str) -> Iterator[tuple[int, str]]:
    """Yield each manifest in a YAML block, here-string or here-document, with the line number of its code block."""
    for block in _FENCED.finditer(page):
        language, code = block[2], textwrap.dedent(block[3])
        texts = [code] if language == "yaml" else [found[1] or found[3] or "" for found in _SHELL_INPUT.finditer(code)]
        line = page.count("\n", 0, block.start()) + 1
        yield from ((line, text) for text in texts if _KIND.search(text))


EXAMPLES = [
    (f"{path.relative_to(DOCS)}:{line}", text)
    for path in sorted(DOCS.rglob("*.md"))
    for line, text in manifests(path.read_text())
]


@pytest.mark.parametrize(("location", "text"), EXAMPLES, ids=[location for location, _ in EXAMPLES])
def test_manifest_is_valid(location: str, text: str) -> None:
    assert parse_documents(text, location)


def test_manual_has_an_example_of_every_networking_kind() -> None:
    shown = {document.kind for _, text in EXAMPLES for document in parse_documents(text)}
    assert shown >= set(KINDS) - {"Host", "Cluster"}


def test_manifests_are_found_in_numbered_steps_and_shell_commands() -> None:
    page = (
        "1. Step\n\n    ```yaml\n    kind: A\n    ```\n\n"
        "```yaml\nnodes: []\n```\n"
        "```sh\napply <<< '{kind: B}'\ncat <<'EOF'\nkind: C\nEOF\n```\n"
    )
    assert list(manifests(page)) == [(3, "kind: A\n"), (10, "{kind: B}"), (10, "kind: C\n")]
