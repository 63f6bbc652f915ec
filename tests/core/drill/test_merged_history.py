"""Merging observations of several members: a lagging member adds no false change, and a lost one hides none."""

from ovenbird_lab.drill.record.databases import MergedHistory


def test_states_from_a_lagging_member_are_not_new() -> None:
    history: MergedHistory[str] = MergedHistory(recurs=True)
    assert history.observe("a", "g1", first=True)
    assert not history.observe("b", "g1", first=True)
    assert [history.observe("a", state) for state in ("g2", "g1", "g2")] == [True, True, True]
    assert [history.observe("b", state) for state in ("g2", "g1", "g2")] == [False, False, False]
    assert history.observe("b", "g1")
    assert history.states == ["g1", "g2", "g1", "g2", "g1"]


def test_repeated_state_is_not_new() -> None:
    history: MergedHistory[str] = MergedHistory(recurs=True)
    assert history.observe("a", "g1", first=True)
    assert not history.observe("a", "g1")


def test_stale_state_of_a_reconnected_member_is_ignored() -> None:
    history: MergedHistory[str] = MergedHistory(recurs=True)
    for state in ("g1", "g2"):
        history.observe("a", state)
    assert not history.observe("b", "g1", first=True)
    assert not history.observe("b", "g2")
    assert history.states == ["g1", "g2"]


def test_state_may_recur_after_all_members_disconnected() -> None:
    history: MergedHistory[str] = MergedHistory(recurs=True)
    for state in ("g1", "g2"):
        history.observe("a", state)
    history.disconnected("a")
    assert history.observe("b", "g1", first=True)
    assert not history.observe("a", "g1", first=True)


def test_monotonic_value_does_not_recur_after_all_members_disconnected() -> None:
    history: MergedHistory[int] = MergedHistory(recurs=False)
    for epoch in (1, 2):
        history.observe("a", epoch)
    history.disconnected("a")
    assert not history.observe("b", 1, first=True)
    assert not history.observe("b", 2)
    assert history.observe("b", 1), "lag cannot explain a decrease on the same member"
