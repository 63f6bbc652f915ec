"""The manual and the source use standard terms; see docs/reference/glossary.md."""

import re

import pytest
from tests.documentation import ROOT

STANDARD_TERMS = {
    "anew": "again, restart, recreate",
    "wanders?": "virtual IP",
    "hearsay": "peer reports",
    "heirs?": "in-sync standby",
    "(gone|lost) for good": "permanently lost",
    "(stands?|stood) still": "hangs, is frozen",
    "puts? right": "reconcile, repair",
    "put aside": "archive",
    "by (itself|themselves)": "automatically, alone",
    "management cards?": "BMC",
    "third vote": "witness, quorum device",
    "common address": "virtual IP",
    "acting controller": "active controller",
    "doorway|knock": "proxy, join client",
    "(?<!:)told": "reported, configured, response",
}
FILES = [
    ROOT / "README.md",
    *(ROOT / "docs").rglob("*.md"),
    *(ROOT / "examples").rglob("*.yaml"),
    *(path for path in (ROOT / "src").rglob("*") if path.suffix in (".py", ".html", ".js", ".j2")),
]


@pytest.fixture(scope="module")
def texts():
    return {path.relative_to(ROOT): path.read_text() for path in FILES}


@pytest.mark.parametrize("phrase", STANDARD_TERMS)
def test_phrase_with_a_standard_term_is_not_used(texts, phrase):
    # A phrase that is quoted on its own is a key or value of a machine interface, which cannot change.
    pattern = re.compile(rf"(?<![\"`])\b(?:{phrase})\b|\b(?:{phrase})\b(?![\"`])", re.IGNORECASE)
    found = [f"{path}: {match[0]}" for path, text in texts.items() for match in pattern.finditer(text)]
    assert not found, f"write instead: {STANDARD_TERMS[phrase]}"
