"""Recovery is refused if there is quorum, if a newer copy exists, or if a missing host may return."""

import pytest

from ovenbird.model.cluster import Database
from ovenbird.model.errors import Refused, UserError
from ovenbird.plan.raft.recovery import DatabaseCopies, MemberCopy, databases_to_recover, is_conclusive


def alone(host: str, index: int = 5) -> MemberCopy:
    return MemberCopy(host=host, answers=True, index=index)


def together(host: str) -> MemberCopy:
    return MemberCopy(host=host, answers=True, has_majority=True, index=5)


def silent(host: str) -> MemberCopy:
    return MemberCopy(host=host)


def seen(*members: MemberCopy) -> list[DatabaseCopies]:
    return [
        DatabaseCopies(Database.NB, members),
        DatabaseCopies(Database.SB, (together("c1"), together("c2"), silent("c3"))),
    ]


def test_only_databases_without_quorum_are_recovered():
    assert databases_to_recover("c1", ["c2", "c3"], seen(alone("c1"), silent("c2"), silent("c3"))) == (Database.NB,)


@pytest.mark.parametrize(
    ("members", "gone", "code", "hint"),
    [
        ((together("c1"), together("c2"), silent("c3")), ["c3"], "quorum_lives", "ovenbird host remove"),
        ((together("c1"), silent("c2"), silent("c3")), ["c2", "c3"], "unsettled", "again"),
        ((alone("c1"), silent("c2"), silent("c3")), ["c2"], "may_come_back", "--without c2 --without c3"),
        ((alone("c1"), alone("c2", 9), silent("c3")), ["c3"], "not_the_newest", "on c2"),
        ((silent("c1"), alone("c2"), silent("c3")), ["c3"], "not_the_newest", "on c2"),
        ((silent("c1"), silent("c2"), silent("c3")), ["c2", "c3"], "not_the_newest", "start the agent"),
    ],
)
def test_refusals_include_the_next_step(members, gone, code, hint):
    with pytest.raises(Refused) as refused:
        databases_to_recover("c1", gone, seen(*members))
    assert refused.value.code == code
    assert hint in refused.value.hint


@pytest.mark.parametrize(
    ("members", "gone", "expected"),
    [
        ((alone("c1"), silent("c2"), silent("c3")), ["c2", "c3"], True),
        ((alone("c1"), silent("c2"), silent("c3")), [], True),
        ((silent("c1"), together("c2"), together("c3")), [], True),
        ((together("c1"), silent("c2"), silent("c3")), ["c2", "c3"], False),
        ((silent("c1"), silent("c2"), silent("c3")), [], False),
        ((silent("c1"), silent("c2"), silent("c3")), ["c2", "c3"], False),
        ((alone("c1"), silent("c2"), silent("c3")), ["c3"], False),
    ],
)
def test_survey_is_repeated_while_a_surviving_member_may_be_restarting(members, gone, expected):
    assert is_conclusive("c1", gone, seen(*members)) is expected


def test_responding_host_cannot_be_declared_lost():
    with pytest.raises(UserError, match="c2 is not lost"):
        databases_to_recover("c1", ["c2", "c3"], seen(alone("c1"), alone("c2"), silent("c3")))
