"""Single decisions about active-backup replicas. `test_histories.py` combines them with faults."""

from dataclasses import replace

import pytest

from ovenbird.model.errors import Refused, UserError
from ovenbird.plan.databases.lineage import MAX_SPANS, Order, compare, read_lineage
from ovenbird.plan.databases.terms import Confirmation, Copy, NbPosition, StoredTerm, fork, has_only_unconfirmed
from ovenbird.plan.pacemaker.promotion import (
    Archive,
    Bar,
    Follow,
    Hold,
    ListStandbys,
    Memory,
    PromotionDecision,
    PromotionState,
    decide_promotion,
    force_promotion,
)
from ovenbird.plan.pacemaker.record import ReplicaStatus, Term, read_replica_status, read_term


def status(text: str) -> ReplicaStatus:
    return read_replica_status(text)


def seen_by(host: str, record: str, **others: str) -> PromotionState:
    """Return the state of a host whose databases are not replicating."""
    standings = {name: read_replica_status(text) for name, text in others.items()}
    return PromotionState(host=host, record=read_term(record), others=standings, copy=Copy(), has_majority=True)


def decide(seen: PromotionState, *, was_successor: bool = False) -> PromotionDecision:
    peers = frozenset((host, 0) for host in seen.others)
    return decide_promotion(seen, Memory(is_successor=was_successor, peers=peers, stable_checks=10))


def promotion_score(seen: PromotionState, *, was_successor: bool = False) -> tuple[int | None, str]:
    step = decide(seen, was_successor=was_successor)
    return step.score, step.why


def copy_at(number: int, position: int) -> Copy:
    """Return a copy whose last term began at position 3; one without terms for the number 0."""
    term = StoredTerm(id=f"{number:08x}", number=number, host="h1", first=3, changes=position)
    return Copy(terms=(term,) if number else ())


def test_replica_status_round_trips():
    term = Term(number=7, active="h1", successors=frozenset({"h1", "h2"}))
    flags = ("is_active", "in_sync", "is_barred", "is_damaged", "is_loading")
    lineages = (ReplicaStatus(term=term, is_barred=True, lineage=copy_at(number, 30).lineage) for number in (0, 7))
    for standing in (ReplicaStatus(), *lineages, *(ReplicaStatus(term=term, **{flag: True}) for flag in flags)):
        assert read_replica_status(str(standing)) == standing
    assert read_replica_status("") == read_replica_status("x y z") == ReplicaStatus()


def test_last_active_host_resumes_alone_if_it_had_no_successor():
    assert promotion_score(seen_by("h1", "7 h1 h1")) == (100, "")


def test_last_active_host_waits_for_a_successor_that_may_have_been_promoted():
    assert promotion_score(seen_by("h1", "7 h1 h1 h2")) == (None, "h2 may have newer data")
    assert promotion_score(seen_by("h1", "7 h1 h1 h2", h2="- 8 h2 h2")) == (
        None,
        "its replica is not in sync: the latest data was on h2",
    )
    assert promotion_score(seen_by("h2", "8 h2 h2", h1="copy/ 7 h1 h1 h2")) == (100, "")
    assert promotion_score(seen_by("h1", "7 h1 h1 h2", h2="copy/ 7 h1 h1 h2")) == (100, "")


def test_replica_in_sync_until_the_failure_is_promoted():
    assert promotion_score(seen_by("h2", "7 h1 h1 h2"), was_successor=True) == (50, "")
    assert promotion_score(seen_by("h2", "7 h1 h1 h2")) == (None, "h1 may have newer data")


@pytest.mark.parametrize(
    ("revisions", "promoted"),
    [
        ({"h1": (7, 30), "h2": (7, 31)}, "h2"),
        ({"h1": (2, 5), "h2": (7, 31)}, "h2"),
        ({"h1": (6, 31), "h2": (7, 31)}, "h2"),
        ({"h1": (0, 5), "h2": (7, 31)}, "h2"),
        ({"h1": (7, 30), "h2": (7, 30)}, "h1"),
        ({"h1": (7, 30), "h2": (6, 99)}, "h1"),
        ({"h2": (7, 31)}, "h1"),
    ],
    ids=[
        "reverted",
        "to-a-former-term",
        "to-the-same-revision",
        "to-before-its-sync",
        "equal",
        "former-term",
        "older-version",
    ],
)
def test_successor_is_promoted_only_if_it_is_ahead_of_the_last_active_host(revisions, promoted):
    views = (seen_by("h1", "7 h1 h1", h2="- 7 h1 h1 h2"), seen_by("h2", "7 h1 h1 h2", h1="- 7 h1 h1"))
    copies = {host: copy_at(*at) for host, at in revisions.items()}
    lineages = {host: copy.lineage for host, copy in copies.items()}
    decisions = {}
    for view in views:
        others = {host: replace(one, lineage=lineages.get(host)) for host, one in view.others.items()}
        if view.host not in copies:  # version 0.2.0 neither publishes a lineage nor reads one
            others = view.others
        decisions[view.host] = decide(replace(view, others=others, copy=copies.get(view.host, Copy())))
    assert [host for host, one in decisions.items() if one.score] == [promoted]
    assert promoted in decisions[promoted].status.term.successors, "the OCF agent promotes no other host"


def test_reverted_host_that_was_promoted_alone_steps_down_and_is_not_replicated():
    reverted = decide(replace(seen_by("h1", "3 h1 h1", h2="- 7 h1 h1 h2"), is_active=True))
    standby = decide(seen_by("h2", "7 h1 h1 h2", h1="acts 3 h1 h1"))
    assert (reverted.score, str(reverted.status), standby.actions) == (None, "acts 3 h1 h1", (Hold(),))


@pytest.mark.parametrize("word", ["-", "loading"])
def test_reverted_host_does_not_resume_before_the_copies_are_compared(word):
    demoted = replace(seen_by("h1", "4 h1 h1", h2=f"{word} 7 h1 h1 h2"), copy=copy_at(4, 10))
    step = decide(demoted)
    assert (step.score, step.status.term) == (None, demoted.record)


@pytest.mark.parametrize(
    ("other", "order"),
    [
        ("4:1-9:aa 5:10-12:bb", Order.EQUAL),
        ("4:1-9:aa 5:10-14:bb 6:15-15:cc", Order.BEHIND),
        ("4:1-9:aa", Order.AHEAD),
        ("", Order.AHEAD),
        ("4:1-9:aa 5:10-11:bb 6:12-20:cc", Order.DIVERGED),
        ("4:1-9:aa 5:10-12:dd", Order.DIVERGED),
    ],
    ids=["equal", "replica", "reverted", "empty", "failover", "repeated-term"],
)
def test_comparison_of_two_copies(other, order):
    assert compare(read_lineage("4:1-9:aa 5:10-12:bb"), read_lineage(other)) is order


@pytest.mark.parametrize(
    ("archived", "active", "parted"),
    [
        ("4a 5b", "4a 5b", ""),
        ("4a 5b", "4a 5b 6c 7d", "6c"),
        ("4a 5b 6x", "4a 5b", "6x"),
        ("2a", "4e", "2a"),
        ("4a 5b", " ".join(f"{number}e" for number in range(8, 8 + MAX_SPANS)), ""),
    ],
    ids=["replica", "failover", "split-brain", "never-replicated", "expired"],
)
def test_term_at_which_an_archive_and_its_cluster_parted(archived, active, parted):
    def terms(text: str) -> list[StoredTerm]:
        numbers = {word: int(word[:-1]) for word in text.split()}
        return [StoredTerm(id=word, number=n, host="h1", first=n, nb=NbPosition(beat=n)) for word, n in numbers.items()]

    found = fork(terms(archived), terms(active))
    assert (found.id if found else "") == parted


@pytest.mark.parametrize(
    ("standbys", "later", "is_unacknowledged"),
    [
        ({"h2": 10}, {}, True),
        ({}, {}, False),
        ({"h3": 10}, {}, False),
        ({"h2": 25}, {}, False),
        ({"h2": 10}, {"number": 7}, False),
        ({"h2": 10}, {"host": "h1"}, False),
    ],
    ids=["in-flight", "delisted", "another-standby", "listed-again-later", "forced", "reverted-active"],
)
def test_changes_that_waited_for_the_successor_were_not_acknowledged(standbys, later, is_unacknowledged):
    last = StoredTerm(id="a", number=5, host="h1", first=9, standbys=standbys)
    following = replace(StoredTerm(id="b", number=6, host="h2", first=20), **later)
    assert has_only_unconfirmed([last], [replace(last, standbys={"h2": 10}), following]) is is_unacknowledged
    assert not has_only_unconfirmed([last], [replace(last, id="other"), following])


def test_new_databases_have_no_active_host():
    assert promotion_score(seen_by("h1", "")) == (None, "no host has ever been active")


def test_host_that_pacemaker_keeps_after_split_brain_starts_a_later_term():
    kept = replace(seen_by("h1", "7 h1 h1 h2", h2="copy/ 8 h2 h2"), is_active=True)
    assert str(decide(kept).status.term) == "9 h1 h1"


def test_active_host_starts_no_later_term_while_the_host_that_took_over_is_still_active():
    """Its older data would otherwise win if Pacemaker demotes both."""
    stale = replace(seen_by("h1", "7 h1 h1 h2", h2="acts 8 h2 h2"), is_active=True)
    assert decide(stale).status.term.number == 7


def test_of_two_active_hosts_the_one_that_took_over_has_the_higher_score():
    """Each score is from before the hosts see each other again, which is when Pacemaker chooses."""
    thawed, successor = (
        replace(one, is_active=True) for one in (seen_by("h1", "7 h1 h1 h2"), seen_by("h2", "8 h2 h2"))
    )
    assert promotion_score(successor)[0] > promotion_score(thawed)[0]


def test_host_that_has_lost_its_lease_starts_no_later_term_after_its_successor_has_failed():
    thawed = replace(seen_by("h1", "7 h1 h1 h2 h3", h3="- 8 h2 h2 h3"), is_active=True, has_lost_lease=True)
    assert str(decide(thawed).status.term) == "7 h1 h1 h2 h3"


@pytest.mark.parametrize(
    ("record", "others", "gone", "why"),
    [
        ("7 h1 h1 h2", {"h1": "acts 7 h1 h1 h2"}, [], "h1 has the active databases"),
        ("7 h1 h1 h2", {}, [], "h1 may have newer data: nothing was changed"),
        ("7 h1 h1 h2", {"h1": "- 7 h1 h1 h2"}, [], "h1 has a newer copy"),
        ("7 h1 h1", {"h1": "- 8 h1 h1"}, ["h1"], "h1 is not lost"),
    ],
)
def test_forced_promotion_is_refused_while_another_host_may_have_newer_data(record, others, gone, why):
    with pytest.raises((Refused, UserError), match=why):
        force_promotion("h2", read_term(record), {name: status(text) for name, text in others.items()}, gone)


def test_forced_promotion_succeeds_without_a_permanently_lost_host():
    assert str(force_promotion("h2", read_term("7 h1 h1 h2"), {}, ["h1"])) == "8 h2 h2"


def test_host_neither_follows_nor_replaces_an_active_host_that_its_configuration_lacks():
    seen = replace(seen_by("h2", "3 h2 h2", h1="acts 4 h1 h1"), undeclared=frozenset({"h1"}))
    step = decide(seen)
    assert (step.actions, step.score, step.status.term) == ((), None, seen.record)
    assert step.why.startswith("h1 is active, but is not a central host")


def active_with_standby(**changes) -> PromotionState:
    """Return the state of an active host whose server has forgotten the confirmation of its standby."""
    term = StoredTerm(id="7", number=7, host="h1", first=3, changes=1, standbys={"h2": 1})
    copy = Copy(terms=(term,), confirmations={"h2": Confirmation(term="", position=0, listed=0, beat=0)})
    seen = seen_by("h1", "7 h1 h1 h2", h2="in-sync 7 h1 h1 h2")
    return replace(seen, **{"is_active": True, "is_serving": True, "copy": copy, **changes})


def actions_within(checks: int, seen: PromotionState) -> set[object]:
    memory, actions = Memory(), set()
    for _ in range(checks):
        step = decide_promotion(seen, memory)
        memory, actions = step.memory, actions | set(step.actions)
    return actions


def test_standby_is_not_barred_for_a_fault_of_the_active_server():
    assert actions_within(60, active_with_standby(is_serving=False)) == set()
    assert actions_within(5, active_with_standby()) == set()
    assert actions_within(12, active_with_standby()) == {Bar("h2", 7)}


def test_changes_stop_waiting_for_a_lost_standby_in_maintenance_mode():
    alone = active_with_standby(others={}, has_majority=False)
    assert actions_within(12, alone) == {ListStandbys(frozenset())}
    assert actions_within(60, replace(alone, has_lost_lease=True)) == set()


def test_nb_is_archived_although_the_ovenbird_database_was_lost():
    seen = replace(seen_by("h1", "7 h1 h1", h2="acts 8 h2 h2"), damaged=("ovenbird",))
    assert decide(seen).actions == (Archive(), Follow(8, "h2"))
