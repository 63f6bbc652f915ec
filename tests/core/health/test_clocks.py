"""Whose clock is wrong: the one that differs, also when that is the one who looks."""

from __future__ import annotations

from ovenbird.plan.health.clocks import clock_warnings


def test_a_host_whose_clock_differs_is_named() -> None:
    (told,) = clock_warnings({"c1": 0.0, "c2": -1.4, "n1": -300.7}, "c1")
    assert told.startswith("the clock of n1 is 301 s behind")


def test_who_finds_most_others_wrong_is_wrong() -> None:
    (told,) = clock_warnings({"c1": 0.0, "c2": 59.0, "c3": 58.0, "n1": 60.0}, "c1")
    assert told.startswith("the clock of c1 is 59 s behind")
    assert not list(clock_warnings({"c1": 0.0, "c2": -3.0}, "c1"))
