"""Join and login tokens: encoding, and the errors for a truncated token or one of the wrong kind."""

import base64
import json

import pytest

from ovenbird.model.errors import UserError
from ovenbird.pki.tokens import LoginToken, Token, read_login, read_token

JOIN = Token(cluster="blue", host="h2", doors=("10.0.0.1",), authority="ab", secret="s3cret")
LOGIN = LoginToken(cluster="blue", name="anna", doors=("10.0.0.1", "10.0.0.2"), authorities=("ab",), secret="s3cret")


def test_token_survives_line_breaks_and_repr_hides_the_secret():
    word = LOGIN.text()
    assert read_login(f"{word[:40]}\n  {word[40:]}\n") == LOGIN
    assert read_token(JOIN.text()) == JOIN
    assert "s3cret" not in repr(LOGIN) + repr(JOIN)


def packed(**fields: object) -> str:
    return "ovl1-" + base64.urlsafe_b64encode(json.dumps(fields).encode()).decode().rstrip("=")


@pytest.mark.parametrize(
    ("word", "why"),
    [
        ("", "this is not a token"),
        ("hello", "this is not a token"),
        ("ovl1-", "incomplete"),
        ("ovl1-\u00e4", "incomplete"),
        (LOGIN.text()[:-7], "incomplete"),
        (packed(cluster="blue"), "incomplete"),
        (packed(cluster="blue", name="anna", doors=[], authorities=["ab"], secret="x"), "incomplete"),
        (packed(cluster="blue", name="anna", doors="10.0.0.1", authorities=["ab"], secret="x"), "incomplete"),
        (JOIN.text(), "wrong kind of token"),
    ],
)
def test_invalid_login_token_is_refused(word, why):
    with pytest.raises(UserError, match=why) as refused:
        read_login(word)
    assert refused.value.hint
    assert "s3cret" not in str(refused.value.to_json())


def test_wrong_kind_of_token_names_the_right_command():
    with pytest.raises(UserError) as hosts:
        read_login(JOIN.text())
    with pytest.raises(UserError) as logins:
        read_token(LOGIN.text())
    assert ("`ovenbird join`" in hosts.value.hint, "`ovenbird login`" in logins.value.hint) == (
        True,
        True,
    )
