"""Promotion of active-backup replicas, for every order in which hosts fail and return."""

from __future__ import annotations

import copy
from dataclasses import dataclass, field, replace
from itertools import product

import pytest

from ovenbird.model.errors import Refused, UserError
from ovenbird.plan.pacemaker.promotion import (
    PromotionDecision,
    PromotionState,
    ReplicaStatus,
    Term,
    decide_promotion,
    first_missing_revision,
    force_promotion,
    read_replica_status,
    read_term,
)

HOSTS = ("h1", "h2")
ROUNDS = (0, 4)
LONGEST_SEQUENCE = 12


def status(text: str) -> ReplicaStatus:
    return read_replica_status(text)


def seen_by(host: str, record: str, **others: str) -> PromotionState:
    """Return the state of a host whose databases are not replicating."""
    return PromotionState(
        host=host,
        record=read_term(record),
        others={name: read_replica_status(text) for name, text in others.items()},
        is_active=False,
        followed=0,
        replicates=False,
        has_majority=True,
        is_settled=True,
    )


def promotion_score(seen: PromotionState, *, was_successor: bool = False) -> tuple[int | None, str]:
    step = decide_promotion(seen, was_successor=was_successor)
    return step.score, step.why


def test_replica_status_round_trips():
    term = Term(number=7, active="h1", successors=frozenset({"h1", "h2"}))
    for standing in (ReplicaStatus(), ReplicaStatus(term=term, is_active=True), ReplicaStatus(term=term, in_sync=True)):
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
    assert promotion_score(seen_by("h2", "8 h2 h2", h1="- 7 h1 h1 h2")) == (100, "")
    assert promotion_score(seen_by("h1", "7 h1 h1 h2", h2="- 7 h1 h1 h2")) == (100, "")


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
    decisions = {one.host: decide_promotion(replace(one, revisions=revisions), was_successor=False) for one in views}
    assert [host for host, one in decisions.items() if one.score] == [promoted]
    assert promoted in decisions[promoted].status.term.successors, "the OCF agent promotes no other host"


def test_reverted_host_that_was_promoted_alone_steps_down_and_is_not_replicated():
    reverted = decide_promotion(
        replace(seen_by("h1", "3 h1 h1", h2="- 7 h1 h1 h2"), is_active=True), was_successor=False
    )
    standby = decide_promotion(seen_by("h2", "7 h1 h1 h2", h1="acts 3 h1 h1"), was_successor=False)
    assert (reverted.score, str(reverted.status), standby.follow) == (None, "acts 3 h1 h1", 0)


@pytest.mark.parametrize("revisions", [{}, {"h1": (4, 10)}, {"h2": (7, 50)}])
def test_reverted_host_does_not_resume_before_both_revisions_are_published(revisions):
    demoted = replace(seen_by("h1", "4 h1 h1", h2="- 7 h1 h1 h2"), revisions=revisions)
    step = decide_promotion(demoted, was_successor=False)
    assert (step.score, step.status.term) == (None, demoted.record)


@pytest.mark.parametrize(
    ("active", "missing"),
    [
        ({4: "d", 5: "e", 6: "f"}, None),
        ({5: "e", 6: "f", 7: "g"}, None),
        ({8: "h"}, None),
        ({3: "c", 4: "d"}, 5),
        ({4: "d", 5: "x", 6: "y", 7: "z"}, 5),
        ({}, 4),
    ],
    ids=["equal", "ahead", "expired", "reverted", "reverted-and-changed", "empty"],
)
def test_first_revision_that_the_active_database_lacks(active, missing):
    assert first_missing_revision({4: "d", 5: "e", 6: "f"}, active) == missing


def test_new_databases_have_no_active_host():
    assert promotion_score(seen_by("h1", "")) == (None, "no host has ever been active")


def test_host_that_pacemaker_keeps_after_split_brain_starts_a_later_term():
    kept = replace(seen_by("h1", "7 h1 h1 h2", h2="- 8 h2 h2"), is_active=True)
    assert str(decide_promotion(kept, was_successor=False).status.term) == "9 h1 h1"


def test_active_host_starts_no_later_term_while_the_host_that_took_over_is_still_active():
    """Its older data would otherwise win if Pacemaker demotes both."""
    stale = replace(seen_by("h1", "7 h1 h1 h2", h2="acts 8 h2 h2"), is_active=True)
    assert decide_promotion(stale, was_successor=False).status.term.number == 7


def test_of_two_active_hosts_the_one_that_took_over_has_the_higher_score():
    """Each score is from before the hosts see each other again, which is when Pacemaker chooses."""
    thawed, successor = (
        replace(one, is_active=True) for one in (seen_by("h1", "7 h1 h1 h2"), seen_by("h2", "8 h2 h2"))
    )
    assert promotion_score(successor)[0] > promotion_score(thawed)[0]


def test_host_that_has_lost_its_lease_starts_no_later_term_after_its_successor_has_failed():
    thawed = replace(seen_by("h1", "7 h1 h1 h2 h3", h3="- 8 h2 h2 h3"), is_active=True, has_lost_lease=True)
    assert str(decide_promotion(thawed, was_successor=False).status.term) == "7 h1 h1 h2 h3"


@dataclass
class Machine:
    """A simulated host: its persistent and its runtime state."""

    record: Term = field(default_factory=Term)
    copy: frozenset[int] = frozenset()
    on: bool = False
    apart: bool = False
    """Whether it is partitioned from all others."""
    acts: bool = False
    followed: int = 0
    replicates: bool = False
    is_heir: bool = False
    score: int | None = None
    standing: ReplicaStatus = field(default_factory=ReplicaStatus)


class Promotions:
    """Two hosts and a witness. Hosts lose power, return, are partitioned, and reevaluate early or late.

    When no host is active, Pacemaker promotes one that has a score and quorum. A write reaches all replicating
    standbys. The invariant is that the active host has every write.
    """

    def __init__(self) -> None:
        self.hosts = {name: Machine() for name in HOSTS}
        first = self.hosts["h1"]
        first.on = first.acts = True
        first.record = Term(number=1, active="h1", successors=frozenset({"h1"}))
        first.standing = ReplicaStatus(term=first.record, is_active=True)
        self.written = 0

    def after(self, name: str, *arguments: object) -> Promotions:
        """Return a copy that has taken one more step."""
        site = copy.copy(self)
        site.hosts = {each: Machine(**vars(host)) for each, host in self.hosts.items()}
        getattr(site, name)(*arguments)
        return site

    @property
    def state(self) -> tuple:
        """All that later steps depend on. Of a copy, only its completeness matters."""
        fields = (vars(host) | {"copy": len(host.copy) == self.written} for host in self.hosts.values())
        return tuple(value for each in fields for value in each.values())

    def together(self, name: str) -> dict[str, Machine]:
        """Return the hosts that a host can reach, including itself."""
        host = self.hosts[name]
        if host.apart or not host.on:
            return {name: host}
        return {other: one for other, one in self.hosts.items() if one.on and not one.apart}

    @property
    def active(self) -> str | None:
        return next((name for name, host in self.hosts.items() if host.acts), None)

    def break_off(self, name: str) -> None:
        """Stop a host's replication, or that of its standbys if it is active."""
        for each in HOSTS if self.hosts[name].acts else (name,):
            self.hosts[each].replicates = False

    def switch(self, name: str, rounds: int) -> None:
        host = self.hosts[name]
        self.break_off(name)
        host.on, host.apart, host.acts, host.is_heir, host.followed = not host.on, False, False, False, 0
        host.score, host.standing = None, ReplicaStatus(term=host.record)
        self.evaluate_all(rounds)

    def cut_off(self, name: str, rounds: int) -> None:
        """Partition a host. Without quorum Pacemaker demotes it, and its agent sees that before it reconnects."""
        if self.hosts[name].on and sum(host.apart for host in self.hosts.values()) == 0:
            self.break_off(name)
            self.hosts[name].apart = True
            self.evaluate(name)
            self.hosts[name].acts = False
            self.evaluate(name)
            self.evaluate_all(rounds)

    def come_back(self, name: str, rounds: int) -> None:
        self.hosts[name].apart = False
        self.evaluate_all(rounds)

    def evaluate_all(self, times: int) -> None:
        for name in HOSTS * times:
            self.evaluate(name)

    def evaluate(self, name: str) -> None:
        if self.hosts[name].on:
            self.follow(name, self.see(name))

    def see(self, name: str) -> PromotionDecision:
        host = self.hosts[name]
        others = {other: one.standing for other, one in self.together(name).items() if other != name}
        seen = PromotionState(
            host=name,
            record=host.record,
            others=others,
            is_active=host.acts,
            followed=host.followed,
            replicates=host.replicates,
            has_majority=not host.apart,
            is_settled=not host.apart,
        )
        step = decide_promotion(seen, was_successor=host.is_heir)
        host.record, host.standing, host.is_heir, host.score = (
            step.status.term,
            step.status,
            step.is_successor,
            step.score,
        )
        return step

    def follow(self, name: str, step: PromotionDecision) -> None:
        host, active = self.hosts[name], self.active
        if step.follow and active in self.together(name) and not (host.followed == step.follow and host.replicates):
            host.followed = step.follow
            if self.hosts[active].record.number == step.follow:
                host.copy, host.replicates = self.hosts[active].copy, True

    def write(self) -> None:
        if self.active is None:
            return
        self.written += 1
        for host in self.hosts.values():
            if host.acts or host.replicates:
                host.copy |= {self.written}

    def promote(self, name: str) -> None:
        host = self.hosts[name]
        if self.active is None and host.on and not host.apart and host.score is not None:
            host.acts, host.replicates = True, False
            host.record = Term(number=host.record.number + 1, active=name, successors=frozenset({name}))
            host.standing = ReplicaStatus(term=host.record, is_active=True)
            for other in self.hosts.values():
                other.replicates = False
            for other in self.together(name):  # within a second; earlier writes may be lost, as during the initial sync
                self.see(other)

    def the_active_one_has_everything(self) -> None:
        if self.active is not None:
            assert len(self.hosts[self.active].copy) == self.written


def test_former_successor_is_not_promoted_over_a_host_that_continued_without_it():
    site = Promotions()
    site.switch("h2", 4)
    site.switch("h2", 0)
    site.write()
    for name in HOSTS:
        site.switch(name, 4)
    site.promote("h2")
    assert site.active is None
    site.promote("h1")
    site.the_active_one_has_everything()


def test_host_partitioned_while_active_does_not_resume_alone():
    site = Promotions()
    site.switch("h2", 4)
    site.cut_off("h1", 4)
    site.promote("h2")
    site.write()
    site.switch("h2", 0)
    site.come_back("h1", 4)
    site.promote("h1")
    assert site.active is None
    site.switch("h2", 4)
    site.promote("h2")
    site.the_active_one_has_everything()


def test_no_short_sequence_promotes_stale_data():
    steps = [("write",), *product(("evaluate", "promote"), HOSTS)]
    steps += product(("switch", "cut_off", "come_back"), HOSTS, ROUNDS)
    seen, reached = set(), {(): Promotions()}
    for _ in range(LONGEST_SEQUENCE):
        earlier, reached = reached, {}
        for (sequence, before), step in product(earlier.items(), steps):
            site = before.after(*step)
            assert site.active is None or len(site.hosts[site.active].copy) == site.written, (*sequence, step)
            if (state := site.state) not in seen:
                seen.add(state)
                reached[*sequence, step] = site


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
    step = decide_promotion(seen, was_successor=False)
    assert (step.follow, step.score, step.status.term) == (0, None, seen.record)
    assert step.why.startswith("h1 is active, but is not a central host")
