"""Tokens of hosts and of people: one word each, which says at once when it is not whole, or the other one."""

from __future__ import annotations

import base64
import json

import pytest

from ovenbird.model.errors import UserError
from ovenbird.pki.login_token import LoginToken, read_login
from ovenbird.pki.token import Token, read_token

HOSTS = Token(cluster="blue", host="h2", doors=("10.0.0.1",), authority="ab", secret="s3cret")
PERSONS = LoginToken(cluster="blue", name="anna", doors=("10.0.0.1", "10.0.0.2"), authorities=("ab",), secret="s3cret")


def test_a_token_survives_terminals_and_is_not_shown():
    word = PERSONS.text()
    assert read_login(f"{word[:40]}\n  {word[40:]}\n") == PERSONS
    assert read_token(HOSTS.text()) == HOSTS
    assert "s3cret" not in repr(PERSONS) + repr(HOSTS)


def packed(**fields: object) -> str:
    return "ovl1-" + base64.urlsafe_b64encode(json.dumps(fields).encode()).decode().rstrip("=")


@pytest.mark.parametrize(
    ("word", "why"),
    [
        ("", "this is no token"),
        ("hello", "this is no token"),
        ("ovl1-", "not whole"),
        ("ovl1-\u00e4", "not whole"),
        (PERSONS.text()[:-7], "not whole"),
        (packed(cluster="blue"), "not whole"),
        (packed(cluster="blue", name="anna", doors=[], authorities=["ab"], secret="x"), "not whole"),
        (packed(cluster="blue", name="anna", doors="10.0.0.1", authorities=["ab"], secret="x"), "not whole"),
        (HOSTS.text(), "another kind of token"),
    ],
)
def test_a_word_that_is_no_persons_token_is_refused(word, why):
    with pytest.raises(UserError, match=why) as refused:
        read_login(word)
    assert refused.value.hint
    assert "s3cret" not in str(refused.value.to_json())


def test_each_token_says_who_takes_it():
    with pytest.raises(UserError) as hosts:
        read_login(HOSTS.text())
    with pytest.raises(UserError) as persons:
        read_token(PERSONS.text())
    assert ("`ovenbird join` takes it" in hosts.value.hint, "`ovenbird login` takes it" in persons.value.hint) == (
        True,
        True,
    )
