"""The readiness conditions of a joining host, and the parsing of its token."""

import json

import pytest

from ovenbird.install.service import not_ready_reason
from ovenbird.model.cluster import Host, Role
from ovenbird.model.errors import UserError
from ovenbird.model.reports.facts import read_facts
from ovenbird.pki.tokens import Token, new_secret, read_token

MEMBERS = {name: {"status": "cluster member"} for name in ("nb", "sb", "ovenbird")}
TOKEN = Token(cluster="blue", host="h2", doors=("10.0.0.1",), authority="ab" * 32, secret=new_secret())


@pytest.mark.parametrize(
    ("roles", "facts", "lacks"),
    [
        ({Role.CENTRAL}, {"databases": MEMBERS}, ""),
        ({Role.CENTRAL}, {"databases": {**MEMBERS, "sb": {"status": "joining cluster"}}}, "joined: nb, ovenbird)"),
        ({Role.CENTRAL}, {"databases": "odd"}, "joined: none)"),
        ({Role.COMPUTE}, {"controller": "connected"}, ""),
        ({Role.CENTRAL, Role.GATEWAY}, {"databases": MEMBERS, "controller": "not connected"}, "ovn-controller"),
    ],
)
def test_host_is_up_when_all_its_roles_work(roles, facts, lacks):
    found = not_ready_reason(Host(name="h", address="10.0.0.1", roles=frozenset(roles)), read_facts(json.dumps(facts)))
    assert lacks in found
    assert bool(lacks) == bool(found)


def test_token_survives_line_breaks():
    text = TOKEN.text()
    assert read_token(text) == TOKEN
    assert read_token(f" {text[:40]}\n  {text[40:]}\n") == TOKEN


@pytest.mark.parametrize("text", ["", "ovb1-", "ovb1-e30", "hello", TOKEN.text()[:-20], TOKEN.text() + "ü"])
def test_invalid_or_truncated_token_is_refused(text):
    with pytest.raises(UserError) as caught:
        read_token(text)
    assert "ovenbird host add" in caught.value.hint
