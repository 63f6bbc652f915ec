"""No short history of faults loses an acknowledged change, and the search finds each fault whose fix is removed."""

from dataclasses import replace

import pytest
from tests.core.pacemaker import histories
from tests.core.pacemaker.histories import EVENTS, FAULTS, SETTLED, SimulatedHosts, steps_of, violations

from ovenbird.plan.databases import terms
from ovenbird.plan.pacemaker import promotion
from ovenbird.plan.pacemaker.promotion import ACTIVE_SCORE, Archive, Bar

ROUNDS = (0, 1, SETTLED)


@pytest.mark.parametrize(
    ("hosts", "has_witness", "depth", "rounds"),
    [
        pytest.param(2, True, 2, ROUNDS, id="witness"),
        pytest.param(2, False, 2, ROUNDS, id="no-witness", marks=pytest.mark.long),
        pytest.param(3, True, 2, ROUNDS, id="three-hosts", marks=pytest.mark.long),
        pytest.param(2, True, 3, ROUNDS[1:], id="witness-three-faults", marks=pytest.mark.long),
    ],
)
def test_every_history_keeps_the_acknowledged_changes_or_archives_them(hosts, has_witness, depth, rounds):
    site = SimulatedHosts(hosts, has_witness=has_witness)
    assert len(site.acknowledged) > 10
    assert next(violations(site, steps_of(site, FAULTS + EVENTS, rounds), depth), None) is None


def seeing(**changes):
    """Hide something from the decision."""
    decide = promotion.decide_promotion
    return promotion, "decide_promotion", lambda seen, *rest: decide(replace(seen, **changes), *rest)


def deciding(change):
    """Change the decision."""
    decide = promotion.decide_promotion
    return promotion, "decide_promotion", lambda *given: change(decide(*given))


def without(kind):
    return deciding(lambda step: replace(step, actions=tuple(one for one in step.actions if type(one) is not kind)))


ASYNCHRONOUS = terms, "safety", lambda *_: terms.Safety.SAFE
REMOVED_FIXES = {
    "standby-that-has-stopped-replicating": ([ASYNCHRONOUS, without(Bar)], "cut_replication power", "promoted without"),
    "switchover-to-a-slow-standby": ([ASYNCHRONOUS], "cut_replication switch_over", "promoted without"),
    "failover-before-replication": ([ASYNCHRONOUS], "partition", "promoted without"),
    "damaged-file-stays-active": ([(SimulatedHosts, "checks_files", False)], "damage", "without an archive|lost"),
    "barred-standby-without-agent": (
        [(histories, "is_superseded", lambda *_: False)],
        "stop_agent cut_replication power",
        "promoted without",
    ),
    "reverted-host-resumes": ([(promotion, "is_newer", lambda *_: False)], "power revert_near", "promoted without"),
    "reverted-host-stays-active": (
        [(promotion, "_has_forgotten", lambda *_: False), (promotion, "_is_outdated", lambda _: False)],
        "power revert_far",
        "lost|no recovery",
    ),
    "reverted-host-overrules-its-successor": (
        [(promotion, "_is_outdated", lambda _: False)],
        "power revert_far",
        "lost",
    ),
    "standby-follows-without-an-archive": ([without(Archive)], "power revert_far", "without an archive"),
    "thawed-host-has-the-same-score": (
        [deciding(lambda step: replace(step, score=step.score and min(step.score, ACTIVE_SCORE + 1)))],
        "freeze",
        "in favor of a host without a lease",
    ),
    "thawed-standby-is-promoted": ([seeing(missed_checks=0)], "freeze power", "promoted without"),
}


@pytest.mark.parametrize(("patches", "faults", "finding"), REMOVED_FIXES.values(), ids=REMOVED_FIXES)
def test_search_finds_the_fault_when_its_fix_is_removed(monkeypatch, patches, faults, finding):
    site = SimulatedHosts()
    for patch in patches:
        monkeypatch.setattr(*patch)
    found = violations(site, steps_of(site, faults.split(), ROUNDS), depth=3)
    assert any(word in violation for violation in found for word in finding.split("|"))
