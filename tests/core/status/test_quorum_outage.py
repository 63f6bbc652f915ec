"""A host logs an outage of the database only if no other host could write meanwhile."""

import pytest

from ovenbird.plan.status.quorum_outage import QUORUM_BACK, Outage, outage_events

OUTAGE = Outage(100_000, 212_000, {"c2": (101_000, 200_000), "c3": (101_000, 210_000)})


def test_outage_and_the_host_whose_loss_could_not_be_logged_have_durations():
    found = outage_events(OUTAGE, "c1", [(99_000, "host.lost"), (213_000, "database.leader")], {("host.lost", "c2")})
    assert [each.text for _, each in sorted(found, key=lambda one: one[0])] == [
        "the Ovenbird database is unavailable, so changes are blocked",
        "c3 is unreachable",
        "c3 is reachable again, after 1 min 49 s",
        "the Ovenbird database is available again, after 1 min 52 s",
    ]


@pytest.mark.parametrize("logged", [(120_000, "host.lost"), (213_000, QUORUM_BACK)])
def test_host_that_was_only_cut_off_or_comes_second_logs_nothing(logged):
    assert outage_events(OUTAGE, "c1", [logged], ()) == []


def test_host_that_the_others_still_count_as_lost_logs_nothing():
    assert outage_events(OUTAGE, "c1", [], {("host.lost", "c1")}) == []
