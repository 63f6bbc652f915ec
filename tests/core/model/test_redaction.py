"""Redaction removes secrets and leaves the rest of the text intact."""

import json
from pathlib import Path

import pytest
import yaml
from hypothesis import example, given
from hypothesis import strategies as st

from ovenbird.model.layout import Layout
from ovenbird.model.redaction import HIDDEN, MIN_SECRET_LENGTH, redacted, secrets_in
from ovenbird.process.system.keys import local_secrets

KEY = "-----BEGIN EC PRIVATE KEY-----\nMHcCAQEEIB\nAwEHoUQD\n-----END EC PRIVATE KEY-----"


def test_json_and_yaml_stay_valid():
    data = {"neighbors": [{"address": "10.0.0.1", "password": 'a "b", c', "asn": 1}], "token": 12345, "kind": "x"}
    assert set(secrets_in(data)) == {'a "b", c', "12345"}
    hidden = {"neighbors": [{"address": "10.0.0.1", "password": HIDDEN, "asn": 1}], "token": HIDDEN, "kind": "x"}
    assert json.loads(redacted(json.dumps(data))) == hidden
    for flow in (True, False, None):
        assert yaml.safe_load(redacted(yaml.safe_dump(data, default_flow_style=flow))) == hidden


@pytest.mark.parametrize(
    "text",
    [
        f"a {KEY} b",
        json.dumps(f"a {KEY} b"),
        KEY[:50],
        KEY[35:] + " b",
        "Authorization: Bearer anna:MHcCAQEEIB",
        "joined with ovb1-MHcCAQEEIB",
        "PASSWORD=MHcCAQEEIB",
        "it is said that MHcCAQEEIB opens it",
    ],
)
def test_secret_is_removed_completely(text: str):
    assert "MHcCAQEEIB" not in redacted(text, {"MHcCAQEEIB"} if "opens" in text else ())
    assert "AwEHoUQD" not in redacted(text)


def test_text_without_secrets_is_unchanged():
    text = '{"event": "database.planned_work", "host": "c1", "took_ms": 3}\n-----BEGIN CERTIFICATE-----\nabc\n'
    assert redacted(text, {"c1", ""}) == text


AWKWARD = [
    "65001",
    "6500",
    "true",
    "null",
    "neighbors",
    "password",
    "hidden",
    '": "',
    "it's",
    "a\\",
    "x",
    "1",
    '{"a": 1}',
]


@pytest.mark.parametrize("password", AWKWARD)
def test_a_password_that_looks_like_json_changes_only_its_field(password: str):
    def document(secret: str) -> dict[str, object]:
        return {"neighbors": [{"asn": 65001, "password": secret, "up": True, "token": None, "took_s": 0.65001}]}

    for indent in (None, 1):
        assert json.loads(redacted(json.dumps(document(password), indent=indent), {password})) == document(HIDDEN)
    line, clean = json.dumps(document(password)), json.dumps(document(HIDDEN))
    assert redacted(f"{line}\n-\n{line}\n", {password}) == f"{clean}\n-\n{clean}\n"
    nested = json.loads(redacted(json.dumps({"facts": line}), {password}))
    assert json.loads(nested["facts"]) == document(HIDDEN)


@given(st.text(min_size=MIN_SECRET_LENGTH).filter(lambda text: len(text.strip()) >= MIN_SECRET_LENGTH))
@example("65001")
@example('say "a\\b"')
def test_any_password_is_redacted_within_a_json_string(password: str):
    clean = json.loads(redacted(json.dumps([f"<{password}>"]), {password}))[0]
    assert HIDDEN in clean
    assert password not in clean.replace(HIDDEN, "\0") or "\0" in password


@pytest.mark.parametrize(
    ("text", "known", "clean"),
    [
        ("neighbor 10.0.0.1 password ab; about", {"ab"}, "neighbor 10.0.0.1 password (hidden); about"),
        ("password=two words left", {"two words"}, "password=(hidden) left"),
        ("password=unknown", {"password"}, "(hidden)=(hidden)"),
        ("abcdef", {"abcd", "cdef"}, "(hidden)"),
        ("AS65001 at 1765001234", {"65001"}, "AS(hidden) at 1765001234"),
        ('host[1]: {"token": 12, "a": 1}', (), 'host[1]: {"token": "(hidden)", "a": 1}'),
        ("- password: folded\n    over lines\n  asn: 1\n", (), "- password: (hidden)\n  asn: 1\n"),
        ("log " + json.dumps(json.dumps('a"bc')), {'a"bc'}, 'log "\\"(hidden)\\""'),
    ],
)
def test_no_part_of_a_password_is_left_in_plain_text(text: str, known: set[str], clean: str):
    assert redacted(text, known) == clean


def test_passwords_in_the_cluster_file_are_collected_verbatim(tmp_path: Path):
    layout = Layout(tmp_path)
    layout.cluster_file.parent.mkdir(parents=True)
    layout.cluster_file.write_text("neighbors: [{password: 0123}, {password: true}, {password: 1.50}]")
    assert list(local_secrets(layout)) == ["0123", "true", "1.50"]
